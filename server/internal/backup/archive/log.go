package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// LogOptions configures [Log].
type LogOptions struct {
	Keys  *Keys
	Match func(key []byte) bool
	// Since and Until are the inclusive bounds of the period to list. The zero Moment means no bound.
	Since, Until Moment
	Values       bool // set Event.Value
	// MaxDeletes limits the deletes listed per revision. Above it, they are merged into one event. 0 means no limit.
	MaxDeletes int
	// Current is the revision and the time of the running cluster, if they are known.
	Current Point

	// Event and Unlisted are called in revision order. If either returns an error, Log stops.
	Event    func(Event) error
	Unlisted func(Unlisted) error
}

// Unlisted is a period whose changes [Log] can't list.
type Unlisted struct {
	From, To Point // the states before and after these changes; the times are approximate
	OnlyFull bool  // see Window.OnlyFull
	Pending  bool  // the changes follow the last file; see LogOptions.Current
	Err      error // of the first file in the period that can't be read; nil: there are no files
}

// Log reports the changes of keys in a backup series, oldest first. It reports each change once, and only after the
// checksum of its file was verified. It continues after gaps and unreadable files.
func Log(ctx context.Context, t target.Target, s *Series, opt LogOptions) error {
	if err := opt.locateLimits(ctx, t, s); err != nil {
		return err
	}
	l := &logReader{target: t, opt: opt, failed: map[string]bool{}}
	l.list(s)
	l.seek()
	for {
		route := l.route()
		if l.passed() || len(route) == 0 {
			break
		}
		if err := l.follow(ctx, route); err != nil {
			return err
		}
	}
	if l.passed() {
		return nil
	}
	newest := newChains(l.known).newest()
	if err := l.skipTo(newest); err != nil {
		return err
	}
	opt.Current.Position.Seq = math.MaxUint64 // the position is unknown, but after all files
	if !l.wants(newest, opt.Current) {
		return nil
	}
	return opt.Unlisted(Unlisted{From: newest, To: opt.Current, Pending: true})
}

// locateLimits converts the times in opt.Since and opt.Until to positions in the store's history, so that an entry
// between them is listed even if its timestamp is wrong. Times outside the backups are left unchanged. Any error wraps
// [ErrClocks].
func (opt *LogOptions) locateLimits(ctx context.Context, t target.Target, s *Series) error {
	// Convert the time limits to journal positions. A lookup finds the last entry at or before a time, which is right
	// for Until. Since needs the first entry at or after its time, so it looks 1 ns earlier and takes the next entry.
	for step, limit := range []*Moment{0: &opt.Until, 1: &opt.Since} {
		if limit.Time.IsZero() {
			continue
		}
		x, err := prepare(ctx, t, s, Moment{Time: limit.Time.Add(-time.Duration(step))}, ReadOptions{Keys: opt.Keys})
		if errors.Is(err, ErrClocks) {
			return err
		}
		if err == nil && x.plan.located {
			*limit = Moment{Seq: x.plan.at.Seq + uint64(step)}
		}
	}
	return nil
}

// logReader holds the state of one call of [Log].
type logReader struct {
	target  target.Target
	opt     LogOptions
	buffers decompressor

	chains  *chains
	known   *Series  // includes the files that the catalog lists, but the target lacks
	windows []Window // of known
	horizon func(*link) uint64
	files   []File // the files that may have further entries, sorted by From.Seq

	at       Point           // all changes up to this state were reported
	failed   map[string]bool // names of the files that could not be read to their end
	cause    error           // the first error since at has changed
	relisted bool            // the series was listed again since at has changed
}

func (l *logReader) list(s *Series) {
	l.chains, l.known = newChains(s), s.withMissing()
	l.windows, l.horizon = l.known.Windows(), l.chains.horizons()
	l.files = slices.DeleteFunc(slices.Clone(s.Changes), File.Empty)
}

// seek sets l.at to the start of the backup series, or to the end of a file shortly before opt.Since.
func (l *logReader) seek() {
	fulls, changes := l.known.Fulls, slices.DeleteFunc(slices.Clone(l.known.Changes), File.Empty)
	if len(fulls) > 0 {
		l.at = fulls[0].Point()
	}
	if len(changes) > 0 && (len(fulls) == 0 || changes[0].From.Seq < l.at.Position.Seq) {
		l.at = Point{Position: changes[0].From} // a name doesn't show the revision and the time at its start
	}
	// Skip the backup files that are dated before opt.Since, except for the last of them. That one must be read,
	// because a file can have entries whose timestamps are later than the file's own.
	for f := l.next(l.at.Position); f != nil && l.early(f.Point()); {
		following := l.next(f.To)
		if following == nil || !l.early(following.Point()) {
			break
		}
		l.at, f = f.Point(), following
		l.dropFinished()
	}
}

func (l *logReader) early(p Point) bool { return l.opt.Since != Moment{} && l.opt.Since.compare(p) > 0 }

// passed reports whether all further changes are after opt.Until.
func (l *logReader) passed() bool {
	order := l.opt.Until.compare(l.at)
	return order < 0 || order == 0 && l.opt.Until.Time.IsZero()
}

func (l *logReader) dropFinished() {
	for len(l.files) > 0 && (l.files[0].To.Seq <= l.at.Position.Seq || l.failed[l.files[0].Name]) {
		l.files = l.files[1:]
	}
}

// next returns the backup file that [Log] should read after the given journal position, or nil. Like a restore, it
// prefers the file whose chain of successors reaches furthest. Ties go to the file that ends last.
func (l *logReader) next(at journal.Position) (best *File) {
	reach := func(f *File) uint64 { return l.horizon(&link{file: f}) }
	for i := range l.files {
		switch f := &l.files[i]; {
		case best != nil && f.From.Seq > max(at.Seq, best.From.Seq):
			return best
		case f.To.Seq <= at.Seq || l.failed[f.Name]:
		case best == nil || cmp.Or(cmp.Compare(reach(f), reach(best)), cmp.Compare(f.To.Seq, best.To.Seq)) > 0:
			best = f
		}
	}
	return best
}

// route returns the backup files to read next, assuming that none turns out to be unreadable.
func (l *logReader) route() (route []junction) {
	const maxFiles = 16 * aheadFiles
	l.dropFinished()
	for f := l.next(l.at.Position); f != nil && len(route) < maxFiles; f = l.next(f.To) {
		route = append(route, junction{file: f})
	}
	return route
}

// follow reads the backup files in route, in order. It stops early if l.next chooses a file that is off the route.
func (l *logReader) follow(ctx context.Context, route []junction) error {
	ahead := startReadAhead(ctx, l.target, route)
	defer ahead.stop()
	for _, j := range route {
		f, name := j.file, l.chains.series.Name
		if l.passed() || f != l.next(l.at.Position) {
			break
		}
		err := l.read(ctx, ahead, f)
		if err != nil && (FailedFile(err) == "" || !ConcernsOneFile(ctx, l.target, name, err)) {
			return err
		}
		if l.cause = cmp.Or(l.cause, err); l.at.Position != f.To {
			l.failed[f.Name] = true
		}
		if errors.Is(err, fs.ErrNotExist) && !l.relisted { // the cluster may have merged the file into another
			if s, err := ReadSeries(ctx, l.target, name); err == nil {
				l.list(s)
			}
			l.relisted = true
		}
	}
	return nil
}

// read reports the key changes in a backup file that come after the position l.at.
func (l *logReader) read(ctx context.Context, from opener, f *File) error {
	verify := sync.OnceValue(func() error {
		_, err := Check(ctx, l.target, *f)
		return err
	})
	return readFile(ctx, from, f, func(part *reader) error {
		if l.passed() {
			return errStop
		}
		if part.file.To.Seq <= l.at.Position.Seq {
			return nil
		}
		err := l.readPart(part, verify)
		if !errors.Is(err, ErrNoKey) && !errors.Is(err, ErrDamaged) {
			return err
		}
		l.cause, l.failed[f.Name] = cmp.Or(l.cause, readError(f, err)), true
		other := l.next(l.at.Position)
		if errors.Is(err, ErrDamaged) && other != nil && other.From.Seq <= l.at.Position.Seq {
			return err
		}
		return nil // later parts of a merged file may be intact, or have another key
	})
}

// maxHeldBytes limits the memory for events that [Log] buffers. Log reports the events of a backup file only after it
// has verified the checksum, which is at the end of the file.
const maxHeldBytes = 8 << 20

// readPart reports the key changes in an ordinary backup file, or in one part of a merged file. It buffers them until
// the checksum is verified. If there are too many, it calls verify to check the file in a separate pass.
func (l *logReader) readPart(part *reader, verify func() error) error {
	var (
		held   = eventList{values: l.opt.Values, maxDeletes: l.opt.MaxDeletes}
		start  = Point{Position: part.file.From} // is completed by the first entry
		at     = l.at                            // the state after the current entry
		wanted bool                              // whether the current entry is reported
	)
	if at.Position.Seq < start.Position.Seq {
		at.Position = start.Position
	}
	report := func() error {
		if err := l.skipTo(start); err != nil {
			return err
		}
		l.at, l.cause, l.relisted = at, nil, false
		return held.drain(l.opt.Event)
	}
	entry := func(en *journal.Entry) error {
		if wanted = false; en.Seq <= at.Position.Seq || l.opt.Until.compare(at) < 0 {
			return nil
		}
		if at.Position.Next(en.Stamp, en.Revision) != en.Position {
			return damaged(part.file.Name, "entry %d is from another copy of the cluster than those before it", en.Seq)
		}
		if at = part.header.pointAfter(en); start.Revision == 0 {
			start.Revision, start.Time = at.Revision, at.Time
		}
		wanted = !l.early(at) && l.opt.Until.compare(at) >= 0
		held.begin(at, en.Revoked)
		return nil
	}
	streaming := false
	change := func(c etcdsnap.Change) error {
		if start.Revision != 0 {
			start.Revision = min(start.Revision, c.ModRevision-1)
		}
		if !wanted || !l.opt.Match(c.Key) {
			return nil
		}
		if held.add(c); held.bytes < maxHeldBytes {
			return nil
		}
		if err := verify(); err != nil {
			return err
		}
		streaming = true
		return report()
	}
	_, err := part.decode(l.opt.Keys, &l.buffers, func(d *decoder) error { return d.changes(part.file, entry, change) })
	switch {
	case err != nil && streaming: // no other file can continue in the middle of an entry, so err is not wrapped
		return fmt.Errorf("the list ends within revision %d: %s", l.at.Revision, err.Error())
	case err != nil:
		return err
	}
	held.end()
	return report()
}

// skipTo moves the reader over a gap in the backups, from its position l.at to a later restore point. If the gap may
// overlap the requested period, skipTo tells the caller of [Log] that those changes can't be listed.
func (l *logReader) skipTo(to Point) error {
	from := l.at
	if until := l.chains.until[from.Position]; until.After(from.Time) {
		from.Time = until
	}
	if to.Position.Seq <= from.Position.Seq || !l.wants(from, to) {
		return nil
	}
	onlyFull := l.cause == nil && l.chains.series.hasOnlyFull(l.windows, from.Position.Seq, to.Position.Seq)
	return l.opt.Unlisted(Unlisted{From: from, To: to, OnlyFull: onlyFull, Err: l.cause})
}

// wants reports whether any key change between the two restore points may fall in the period opt.Since to opt.Until.
func (l *logReader) wants(from, to Point) bool {
	return from.Revision < to.Revision && !l.early(to) && l.opt.Until.compare(from) > 0
}

// hasOnlyFull reports whether only full backups exist between two journal positions, because the change files have
// expired or were never uploaded.
func (s *Series) hasOnlyFull(windows []Window, from, to uint64) (only bool) {
	later := func(f File) bool { return !f.Full && f.To.Seq > from }
	if !slices.ContainsFunc(s.Changes, later) && !slices.ContainsFunc(s.Missing, later) {
		return true
	}
	for _, w := range windows {
		if seq := w.Last.Position.Seq; from <= seq && seq < to {
			if only = w.OnlyFull; !only {
				break
			}
		}
	}
	return only
}
