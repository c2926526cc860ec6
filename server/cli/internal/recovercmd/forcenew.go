package recovercmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func forceNewCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "force-new --data-dir DIR (--cluster NAME | --yes)",
		Short: "Re-form the cluster from one stopped member; all other members are given up",
		Long: `Re-form the cluster from the stopped member with this data directory, after the
majority of the voters was lost for good. The member keeps everything in its log
and becomes the only voter. All other members are given up, even if they still
work: writes that are not in this member's log are lost. ` + "`muster recover quorum`" + `
compares the survivors first, and leaves less to do afterwards.

Unless the member was the only one and its log is intact, writes may be lost. The revision
then jumps above all that clients may have seen, and the history counts as compacted, so
that clients that watch read everything again.

Make sure that no other member runs before this one is started: they could still
be a majority of the old cluster and accept writes. When they later meet the new
cluster, they are refused, stop with exit code 5, and can't start again with their
data directories.

The command does not ask for confirmation: confirm with --cluster or --yes. Without
them it only shows what it would do. If it is interrupted, for example by a power
failure, run it again or start the member: both complete the change.

` + backupCheckHelp,
	}
	var opt muster.RecoverOptions
	var bump int64
	check := newBackupCheck(p, cmd.Flags())
	cmd.Flags().BoolVar(&opt.Outdated, "outdated", false,
		"use this member although its disk was put back, its state differs, or the cluster was re-formed from another one; that one is given up")
	cmd.Flags().StringVar(&opt.Cluster, "cluster", "", "name of the cluster, to confirm the change and the directory")
	yes := cmd.Flags().Bool("yes", false, "confirm the change without the name of the cluster")
	cmd.Flags().Int64Var(&bump, "bump-revision", 0, cmdline.BumpUsage)
	return cmdline.OfflineCommand(p, cmd, func(ctx context.Context, dir string, out *cmdline.Printer) (err error) {
		program := snapshot.ProgramOf(ctx, dir)
		if opt.Command, err = bumpCommand(bump, program); err != nil {
			return err
		}
		if opt.Cluster == "" && !*yes {
			return proposeForceNew(ctx, p, out, dir, program, check)
		}
		if !cmd.Flags().Changed("bump-revision") {
			if bump, err = forceNewBump(ctx, dir, program, &opt); err != nil {
				return err
			}
		}
		var backups BackupReport
		r, err := snapshot.Recover(ctx, dir, opt, func(member *muster.Inspection) (err error) {
			if backups, err = check.run(ctx, member); err == nil && backups.IsWarning() {
				backups.Print(p.Err)
			}
			return err
		})
		if err != nil && r.NeedsOutdated() {
			return cmdline.WithHint(err, "To use this member all the same, add --outdated.")
		}
		if err != nil {
			return err
		}
		result := struct {
			muster.Reformation
			Backups      BackupReport `json:"backups"`
			BumpRevision int64        `json:"bump_revision"`
		}{r, backups, bump}
		out.Unchanged = r.Before
		return out.Print(result, func(w io.Writer) { printReformation(w, &r, &backups, bump, program) })
	})
}

// forceNewBump returns the default of --bump-revision for the member in dir, and completes opt accordingly.
func forceNewBump(ctx context.Context, dir string, program filekind.Program, opt *muster.RecoverOptions) (bump int64, err error) {
	r, err := muster.Inspect(dir)
	if err != nil {
		return 0, snapshot.ExplainDirectory(ctx, dir, err)
	}
	refused := r.Unfit != "" && !(r.NeedsOutdated() && opt.Outdated)
	alone := len(r.Members) == 1 && !r.Joint && r.MissedGenerations == 0
	if refused || alone && !r.LogInDoubt && !r.NeedsOutdated() {
		return 0, nil
	}
	missed := r.MissedGenerations
	if r.NeedsOutdated() { // the cluster may have been re-formed from another member
		missed = max(missed, 1)
	}
	opt.Revision = snapshot.CommittedRevision(ctx, &r)
	if bump, err = defaultBump(dir, program, opt.Revision, missed); err != nil {
		return 0, err
	}
	opt.Command, err = bumpCommand(bump, program)
	return bump, err
}

// proposeForceNew shows what force-new would do, and how to confirm it.
func proposeForceNew(
	ctx context.Context, p *cmdline.Process, out *cmdline.Printer, dir string, program filekind.Program, check *backupCheck,
) error {
	r, err := inspectSurvivor(ctx, dir)
	if err != nil {
		return err
	}
	backups, err := check.run(ctx, &r)
	if err != nil {
		return err
	}
	printInspection(p.Err, &r, &backups, program)
	if r.Unfit != "" && !r.NeedsOutdated() {
		return snapshot.UnfitError(&r)
	}
	out.DryRun = true
	if err := out.Print(inspectResult{r, backups}, func(io.Writer) {}); err != nil {
		return err
	}
	return cmdline.WithHint(cmdline.Usagef("nothing was changed, because the change was not confirmed"),
		fmt.Sprintf("It would give up %s, and all writes after index %d of the log. Compare this member\n"+
			"with the other survivors first. To confirm, add %s",
			units.Count(len(r.Members)-1, "other member"), r.LastIndex, forceNewFlags(&r)))
}

// forceNewFlags returns the flags that `muster recover force-new` needs to run on the member that r describes.
func forceNewFlags(r *muster.Inspection) string {
	flags := "--cluster " + wording.ShellQuote(r.Cluster)
	if r.NeedsOutdated() {
		flags += " --outdated"
	}
	return flags
}

// forceNewLine returns the command line that rebuilds the cluster from the single member that r describes.
func forceNewLine(r *muster.Inspection) string {
	return fmt.Sprintf("muster recover force-new --data-dir %s %s", wording.ShellQuote(r.Dir), forceNewFlags(r))
}

// printJoin says how new nodes join the member with the given name and peer address.
func printJoin(w io.Writer, name, addr string, program filekind.Program) {
	if program.IsLibrary() {
		cmdline.Printf(w, `    Start each with an empty data directory, with Config.JoinOnly instead of Single or Expect,
    and with %s in Config.Seeds. If the cluster needs approval for new nodes, also run
    "muster approve PEER-ADDRESS" for each. A witness with a witness token needs a new token.
`, addr)
		return
	}
	cmdline.Printf(w, `    Start each with an empty data directory and with --join-only --seeds %s.
    Keep its other flags, such as --witness, but drop --single and --expect.
    With --etcd-flags, use --initial-cluster-state existing instead, and list %s in --initial-cluster.
    With --etcd-flags, or if the cluster needs approval for new nodes, also run
    "muster approve PEER-ADDRESS" for each.
    A witness with a witness token needs a new one from "muster token witness" instead.
`, addr, name)
}

// describeRevocations returns a line about the revocations among the writes that a recovery from r may lose, or "".
func describeRevocations(r *muster.Inspection) string {
	if !r.HasToken {
		return ""
	}
	return "Revocations that the survivor has missed are undone: check `muster token list` and `muster cert list`.\n"
}

func printReformation(w io.Writer, r *muster.Reformation, backups *BackupReport, bump int64, program filekind.Program) {
	if r.Before {
		fmt.Fprintln(w, "The cluster was re-formed earlier; nothing was changed.")
	}
	cmdline.Printf(w, "Cluster %s (%s) is re-formed from %s: generation %d.\n", r.Cluster, r.ClusterID, r.Name, r.Generation)
	cmdline.Printf(w, "Kept: the log up to index %d", r.Kept)
	if r.Unknown > 0 {
		cmdline.Printf(w, "; it was known to be committed up to index %d", r.Kept-r.Unknown)
	}
	fmt.Fprintln(w, ".")
	fmt.Fprint(w, describeZones(r.Policy.VoterZones))
	if backups.Verdict == Newer {
		cmdline.Printf(w,
			"Not kept: the newer state in the backups, at revision %d. You can still restore it instead:\n  %s\n",
			backups.Newest.Revision, backups.Command)
	}
	if r.LostEnd {
		fmt.Fprintln(w, "Possibly lost: later writes at the end of this log, which was incomplete or damaged.")
	}
	if r.Damage != "" {
		cmdline.Printf(w, "Damaged: %s.\n", r.Damage)
		save := "run: muster snapshot save saved.db --data-dir " + wording.ShellQuote(r.Dir)
		if program.IsForeign() {
			save = "let the program read them with muster.OpenRemains."
		}
		cmdline.Printf(w, "If %s then doesn't start, keep all data directories, and %s\n", r.Name, save)
	}
	if len(r.Lost) > 0 || r.LostEnd {
		fmt.Fprint(w, describeRevocations(&r.Inspection))
	}
	if bump > 0 || !r.Before && (len(r.Lost) > 0 || r.LostEnd) {
		fmt.Fprint(w, describeBump(bump, program))
	}
	if len(r.Lost) == 0 {
		cmdline.Printf(w, "\nNext: start %s with the same flags as before.\n", r.Name)
		return
	}
	fmt.Fprint(w, describeCopies(1, r.Policy.MinCopies, r.Policy.VoterZones))
	cmdline.Printf(w, "Lost: writes that only other members had. These members are given up for good:\n\n")
	var rows [][]string
	for _, t := range r.Lost {
		rows = append(rows, []string{t.ID.String(), t.Name})
	}
	cmdline.Table(w, []string{"ID", "NAME"}, rows)
	cmdline.Printf(w, `
Next:
  Start %s with the same flags as before, and check that it serves clients.
  Move the data directories of the other members away, if you may need them.
`, r.Name)
	self, _ := (&replicated.Membership{Members: r.Members}).Member(r.ID)
	printJoin(w, r.Name, self.PeerAddr, program)
	if len(r.Policy.VoterZones) > 0 && !program.IsLibrary() {
		cmdline.Printf(w, syncingClients, r.Name)
	}
}
