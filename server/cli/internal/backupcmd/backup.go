package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/founding"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// Backup returns the command `muster backup`.
func Backup(p *cmdline.Process) *cobra.Command {
	cmd := cmdline.Group("backup", "Let the cluster back itself up, check the backups, or undo a mistake",
		setCommand(p), offCommand(p), keygenCommand(p), statusCommand(p),
		nowCommand(p), listCommand(p), verifyCommand(p), dismissCommand(p),
		holdCommand(p), releaseCommand(p), startEmptyCommand(p),
		exportCommand(p), logCommand(p), diffCommand(p), undoCommand(p))
	cmd.Long = `Backups are a setting of the cluster. One member writes full backups to a target, which is
a directory or an S3 bucket, verifies them, and ships all changes between them.

  muster backup set --to s3://bucket/prefix        switch backups on
  muster backup status                             check them
  muster backup log --prefix /app/                 find out when keys were changed or deleted
  muster backup undo --prefix /app/ --at 10:04     bring some keys back in the running cluster
  muster restore --from s3://bucket/prefix         create a new cluster

For a single file with the current state, see ` + "`muster help snapshot`.\n" + cmdline.WhichCommand
	return cmd
}

// longCommand is like client.ServerCommand, but --timeout does not cancel the context passed to run.
func longCommand(p *cmdline.Process, cmd *cobra.Command, run client.SessionFunc) *cobra.Command {
	return client.ServerCommand(p, cmd, func(_ context.Context, s *client.Session, args []string) error {
		return run(cmd.Context(), s, args)
	})
}

// sourceCommand is like longCommand, for a command that reads backups. With --from, it runs without a cluster.
func sourceCommand(source *Source, cmd *cobra.Command, run client.SessionFunc) *cobra.Command {
	client.LocalWith(cmd, "from")
	return longCommand(source.Process, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		if err := source.Parse(); err != nil {
			return err
		}
		defer source.Close()
		return run(ctx, s, args)
	})
}

func offCommand(p *cmdline.Process) *cobra.Command {
	return client.ServerCommand(p, &cobra.Command{
		Use: "off", Short: "Stop taking backups; the files on the target stay",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		before, err := s.Current(ctx, s.Backups().Status)
		if err != nil {
			return err
		}
		done, err := s.Backups().Off(ctx)
		s.AlreadySo(err == nil && !before.On && countProblems(before, reasoncode.BackupNotResumed) == 0, "backups were off already")
		return s.PrintDone(done, err)
	})
}

func dismissCommand(p *cmdline.Process) *cobra.Command {
	return client.ServerCommand(p, &cobra.Command{
		Use: "dismiss", Short: "Stop reporting the files that are now known to be damaged or missing",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		reports := func(ctx context.Context) (int, error) {
			st, err := s.Current(ctx, s.Backups().Status)
			return countProblems(st, reasoncode.BackupDamaged), err
		}
		done, err := s.Compare(ctx, reports, s.Backups().Dismiss, "")
		s.AlreadySo(s.Unchanged, "%s", done.Done) // the member's message says whether a lost hold is still reported
		return s.PrintDone(done, err)
	})
}

// countProblems returns the number of problems of the backups that have this code.
func countProblems(st backups.Status, code string) (n int) {
	for _, problem := range st.Problems {
		if problem.Code == code {
			n++
		}
	}
	return n
}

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
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		started, err := admin.Post[founding.StartedEmpty](ctx, &s.Client.Client, "/v1/backup/start-empty", request)
		s.Unchanged = !started.Changed
		return s.PrintDone(started.Done, err)
	})
	cmd.Flags().BoolVar(&request.IgnoreBackups, "ignore-backups", false, "start without the data of the backups on the target")
	return cmd
}
