package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/units"
)

// ErrClocks is wrapped by the error for a restore time that is ambiguous because a member's clock may have been wrong.
var ErrClocks = errors.New("clocks disagree")

const (
	// ClockTolerance is the difference up to which two clocks count as agreeing.
	ClockTolerance = time.Second
	// maxCommitDelay is the longest plausible delay from an entry's timestamp to its commit. More suggests a wrong
	// clock.
	maxCommitDelay = 30 * time.Second
	// restartMargin is added to a clock's possible error, to allow for the duration of a restart. For example, if the
	// clock is set back by 60 s during a restart that takes 5 s, the backups show a jump of only 55 s.
	restartMargin = 10 * time.Second

	// These limit how many change files, and how many bytes, are read on each side of the requested time.
	nearbyFiles = 8
	nearbyBytes = 1 << 20
)

// fileTimes holds what one file of changes, or one part of a merged file, records about clocks.
type fileTimes struct {
	header
	Clocks
	early, late time.Duration // how far the stamps of entries lie before Since, and after Now
}

// possibleError returns the margin of error for the timestamps of the file's entries.
func (f *fileTimes) possibleError() time.Duration {
	period, outside := time.Duration(f.Now-f.start()), f.late
	if f.early > maxCommitDelay {
		outside = max(outside, f.early)
	}
	if f.Confirmed { // the entries were committed in this period, whatever their stamps say
		outside = min(outside, period)
	} else if outside > ClockTolerance {
		outside += min(period, time.Minute)
	}
	return max(f.Other.Abs(), outside, time.Duration(f.Since-f.Now))
}

// locator finds the last backed-up entry before the requested restore time, and the first one after it. Only these two
// need reliable timestamps, because the log orders all others.
type locator struct {
	*extraction
	files          []fileTimes
	read           journal.Position // of the last entry that was read
	last, next     Point            // zero if there is none
	lastIn, nextIn int              // indexes in files
}

// locate converts the restore time in x.plan to a position in the store's history. It fails if that position depends on
// timestamps from a clock that may have been wrong.
func (x *extraction) locate(ctx context.Context) error {
	p, first := x.plan, len(x.plan.changes)
	for first > 0 && p.changes[first-1].file.Time.After(x.at.Time) {
		first--
	}
	l, err := x.readTimes(ctx, first)
	if err == nil && l.last == (Point{}) && first > 0 { // files shipped without a quorum are dated before their entries
		l, err = x.readTimes(ctx, 0)
	}
	if err != nil {
		return err
	}
	if l.last.Position.Seq < p.full.To.Seq {
		l.last = p.full.Point()
	}
	d, distance := max(l.recordedError(), l.jumpError(ctx)), x.at.Time.Sub(l.last.Time)
	if l.next != (Point{}) {
		distance = min(distance, l.next.Time.Sub(x.at.Time))
	}
	if d > ClockTolerance && distance <= d+restartMargin { // the nearest entry may be before or after x.at.Time
		low, high := x.chains.series.revisionsAround(x.at.Time, d+restartMargin)
		return fmt.Errorf("%w: the times around %s are not confirmed, because a clock may have been wrong by %v; "+
			"the state at that time is one of the revisions %d to %d (revision %d by the recorded times)", ErrClocks,
			units.FormatTime(x.at.Time), d.Round(time.Second), min(low, l.last.Revision), max(high, l.last.Revision), l.last.Revision)
	}
	at := Moment{Seq: l.last.Position.Seq}
	if at.Seq > p.last().To.Seq { // the plan has ended early, at a file whose time is too late
		if x.plan = x.chains.plan(at); x.plan == nil {
			return x.chains.explain(at)
		}
	}
	x.plan.at, x.plan.located = at, true
	x.plan.changes = slices.DeleteFunc(x.plan.changes, func(j junction) bool { return j.at.Seq >= at.Seq })
	return nil
}

// readTimes reads the timestamps in x.plan.changes[first:] and in the files nearby. It skips a file that can't be
// read, unless the restore needs that file.
func (x *extraction) readTimes(ctx context.Context, first int) (*locator, error) {
	l, files := &locator{extraction: x}, x.chains.around(x.plan, first)
	ahead := startReadAhead(ctx, x.target, files)
	defer ahead.stop()
	for _, j := range files {
		before, planned := *l, j.at != journal.Position{}
		err := readFile(ctx, ahead, j.file, func(r *reader) error { return l.readEntries(r, planned) })
		switch {
		case err == nil:
		case planned, !errors.Is(err, ErrNoKey) && !ConcernsOneFile(ctx, x.target, x.chains.series.Name, err):
			return nil, err
		default:
			*l = before
		}
	}
	return l, nil
}

// around returns the incremental backups p.changes[first:], plus a few neighboring files on each side. If there are no
// later changes, it appends an empty file that covers the restore time, if one exists, as proof that the store was
// idle. junction.at is set only for the files in p.
func (c *chains) around(p *plan, first int) []junction {
	var before, after []junction
	for _, f := range c.changes {
		if f.To.Seq <= p.full.To.Seq {
			before = append(before, junction{file: f})
		} else if f.To.Seq > p.last().To.Seq {
			after = append(after, junction{file: f})
		}
	}
	covers := func(f File) bool { return f.Empty() && f.To == p.last().To && !f.Time.Before(p.at.Time) }
	if i := slices.IndexFunc(c.series.Changes, covers); i >= 0 && after == nil {
		after = []junction{{file: &c.series.Changes[i]}}
	}
	nearby := func(files []junction) []junction {
		n := 0
		for size := int64(0); n < min(len(files), nearbyFiles) && size < nearbyBytes; n++ {
			size += files[n].file.Size
		}
		return files[:n]
	}
	before = append(before, p.changes[:first]...)
	slices.Reverse(before)
	before = nearby(before)
	slices.Reverse(before)
	return slices.Concat(before, p.changes[first:], nearby(after))
}

// readEntries searches an incremental backup, or a part of a merged one, for the entries just before and after the
// restore time, and updates l.last and l.next. planned says whether the restore needs the file.
func (l *locator) readEntries(r *reader, planned bool) error {
	f, at, full := fileTimes{header: r.header}, l.at.Time, l.plan.full.To
	if planned && f.Now <= at.UnixNano() && f.To.Seq > l.read.Seq { // the earlier entries existed by then too
		l.next = Point{}
	}
	if l.next == (Point{}) {
		l.nextIn = len(l.files)
	} else if len(l.files) > l.nextIn+nearbyFiles {
		return errStop
	}
	err := l.eachEntry(r, func(en *journal.Entry) {
		if d := time.Duration(en.Stamp - f.entryTime(en.Stamp)); en.Stamp != 0 {
			f.early, f.late = max(f.early, -d), max(f.late, d)
		}
		// Skip entries that were already read or that don't continue the history. Files may overlap, and a file that
		// the restore doesn't need may follow a gap or come from a clone of the cluster.
		follows := l.read.Next(en.Stamp, en.Revision) == en.Position || full.Next(en.Stamp, en.Revision) == en.Position
		if en.Seq <= l.read.Seq || !planned && !follows && en.Seq > full.Seq {
			return
		}
		l.read = en.Position
		switch p := f.pointAfter(en); {
		case l.next != Point{}:
		case p.Time.After(at) && en.Seq > full.Seq:
			l.next = p
		default:
			l.last, l.lastIn = p, len(l.files)
		}
	})
	f.Clocks = r.clocks()
	if l.isCertainlyWrong(time.Unix(0, f.Now).Add(f.Other)) {
		f.Other = 0
	}
	l.files = append(l.files, f)
	return err
}

// confirmed reports whether most members' clocks agreed on the timestamps just before and after the restore time.
func (l *locator) confirmed() bool {
	return len(l.files) > 0 && l.files[l.lastIn].Confirmed && l.files[l.nextIn].Confirmed
}

// recordedError estimates the clock error around the restore time from the clock readings in nearby backup files.
func (l *locator) recordedError() (d time.Duration) {
	if l.last.Time.Sub(l.at.Time) > ClockTolerance { // the full backup is dated before its last entry
		d = l.last.Time.Sub(l.plan.full.Time)
	}
	slow := 0
	for i, f := range l.files {
		now := time.Unix(0, f.Now)
		switch distance := max(l.lastIn-i, i-l.nextIn, 0); {
		case distance > nearbyFiles, distance > 0 && l.confirmed():
			continue
		case i < l.lastIn && f.Compared: // if the clocks still differed later, the later files record that too
			continue
		case distance > 0 || f.Confirmed:
		case l.isFuture(now):
			return max(now.Sub(l.at.Time), now.Sub(l.last.Time))
		default:
			d = max(d, l.opt.ReaderAhead.Abs())
		}
		d = max(d, f.possibleError())
		// Backup files of release 0.3.0 don't record whether the members' clocks agreed, so look for entries whose
		// timestamps are too early for their file. One such file may be due to a slow commit. If there are several,
		// assume that a clock was wrong.
		if !f.Compared && f.early > ClockTolerance {
			if slow++; slow > 1 {
				d = max(d, f.early+time.Duration(f.Now-f.start()))
			}
		}
	}
	return d
}

// isFuture reports whether timestamp t is more than a minute ahead of the local clock. The check is disabled if the
// requested restore time is itself in the future.
func (l *locator) isFuture(t time.Time) bool {
	return time.Until(t) > time.Minute && time.Until(l.at.Time) <= ClockTolerance
}

// isCertainlyWrong reports whether t is so far in the future that an error of this machine's clock can't explain it.
func (l *locator) isCertainlyWrong(t time.Time) bool { return l.isFuture(t.Add(-24 * time.Hour)) }

// revisionsAround returns lower and upper bounds on the cluster's revision between the times at-d and at+d.
func (s *Series) revisionsAround(at time.Time, d time.Duration) (low, high int64) {
	files := slices.SortedFunc(s.All, func(a, b *File) int {
		return cmp.Or(cmp.Compare(a.To.Seq, b.To.Seq), a.Time.Compare(b.Time))
	})
	first, last := 0, len(files)-1
	for first < last && at.Sub(files[first].Time) > d && at.Sub(files[first+1].Time) > d {
		first++
	}
	for last > first && files[last].Time.Sub(at) > d && files[last-1].Time.Sub(at) > d {
		last--
	}
	return files[first].Revision, files[last].Revision
}
