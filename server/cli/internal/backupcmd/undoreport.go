package backupcmd

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// UndoReport is the JSON output of `muster backup undo`, without the list "keys".
type UndoReport struct {
	RestorePoint
	Compared     int64        `json:"compared_revision"`
	Plan         undo.Counts  `json:"plan"`
	Obstacle     string       `json:"obstacle,omitempty"`     // why not all keys can be written
	DeletesOnly  bool         `json:"deletes_only,omitempty"` // the deletes are made despite Obstacle
	Applied      bool         `json:"applied"`                // false: the plan was only shown
	Written      int64        `json:"written"`
	Unknown      bool         `json:"unknown,omitempty"`         // one more transaction may have been applied
	Before       int64        `json:"revision_before,omitempty"` // an undo to this revision reverts this undo
	OmittedCount int64        `json:"omitted_count"`
	Omitted      []omittedKey `json:"omitted,omitempty"`
}

// omittedKey is a key that `muster backup undo` planned to write, but did not write.
type omittedKey struct {
	jsonKey
	Reason undo.Reason `json:"reason"`
}

// PlannedKey is an element of the list "keys" in the JSON output of `muster backup undo`.
type PlannedKey struct {
	Action undo.Action `json:"action"`
	jsonKey
	ModRevision int64 `json:"mod_revision"` // when it was compared; 0: it did not exist
	Bytes       int   `json:"bytes"`        // of the earlier value
	Lease       int64 `json:"lease,omitempty"`
}

// eachShownStep calls show for the first shownKeys planned steps of each action, or for all steps if u.showAll is set.
// It returns the number of steps omitted.
func (u *undoRun) eachShownStep(show func(*undo.Step)) (hidden int64, err error) {
	seen := map[undo.Action]int{}
	err = u.plan.Steps(func(s *undo.Step) error {
		if seen[s.Action]++; u.showAll || seen[s.Action] <= shownKeys {
			show(s)
		} else {
			hidden++
		}
		return nil
	})
	return hidden, err
}

// printPlan shows what would change. It prints no values, which may be large or secret.
func (u *undoRun) printPlan(out io.Writer) error {
	w, plan, n := bufio.NewWriter(out), u.plan, u.plan.Counts
	u.report.Print(w)
	if plan.LastRevision == plan.Revision {
		cmdline.Field(w, "compared", "with the cluster at revision %d", plan.Revision)
	} else {
		cmdline.Field(w, "compared", "with the cluster at revisions %d to %d, because it compacted meanwhile",
			plan.Revision, plan.LastRevision)
	}
	cmdline.Field(w, "keys", "%d to create, %d to change, %d to delete, %d unchanged",
		n.Create, n.Change, n.Delete, n.Unchanged)
	if n.KeepNew > 0 {
		cmdline.Field(w, "kept", "%s created since", units.Count(int(n.KeepNew), "key"))
	}
	if n.Skip > 0 {
		cmdline.Field(w, "skipped", "%s whose lease has ended; --without-lease restores such keys",
			units.Count(int(n.Skip), "key"))
	}
	if u.report.DeletesOnly {
		cmdline.Field(w, "note", "no values are written yet, because %s", u.report.Obstacle)
	}
	if n.Writes() > 0 && !u.reversible() {
		cmdline.Field(w, "note", "this cluster does not back up its changes, so the undo can't be undone")
	}
	if n.Writes()+n.Skip > 0 {
		fmt.Fprintln(w)
	}
	hidden, err := u.eachShownStep(func(s *undo.Step) {
		fmt.Fprintf(w, "  %-6s  %s  (%s)\n", s.Action, shortKey(s.Key), describeStep(s))
	})
	if err != nil {
		return err
	}
	if hidden > 0 {
		fmt.Fprintf(w, "  and %d more; --show-all lists them\n", hidden)
	}
	return w.Flush()
}

func describeStep(s *undo.Step) string {
	now := fmt.Sprintf("now %s, written at revision %d", units.Bytes(int64(s.CurrentSize)), s.ModRevision)
	text := units.Bytes(int64(len(s.Value)))
	switch {
	case s.Action == undo.Delete:
		return now
	case s.Action == undo.Skip:
		return fmt.Sprintf("lease %016x has ended", s.Lease)
	case s.LosesLease:
		text += " without its lease"
	case s.Lease != 0:
		text += fmt.Sprintf(" with lease %016x", s.Lease)
	}
	if s.Action == undo.Change {
		return text + "; " + now
	}
	return text
}

// printResult prints the outcome of `muster backup undo`. JSON output also includes the plan.
func (u *undoRun) printResult() error {
	w, r := bufio.NewWriter(u.session), &u.report
	r.Compared, r.Plan = u.plan.Revision, u.plan.Counts
	u.session.DryRun, u.session.Unchanged = u.dryRun, r.Plan.Writes() == 0 || r.Applied && r.Written == 0
	switch {
	case u.session.JSON():
		return cmp.Or(u.writeJSON(w), w.Flush())
	case r.Plan == undo.Counts{} && u.key != "":
		fmt.Fprintf(w, "\nThere is nothing to change: the key %q exists neither now nor at that moment.\n", u.key)
	case r.Plan == undo.Counts{} && !u.all: // probably a mistyped prefix
		fmt.Fprintf(w, "\nThere is nothing to change: no key begins with %q, neither now nor at that moment.\n", u.prefix)
	case r.Plan.Writes() == 0:
		fmt.Fprintln(w, "\nThere is nothing to change.")
	case u.dryRun:
		fmt.Fprintln(w, "\nNothing was changed, because of --dry-run.")
	case r.Obstacle != "" && !r.DeletesOnly:
		fmt.Fprintln(w, "\nNothing was changed.")
	case r.Before > 0:
		fmt.Fprintf(w, "\nWrote %d of %s.\n", r.Written, units.Count(int(r.Plan.Writes()), "key"))
		if r.Unknown {
			fmt.Fprintln(w, "The outcome of one more transaction is unknown.")
		}
		for _, k := range r.Omitted {
			fmt.Fprintf(w, "  not written: %s  (%s)\n", shortKey(append([]byte(k.Key), k.KeyBytes...)), k.Reason)
		}
		if more := r.OmittedCount - int64(len(r.Omitted)); more > 0 {
			fmt.Fprintf(w, "  and %d more\n", more)
		}
		u.printHowToRevert(w)
	}
	return w.Flush()
}

// reversible reports whether this undo can itself be undone, which requires incremental backups to be on.
func (u *undoRun) reversible() bool {
	return u.status.On && u.status.Settings.MaxLoss != backups.MaxLossOff
}

// printHowToRevert prints how to revert this run of `muster backup undo`.
func (u *undoRun) printHowToRevert(w io.Writer) {
	if !u.reversible() {
		fmt.Fprintf(w, "Until a compaction, `muster get --rev %d` reads the keys as they were before this undo.\n",
			u.report.Before)
		return
	}
	var args []string
	if u.source.periods[0].name == u.status.Series { // the revision means nothing in the series of another cluster
		u.source.use(0)
		args = u.source.Arguments()
	}
	cmdline.Printf(w, "To undo this undo: %s\n", undoCommandLine(u.options, u.report.Before, args))
}

// undoCommandLine returns the command that reverts the selected keys to a revision. The flags must already be quoted.
func undoCommandLine(opt undo.Options, revision int64, flags []string) string {
	key, rest := wording.ShellQuoteBytes(opt.Prefix), strings.Join(append(flags, "--at-revision", fmt.Sprint(revision)), " ")
	switch {
	case opt.OneKey && opt.Prefix[0] == '-':
		return fmt.Sprintf("muster backup undo %s -- %s", rest, key)
	case opt.OneKey:
		return fmt.Sprintf("muster backup undo %s %s", key, rest)
	case len(opt.Prefix) == 0:
		return "muster backup undo --all " + rest
	}
	return fmt.Sprintf("muster backup undo --prefix %s %s", key, rest)
}

// writeJSON writes the report, and then the keys one at a time, because there may be millions.
func (u *undoRun) writeJSON(w io.Writer) error {
	head, err := json.MarshalIndent(u.report, "", "  ")
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "%s,\n  \"keys\": [", bytes.TrimSuffix(head, []byte("\n}")))
	separator := ""
	hidden, err := u.eachShownStep(func(s *undo.Step) {
		fmt.Fprintf(w, "%s\n    %s", separator, cmdline.CompactJSON(PlannedKey{
			s.Action, newJSONKey(s.Key), s.ModRevision, len(s.Value), s.Lease,
		}))
		separator = ","
	})
	u.session.Hold(fmt.Appendf(nil, "\n  ],\n  \"more\": %t\n}", hidden > 0))
	return err
}
