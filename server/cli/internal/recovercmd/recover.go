// Package recovercmd implements `muster recover` and `muster abandon-genesis`.
package recovercmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/usage"
)

// Recover returns the command `muster recover`.
func Recover(p *process.Process) *cobra.Command {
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

` + usage.WhichCommand,
	}
	cmd.AddCommand(quorumCommand(p), inspectCommand(p), forceNewCommand(p), rejoinCommand(p), writesCommand(p))
	return cmd
}

// offlineCommand sets up cmd to operate on a stopped member's data directory. It adds the --data-dir and --output
// flags, and installs the callback as the command's action.
func offlineCommand(
	p *process.Process, cmd *cobra.Command, run func(ctx context.Context, dir string, out *output.Printer) error,
) *cobra.Command {
	cmd.Args = usage.NoArgs
	dir := cmd.Flags().String("data-dir", "", "data directory of the stopped member")
	out := output.NewPrinter(p.Out, cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *dir == "" {
			return exit.Usagef("--data-dir is missing: it names the data directory of the stopped member")
		}
		return run(cmd.Context(), *dir, out)
	}
	return cmd
}
