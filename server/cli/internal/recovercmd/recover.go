package recovercmd

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Recover returns the command `muster recover`.
func Recover(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Re-form a cluster that lost the majority of its voters for good",
		Long: `Re-form a cluster that lost the majority of its voters for good, from one surviving
member. If the majority still runs, use ` + "`muster remove`" + ` to remove lost members instead.
The same steps apply if members refuse each other because their data directories
were put back from copies that were taken at different times.

  1. Start the members that still have their data. Keep the lost ones stopped.
  2. Compare the survivors:
       muster recover quorum --endpoint SURVIVOR:2379
  3. Repeat the command with --cluster NAME. It re-forms the cluster from the best one.

For a program that embeds the library, stop the survivors, and use --data-dir DIR
instead of --endpoint.

` + cmdline.WhichCommand,
	}
	cmd.AddCommand(quorumCommand(p), inspectCommand(p), forceNewCommand(p), rejoinCommand(p), writesCommand(p))
	return cmd
}
