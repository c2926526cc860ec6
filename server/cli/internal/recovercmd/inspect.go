package recovercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// inspectResult is the JSON output of `muster recover inspect`, and of the preview of `muster recover force-new`.
type inspectResult struct {
	muster.Inspection
	Backups BackupReport `json:"backups"`
}

func inspectCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "inspect --data-dir DIR",
		Short: "Show what the data directory of a stopped member contains; changes nothing",
		Long:  "Show what the data directory of a stopped member contains. The command changes nothing.\n\n" + backupCheckHelp,
	}
	check := newBackupCheck(p, cmd.Flags())
	return cmdline.OfflineCommand(p, cmd, func(ctx context.Context, dir string, out *cmdline.Printer) error {
		r, err := inspectSurvivor(ctx, dir)
		if err != nil {
			return err
		}
		backups, err := check.run(ctx, &r)
		if err != nil {
			return err
		}
		result := inspectResult{r, backups}
		return out.Print(result, func(w io.Writer) { printInspection(w, &r, &backups, snapshot.ProgramOf(ctx, dir)) })
	})
}

func printInspection(w io.Writer, r *muster.Inspection, backups *BackupReport, program filekind.Program) {
	line := func(name, format string, args ...any) {
		cmdline.Printf(w, "%-13s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("member", "%s (%s), incarnation %s, starts: %d", r.Name, r.ID, r.Incarnation, r.Epoch)
	if r.ClusterID.IsZero() {
		line("cluster", "none; stage %s", r.Stage)
	} else {
		line("cluster", "%s (%s), generation %d; stage %s",
			cmp.Or(r.Cluster, "name unknown"), r.ClusterID, r.Generation, r.Stage)
	}
	if program.IsLibrary() {
		line("program", "embeds the library")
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
	if !r.CompleteAsOf.IsZero() {
		line("complete", "has all writes acknowledged before %s, by its own clock", cmdline.TimeWithAge(r.CompleteAsOf))
	}
	line("term", "%d", r.Term)
	line("committed", "at least to index %d; %d later entries may be committed or not",
		r.Committed, r.LastIndex-r.Committed)
	line("snapshot", "index %d; the log begins at index %d", r.Snapshot, r.First)
	if len(r.Members) > 0 {
		cmdline.Printf(w, "\nMembers at the last entry%s:\n\n",
			map[bool]string{true: ", during a change of the voters"}[r.Joint])
		var rows [][]string
		for _, m := range r.Members {
			rows = append(rows, []string{m.ID.String(), m.Name, cmdline.Role(m.Role, m.NodeRole, false), m.PeerAddr, cmdline.Dash(m.Zone)})
		}
		cmdline.Table(w, []string{"ID", "NAME", "ROLE", "PEERS", "ZONE"}, rows)
	}
	if !program.IsLibrary() {
		fmt.Fprintln(w)
		backups.Print(w)
	}
	switch {
	case r.LacksWrites():
		cmdline.Printf(w, "\nDon't re-form the cluster from this member: %s.\n", r.Outdated)
		fmt.Fprintln(w, "Only if that directory is lost, or its writes are not wanted, run force-new here with --outdated.")
		return
	case r.NeedsOutdated():
		cmdline.Printf(w, "\nThis member is outdated: %s.\n", r.Unfit)
	case r.Unfit != "":
		cmdline.Printf(w, "\nThe cluster can't be re-formed from this member: %s.\n", r.Unfit)
		return
	}
	if r.BestCopy {
		fmt.Fprintln(w,
			"\nKeep this member, whatever the last terms of the others are: it holds acknowledged writes that they have lost.")
		cmdline.Printf(w, "Run: %s\n", forceNewLine(r))
		return
	}
	cmdline.Printf(w, "\nTo compare with other survivors: generation %d, last term %d, last index %d.\n",
		r.Generation, r.LastTerm, r.LastIndex)
	if !program.IsLibrary() {
		cmdline.Printf(w, "To compare it with those that run, and re-form the cluster from the best, run:\n"+
			"  muster recover quorum --data-dir %s\n", wording.ShellQuote(r.Dir))
	}
	if r.Damage != "" {
		fmt.Fprintln(w,
			"This member repairs its damage when it starts after force-new. Prefer an intact member with the same numbers.")
	}
	if slices.ContainsFunc(r.Members, func(m cluster.Member) bool { return !m.NodeRole.StoresData() }) {
		fmt.Fprintln(w, "The cluster has a witness. If this member failed before the others, it lacks the writes since then.")
	}
	if r.Role() == cluster.Learner {
		fmt.Fprintln(w, "This member is a learner: it may lack the newest committed entries.")
	}
	condition := "If no other member has more"
	if backups.Verdict == Newer {
		condition += ", and you don't need the newer state in the backups"
	}
	command := forceNewLine(r)
	if program.IsLibrary() && r.Unfit == "" { // unlike force-new, it lets the other members join again with their data
		command = "muster recover quorum --data-dir " + wording.ShellQuote(r.Dir)
	}
	cmdline.Printf(w, "%s, run: %s\n", condition, command)
}
