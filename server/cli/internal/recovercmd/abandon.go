package recovercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// AbandonGenesis returns the command `muster abandon-genesis`.
func AbandonGenesis(p *cmdline.Process) *cobra.Command {
	var gone []string
	cmd := client.Command(p, &cobra.Command{
		Use:   "abandon-genesis --gone NAME|INCARNATION[,...]",
		Short: "Give up founding a cluster with nodes that are lost for good",
		Long: `Give up founding a cluster with nodes that were lost before it was complete. The
other founders wait for them, since they may have founded the cluster already.
` + "`muster why`" + ` shows this as accepted_genesis_blocks, co_founder_missing or
conflict_accepted_genesis, and names the nodes.

Run the command for every founder that is left, with one --endpoint for each of
them. They found a new cluster when all of them have given up the old one. A
founder refuses if a node in --gone still responds, or if a silent node is not in
--gone. That includes founders of an earlier attempt, because their disks may have
been moved to other machines.

Use the command only if you are sure that no cluster was founded that continues
without these nodes: otherwise there will be two clusters. If a lost node returns
after all, start it with an empty data directory.`,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		if len(gone) == 0 {
			return cmdline.Usagef("--gone is missing: name the nodes that are lost for good")
		}
		var all admin.Done // its message has a line for each founder
		var err error
		for _, e := range s.Endpoints {
			s.Endpoints = []string{e}
			var done admin.Done
			if done, err = s.AbandonGenesis(ctx, gone); err != nil {
				break
			}
			all.Done, all.ID = strings.TrimPrefix(all.Done+"\n"+done.Done, "\n"), done.ID
		}
		if all.Done == "" {
			return err
		}
		return cmp.Or(s.Print(all, func(w io.Writer) { fmt.Fprintln(w, cmdline.EscapeLines(all.Done, "")) }), err)
	})
	cmd.Flags().StringSliceVar(&gone, "gone", nil,
		"names or incarnations of all founders that are lost for good, separated by commas")
	return cmd
}
