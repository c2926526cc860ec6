package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/salvage"
)

func (a *app) recoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Re-form a cluster that lost the majority of its voters for good",
		Long: `Re-form a cluster that lost the majority of its voters for good, from one surviving
member. If the majority still runs, use ` + "`muster remove`" + ` to remove lost members instead.
The same steps apply if members refuse each other because their data directories
were put back from copies that were taken at different times.

  1. Stop all survivors, and run on each one:
       muster recover inspect --data-dir DIR
  2. Choose the survivor with the highest generation, then last term, then last
     index, unless inspect or ` + "`muster why`" + ` names the member to keep. Run the
     command that inspect has printed for it:
       muster recover force-new --data-dir DIR --cluster NAME
  3. Start this member. Start all others with empty data directories: they join.`,
	}
	cmd.AddCommand(a.inspectCommand(), a.forceNewCommand())
	return cmd
}

// offlineCommand sets up a command that works on the data directory of a stopped member.
// It adds the flags --data-dir and --output to cmd, and makes cmd call run.
func (a *app) offlineCommand(cmd *cobra.Command, run func(ctx context.Context, dir string, out *output) error) *cobra.Command {
	cmd.Args = noArgs
	dir := cmd.Flags().String("data-dir", "", "data directory of the stopped member")
	out := a.newOutput(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *dir == "" {
			return exit.Usagef("--data-dir is missing: it names the data directory of the stopped member")
		}
		return run(cmd.Context(), *dir, out)
	}
	return cmd
}

func (a *app) inspectCommand() *cobra.Command {
	return a.offlineCommand(&cobra.Command{
		Use:   "inspect --data-dir DIR",
		Short: "Show what the data directory of a stopped member contains; changes nothing",
	}, func(ctx context.Context, dir string, out *output) error {
		r, err := inspect(ctx, dir)
		if err != nil {
			return err
		}
		return out.print(r, func(w io.Writer) { printInspection(w, &r) })
	})
}

func (a *app) forceNewCommand() *cobra.Command {
	var opt muster.ForceNewOptions
	var yes bool
	cmd := a.offlineCommand(&cobra.Command{
		Use:   "force-new --data-dir DIR (--cluster NAME | --yes)",
		Short: "Re-form the cluster from one stopped member; all other members are given up",
		Long: `Re-form the cluster from the stopped member with this data directory, after the
majority of the voters was lost for good. The member keeps everything in its log
and becomes the only voter. All other members are given up, even if they still
work: writes that are not in this member's log are lost.

Make sure that no other member runs before this one is started: they could still
be a majority of the old cluster and accept writes. When they later meet the new
cluster, they are refused, stop with exit code 5, and can't start again with their
data directories.

The command does not ask for confirmation: confirm with --cluster or --yes. Without
them it only shows what it would do. If it is interrupted, for example by a power
failure, run it again or start the member: both complete the change.`,
	}, func(ctx context.Context, dir string, out *output) error {
		if opt.Cluster == "" && !yes {
			return a.proposeForceNew(ctx, dir)
		}
		r, err := forceNew(ctx, dir, opt)
		if err != nil && r.NeedsOutdated() {
			return exit.WithHint(err, "To use this member all the same, add --outdated.")
		}
		if err != nil {
			return err
		}
		return out.print(r, func(w io.Writer) { printReformation(w, &r) })
	})
	cmd.Flags().BoolVar(&opt.Outdated, "outdated", false,
		"use this member although its disk was put back, or the cluster was re-formed from another one; that one is given up")
	cmd.Flags().StringVar(&opt.Cluster, "cluster", "", "name of the cluster, to confirm the change and the directory")
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm the change without the name of the cluster")
	return cmd
}

// inspect is like [muster.Inspect], and also checks that the member's data suffices for a start.
func inspect(ctx context.Context, dir string) (muster.Inspection, error) {
	r, err := muster.Inspect(dir)
	if err == nil {
		_, err = salvage.MarkUnfit(ctx, &r)
	}
	return r, err
}

// forceNew is like [muster.ForceNew], but refuses a member that could not start afterwards. The operator would
// otherwise give up the other members, which may have the last intact copy.
func forceNew(ctx context.Context, dir string, opt muster.ForceNewOptions) (muster.Reformation, error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return muster.Reformation{}, err
	}
	switch unfit, err := salvage.MarkUnfit(ctx, &r); {
	case err != nil:
		return muster.Reformation{}, err
	case unfit:
		return muster.Reformation{}, unfitError(&r)
	}
	return muster.ForceNew(dir, opt)
}

func unfitError(r *muster.Inspection) error {
	return &exit.Error{Code: exit.Data, Err: fmt.Errorf("the cluster can't be re-formed from this member: %s", r.Unfit)}
}

// proposeForceNew shows what force-new would do, and how to confirm it.
func (a *app) proposeForceNew(ctx context.Context, dir string) error {
	r, err := inspect(ctx, dir)
	if err != nil {
		return err
	}
	printInspection(a.err, &r)
	if r.Unfit != "" && !r.NeedsOutdated() {
		return unfitError(&r)
	}
	return exit.WithHint(exit.Usagef("nothing was changed, because the change was not confirmed"),
		fmt.Sprintf("It would give up %s, and all writes after index %d of the log. Compare this member\n"+
			"with the other survivors first. To confirm, add %s",
			event.Count(len(r.Members)-1, "other member"), r.LastIndex, forceNewFlags(&r)))
}

// forceNewFlags returns the flags with which force-new accepts the inspected member.
func forceNewFlags(r *muster.Inspection) string {
	flags := "--cluster " + shellWord(r.Cluster)
	if r.NeedsOutdated() {
		flags += " --outdated"
	}
	return flags
}

func printInspection(w io.Writer, r *muster.Inspection) {
	line := func(name, format string, args ...any) {
		printf(w, "%-13s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("member", "%s (%s), incarnation %s, starts: %d", r.Name, r.ID, r.Incarnation, r.Epoch)
	if r.ClusterID.IsZero() {
		line("cluster", "none; stage %s", r.Stage)
	} else {
		line("cluster", "%s (%s), generation %d; stage %s", cmp.Or(r.Cluster, "name unknown"), r.ClusterID, r.Generation, r.Stage)
	}
	if r.Outdated != "" {
		line("outdated", "%s", r.Outdated)
	}
	if r.Damage != "" {
		line("damaged", "%s", r.Damage)
	}
	line("last entry", "term %d, index %d", r.LastTerm, r.LastIndex)
	if r.LogInDoubt {
		line("in doubt", "the end of the log was incomplete or damaged, and may have held later acknowledged writes")
	}
	line("term", "%d", r.Term)
	line("committed", "at least to index %d; %d later entries may be committed or not", r.Committed, r.LastIndex-r.Committed)
	line("snapshot", "index %d; the log begins at index %d", r.Snapshot, r.First)
	if len(r.Members) > 0 {
		printf(w, "\nMembers at the last entry%s:\n\n", map[bool]string{true: ", during a change of the voters"}[r.Joint])
		var rows [][]string
		for _, m := range r.Members {
			rows = append(rows, []string{m.ID.String(), m.Name, m.Role.String(), m.PeerAddr, dash(m.Zone)})
		}
		table(w, []string{"ID", "NAME", "ROLE", "PEERS", "ZONE"}, rows)
	}
	switch {
	case r.LacksWrites():
		printf(w, "\nDon't re-form the cluster from this member: %s.\n", r.Outdated)
		fmt.Fprintln(w, "Only if that directory is lost, or its writes are not wanted, run force-new here with --outdated.")
		return
	case r.NeedsOutdated():
		printf(w, "\nThis member is outdated: %s.\n", r.Unfit)
	case r.Unfit != "":
		printf(w, "\nThe cluster can't be re-formed from this member: %s.\n", r.Unfit)
		return
	}
	if r.BestCopy {
		fmt.Fprintln(w, "\nKeep this member, whatever the last terms of the others are: it holds acknowledged writes that they have lost.")
		printf(w, "Run: muster recover force-new --data-dir %s %s\n", shellWord(r.Dir), forceNewFlags(r))
		return
	}
	printf(w, "\nTo compare with other survivors: generation %d, last term %d, last index %d.\n",
		r.Generation, r.LastTerm, r.LastIndex)
	fmt.Fprintln(w, "The first number that differs decides: the member with the higher one has more data.")
	if r.Damage != "" {
		fmt.Fprintln(w, "This member repairs its damage when it starts after force-new. Prefer an intact member with the same numbers.")
	}
	if r.Role() == cluster.Learner {
		fmt.Fprintln(w, "This member is a learner: it may lack the newest committed entries.")
	}
	printf(w, "If no other member has more, run: muster recover force-new --data-dir %s %s\n", shellWord(r.Dir), forceNewFlags(r))
}

func printReformation(w io.Writer, r *muster.Reformation) {
	if r.Before {
		fmt.Fprintln(w, "The cluster was re-formed earlier; nothing was changed.")
	}
	printf(w, "Cluster %s (%s) is re-formed from %s: generation %d.\n", r.Cluster, r.ClusterID, r.Name, r.Generation)
	printf(w, "Kept: the log up to index %d", r.Kept)
	if r.Unknown > 0 {
		printf(w, "; it was known to be committed up to index %d", r.Kept-r.Unknown)
	}
	fmt.Fprintln(w, ".")
	if r.LostEnd {
		fmt.Fprintln(w, "Possibly lost: later writes at the end of this log, which was incomplete or damaged.")
	}
	if r.Damage != "" {
		printf(w, "Damaged: %s.\n", r.Damage)
		printf(w, "If %s then doesn't start, keep all data directories, and run: muster snapshot save saved.db --data-dir %s\n",
			r.Name, shellWord(r.Dir))
	}
	if len(r.Lost) == 0 {
		printf(w, "\nNext: start %s with the same flags as before.\n", r.Name)
		return
	}
	printf(w, "Lost: writes that only other members had. These members are given up for good:\n\n")
	var rows [][]string
	for _, t := range r.Lost {
		rows = append(rows, []string{t.ID.String(), t.Name})
	}
	table(w, []string{"ID", "NAME"}, rows)
	printf(w, `
Next:
  1. Start %s with the same flags as before, and check that it serves clients.
  2. Move the data directories of the other members away, if you may need them.
  3. Start the other members with empty data directories, and with --join-only and
     --seeds with the peer address of %[1]s. They join, and vote when they are up to date.
     With --etcd-flags, list %[1]s in --initial-cluster instead of --seeds.
  4. With --etcd-flags, or if the cluster needs approval for new nodes, run
     "muster approve PEER-ADDRESS" for each of the other members.
  5. Restart clients that watch or cache keys. The revisions of lost writes are used again.
`, r.Name)
}

func (a *app) abandonCommand() *cobra.Command {
	var gone []string
	cmd := a.clientCommand(&cobra.Command{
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
		Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		if len(gone) == 0 {
			return exit.Usagef("--gone is missing: name the nodes that are lost for good")
		}
		for _, e := range s.Endpoints {
			s.Endpoints = []string{e}
			if err := s.printDone(s.AbandonGenesis(ctx, gone)); err != nil {
				return err
			}
		}
		return nil
	})
	cmd.Flags().StringSliceVar(&gone, "gone", nil, "names or incarnations of all founders that are lost for good, separated by commas")
	return cmd
}
