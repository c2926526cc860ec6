package backupcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// logRun holds the flags and the state of `muster backup log`.
type logRun struct {
	session *client.Session
	source  *Source

	prefix, since, until string
	all, showAll         bool
	options              archive.LogOptions
	first, last          int // indexes in Source.periods of the series of --since and --until

	suggester  undo.Suggester
	changes    int64           // number of changes that were listed
	lines      int64           // number of lines of the table
	unreadable map[string]bool // names of files
	missing    []string        // the periods that make the list incomplete
	incomplete error           // why changes that the backups should have are not listed
}

func logCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log KEY|--prefix PREFIX",
		Short: "Show when keys were changed or deleted, and how to undo that",
		Long: `List the changes of a key, or of the keys with a prefix, oldest first. A large delete is one
line. The list ends with the commands that undo the largest delete and the last change.

A period whose changes can't be listed has a line too. The exit code is 1 if the reason is a
gap or an unreadable file. With --output json, each line is one object.`,
		Args: cmdline.Args(0, 1),
	}
	flags := cmd.Flags()
	l := &logRun{source: newSource(p, flags).WithKeys(), unreadable: map[string]bool{}, missing: []string{}}
	flags.StringVar(&l.prefix, "prefix", "", "list the changes of the keys that begin with this text")
	flags.BoolVar(&l.all, "all", false, "list the changes of all keys")
	flags.StringVar(&l.since, "since", "", "begin at this time (such as 10:04 or '1h ago'), revision or hold")
	flags.StringVar(&l.until, "until", "", "end with this time, revision or hold")
	flags.BoolVar(&l.options.Values, "values", false, "also print the values")
	flags.BoolVar(&l.showAll, "show-all", false,
		fmt.Sprintf("list each key also if a revision deletes more than %d", shownKeys))
	return sourceCommand(l.source, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		l.session = s
		if err := l.selectKeys(args); err != nil {
			return err
		}
		return l.run(ctx)
	})
}

func (l *logRun) selectKeys(args []string) error {
	hasPrefix := l.source.Flags.Changed("prefix")
	switch prefix := []byte(l.prefix); {
	case len(args) == 1 && args[0] != "" && !hasPrefix && !l.all:
		l.options.Match = func(key []byte) bool { return string(key) == args[0] }
	case len(args) == 0 && hasPrefix != l.all:
		l.options.Match = func(key []byte) bool { return bytes.HasPrefix(key, prefix) }
	default:
		return cmdline.Usagef("give one of KEY, --prefix PREFIX and --all")
	}
	if !l.showAll {
		l.options.MaxDeletes = shownKeys
	}
	return nil
}

func (l *logRun) parseLimits(now time.Time) (err error) {
	opt := &l.options
	l.first = len(l.source.periods) - 1
	if l.source.Flags.Changed("since") {
		if opt.Since, l.first, err = l.source.parseMoment(l.since, now); err != nil {
			return cmdline.Usagef("--since: %w", err)
		}
		if opt.Since == (archive.Moment{}) {
			return cmdline.Usagef("--since: no changes follow %s", l.since)
		}
		if opt.Since.Seq != 0 { // a hold is a state, so the change that led to it is earlier
			opt.Since.Seq++
		}
	}
	if l.source.Flags.Changed("until") {
		if opt.Until, l.last, err = l.source.parseMoment(l.until, now); err != nil {
			return cmdline.Usagef("--until: %w", err)
		}
	}
	if u := opt.Until; l.last > l.first ||
		u.Revision != 0 && u.Revision < opt.Since.Revision || !u.Time.IsZero() && u.Time.Before(opt.Since.Time) {
		return cmdline.Usagef("--until is before --since")
	}
	return nil
}

func (l *logRun) run(ctx context.Context) error {
	now := time.Now()
	current, err := l.source.OpenCurrent(ctx, l.session)
	if err != nil {
		return err
	}
	if err := l.parseLimits(now); err != nil {
		return err
	}
	// A new series may begin with changes that the previous one has too.
	listedIn := map[journal.Position]int{}
	for i := l.first; i >= l.last; i-- {
		l.source.use(i)
		opt := l.options
		opt.Keys, opt.Unlisted = l.source.Keys, l.printUnlisted
		if i < l.first {
			opt.Since = archive.Moment{}
		}
		if i > l.last {
			opt.Until = archive.Moment{Seq: l.source.periods[i].end.Seq}
		}
		if i == 0 {
			opt.Current = archive.Point{Revision: current, Time: now.UTC()}
		}
		opt.Event = func(e archive.Event) error {
			if listedIn[e.Position] > i {
				return nil
			}
			if l.source.mayRepeat(e.Position) {
				listedIn[e.Position] = i
			}
			return l.printEvent(e)
		}
		if err := l.printSeries(); err != nil {
			return err
		}
		if err := archive.Log(ctx, l.source.Target, l.source.Series, opt); err != nil {
			return err
		}
	}
	return cmp.Or(l.printEnd(), l.incomplete)
}

// printSeries prints the line that separates the changes of a series from those of the earlier one.
func (l *logRun) printSeries() error {
	windows := l.source.Series.Windows()
	if l.changes == 0 || len(windows) == 0 {
		return nil
	}
	first := windows[0].First
	return l.printLine(first, "-", "a recovery or restore began a new series; it may have lost changes that are listed above",
		map[string]any{"type": "series", "series": l.source.Name, "from": first})
}

// printLine prints one row of `muster backup log`. If the output format is JSON, it prints object instead.
func (l *logRun) printLine(p archive.Point, kind, text string, object any) (err error) {
	if l.session.JSON() {
		_, err = fmt.Fprintf(l.session, "%s\n", cmdline.CompactJSON(object))
		return err
	}
	const columns = "%-*s  %-8v  %-6s  %s\n"
	when := logTime(p.Time)
	width := len(when)
	if p.Time.IsZero() {
		when = "-"
	}
	if l.lines++; l.lines == 1 {
		fmt.Fprintf(l.session, columns, width, "TIME", "REVISION", "CHANGE", "KEY")
	}
	_, err = fmt.Fprintf(l.session, columns, width, when, p.Revision, kind, text)
	return err
}

func logTime(t time.Time) string { return t.Local().Format("2006-01-02T15:04:05.000Z07:00") }

// loggedChange is a put or a delete in JSON.
type loggedChange struct {
	Type string `json:"type"`
	archive.Point
	jsonKey
	Prefix  bool  `json:"prefix,omitempty"` // the key is the common prefix of Count keys
	Count   int64 `json:"count"`
	Created bool  `json:"created,omitempty"`
	*jsonValue
	Lease      int64 `json:"lease,omitempty"`
	LeaseEnded bool  `json:"lease_ended,omitempty"`
}

func (l *logRun) printEvent(e archive.Event) error {
	if !l.source.isReused(e.Revision - 1) { // otherwise no revision selects the state before this change
		l.suggester.Add(e)
	}
	l.changes += e.Count
	c := loggedChange{
		Type: "delete", Point: e.Point, jsonKey: newJSONKey(e.Key), Prefix: e.Count > 1, Count: e.Count,
		Created: e.Created, Lease: e.Lease, LeaseEnded: e.LeaseEnded,
	}
	text := shortKey(e.Key)
	if c.Prefix && len(e.Key) == 0 {
		text = fmt.Sprintf("%d keys", e.Count)
	} else if c.Prefix {
		text = fmt.Sprintf("%d keys that begin with %s", e.Count, text)
	}
	switch {
	case !e.Deleted:
		c.Type, c.jsonValue = "put", newJSONValue(e.Value, e.Bytes, l.options.Values)
		detail := describeValue(e.Value, e.Bytes, e.Lease, l.options.Values)
		if e.Created {
			detail = "new, " + detail
		}
		text += "  (" + detail + ")"
	case e.Lease != 0:
		text += fmt.Sprintf("  (lease %016x ended)", e.Lease)
	case e.LeaseEnded:
		text += "  (a lease ended)"
	}
	return l.printLine(e.Point, c.Type, text, c)
}

func (l *logRun) printUnlisted(u archive.Unlisted) error {
	kind, reason := "gap", "the backups have a gap"
	incomplete := errors.New("the list is incomplete: some changes are missing or can't be read")
	switch {
	case u.Pending && u.From.Revision >= l.source.Uploaded.Revision:
		kind, reason = "not_shipped", "they are not on the target; `muster backup diff newest now` shows their result"
	case u.OnlyFull:
		kind, reason = "only_full", "there are only full backups; `muster backup diff` compares them"
	case errors.Is(u.Err, archive.ErrNoKey):
		kind, reason = "unreadable", u.Err.Error()
		l.incomplete = cmdline.WithHint(incomplete,
			"Give the file with the private key: --identity FILE, or "+identityVariable+".")
	case u.Err != nil:
		kind, reason = "unreadable", u.Err.Error()
		l.unreadable[archive.FailedFile(u.Err)] = true
		fallthrough
	default:
		l.incomplete = cmp.Or(l.incomplete, incomplete)
	}
	text := fmt.Sprintf("the changes up to revision %d (%s) are not listed: %s",
		u.To.Revision, logTime(u.To.Time), cmdline.Escape(reason))
	if kind == "gap" || kind == "unreadable" {
		l.missing = append(l.missing, fmt.Sprintf("revisions %d to %d: %s", u.From.Revision+1, u.To.Revision, reason))
	}
	first := archive.Point{Revision: u.From.Revision + 1, Time: u.From.Time}
	return l.printLine(first, "?", text, map[string]any{"type": kind, "from": u.From, "to": u.To, "reason": reason})
}

// suggestedUndo is a command that undoes a listed change.
type suggestedUndo struct {
	What     string `json:"what"`
	Revision int64  `json:"revision"`
	Command  string `json:"command,omitempty"` // empty: the backups lack the state before the change
}

func (l *logRun) suggestions() []suggestedUndo {
	list := []suggestedUndo{}
	for _, s := range l.suggester.Suggestions() {
		l.source.use(l.source.periodOf(archive.Moment{Revision: s.Revision - 1}))
		readable := l.source.Series.Without(func(name string) bool { return l.unreadable[name] })
		args := l.source.Arguments()
		if s.KeepNew {
			args = append(args, "--keep-new")
		}
		if s.WithoutLease {
			args = append(args, "--without-lease")
		}
		u := suggestedUndo{What: s.What, Revision: s.Revision}
		if readable.CheckMoment(archive.Moment{Revision: s.Revision - 1}) == nil {
			u.Command = undoCommandLine(s.Options, s.Revision-1, args)
		}
		list = append(list, u)
	}
	return list
}

func (l *logRun) printEnd() error {
	w, suggestions := l.session, l.suggestions()
	if w.JSON() {
		return l.printLine(archive.Point{}, "", "", map[string]any{
			"type": "end", "series": l.source.periods[0].name, "changes": l.changes, "undo": suggestions, "missing": l.missing,
		})
	}
	switch {
	case l.lines > 0:
		fmt.Fprintln(w)
	case l.since != "" || l.until != "":
		fmt.Fprintln(w, "No changes were found in that period.")
	case l.all || l.prefix != "":
		fmt.Fprintln(w, "No changes were found.")
	default:
		fmt.Fprintln(w, "No changes were found. KEY must be a whole key; --prefix takes the start of keys.")
	}
	var windows []archive.Window
	for _, p := range l.source.periods {
		windows = append(p.series.Windows(), windows...)
	}
	if len(windows) > 0 {
		first, last := windows[0].First, windows[len(windows)-1].Last
		cmdline.Printf(w, "The restore points reach from %s (revision %d) to %s (revision %d).\n",
			cmdline.LocalTime(first.Time), first.Revision, cmdline.LocalTime(last.Time), last.Revision)
	}
	for _, s := range suggestions {
		cmdline.Printf(w, "To undo %s (revision %d): %s\n", s.What, s.Revision,
			cmp.Or(s.Command, "the state just before it can't be restored; choose an earlier one in `muster backup list`"))
	}
	return nil
}
