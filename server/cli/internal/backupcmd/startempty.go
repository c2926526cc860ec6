package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/founding"
)

func startEmptyCommand(p *cmdline.Process) *cobra.Command {
	var request founding.StartEmpty
	cmd := client.ServerCommand(p, &cobra.Command{
		Use:   "start-empty",
		Short: "Let nodes that wait because of backups found an empty cluster",
		Long: `Let the nodes found an empty cluster. With --backup-auto-restore, the first founding
needs this order, because a target without backups may be a share that is not mounted.
If the target has backups of the cluster's name, add --ignore-backups.

Run the command once, for any node that waits. The order is a file on the target, so a
node that doesn't see the same target keeps waiting. It ends after an hour, or when the
new cluster begins its backups. No backups are deleted.`,
		Args: cmdline.NoArgs,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		return s.PrintDone(s.Backups().Admin.Post(ctx, "/v1/backup/start-empty", request))
	})
	cmd.Flags().BoolVar(&request.IgnoreBackups, "ignore-backups", false, "start without the data of the backups on the target")
	return cmd
}
