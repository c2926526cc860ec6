package recovercmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/shell"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/survivor"
)

const returnSteps = `  Keep clients away from %s: a region that is only cut off goes on taking writes.
    A member that returns with such writes stops. Then run "muster recover rejoin --data-dir DIR".
    Run "muster remove" for each member that will not return.
`

// chooseZones checks --voter-zones, or sets its default.
func (c *quorumCall) chooseZones(ctx context.Context) (err error) {
	best := c.Best()
	if len(c.VoterZones) > 0 && len(best.Policy.VoterZones) == 0 {
		return exit.Usagef("--voter-zones needs a cluster with the setting voter-zones; set that after the recovery")
	}
	c.VoterZones, err = best.VoterZonesAfter(muster.RecoverOptions{Survivors: c.Members(), VoterZones: c.VoterZones})
	if err != nil {
		return exit.WithHint(err, "Nothing was changed. List all zones of a surviving region in --voter-zones.")
	}
	if best.Revision == 0 && len(c.VoterZones) > 0 {
		best.Revision = survivor.CommittedRevision(ctx, &best.Inspection)
	}
	return nil
}

// policyChanges returns the lines that say how the recovery changes the policy.
func (c *quorumCall) policyChanges() string {
	if len(c.VoterZones) > 0 && c.Best().Policy.Paused != "" {
		return describeZones(c.VoterZones) + "The pause of membership changes ends.\n"
	}
	return describeZones(c.VoterZones)
}

func describeZones(zones []string) string {
	if len(zones) == 0 {
		return ""
	}
	return fmt.Sprintf("The votes go to voter-zones=%s.\n", output.Escape(strings.Join(zones, ",")))
}

func rejoinCommand(p *process.Process) *cobra.Command {
	return offlineCommand(p, &cobra.Command{
		Use:   "rejoin --data-dir DIR",
		Short: "Let a member that a recovery has left behind join again, and keep its old data",
		Long: `Let a member join again that has stopped because the cluster was re-formed without its
last writes. The command moves the member's data to a folder in DIR, which muster never
deletes. Then start the member with the same flags as before. If the command is
interrupted, run it again.`,
	}, func(_ context.Context, dir string, out *output.Printer) error {
		kept, err := muster.Rejoin(dir)
		if err != nil {
			return err
		}
		return out.Print(map[string]string{"kept": kept}, func(w io.Writer) {
			if kept != "" {
				output.Printf(w, "The old data is kept until you delete it. To list the writes that the cluster lacks, run:\n"+
					"  muster recover writes --data-dir %s\n", shell.Quote(kept))
			}
			fmt.Fprintln(w, "Next: start this member with the same flags as before.")
		})
	})
}
