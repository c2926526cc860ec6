package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kvshared/journal"
	"github.com/musterhq/muster/internal/units"
)

// ErrClocks is wrapped by the error for a time whose state depends on a clock that is not confirmed.
var ErrClocks = errors.New("clocks disagree")

const (
	// ClockTolerance is the difference up to which two clocks count as agreeing.
	ClockTolerance = time.Second
	// maxCommitDelay is the longest delay between an entry's timestamp and its commit that is no sign of a wrong clock.
	maxCommitDelay = 30 * time.Second

	// These limit how many files of changes are read before and after the requested time.
	nearbyFiles = 8
	nearbyBytes = 1 << 20
)

// shipment holds what one file of changes, or one part of a merged file, says about clocks.
type shipment struct {
	header
	Clocks
	early, late time.Duration // how far the stamps of entries lie before Since, and after Now
	back        time.Duration // how far Now is before the time of the previous file
}

// doubt returns how wrong the times in s may be, or 0.
func (s *shipment) doubt() time.Duration {
	period, outside := time.Duration(s.Now-s.start()), s.late
	if s.early > maxCommitDelay {
		outside = max(outside, s.early)
	}
	if s.Confirmed { // the entries were committed in this period, whatever their stamps say
		outside = min(outside, period)
	} else if outside > ClockTolerance {
		outside += min(period, time.Minute)
	}
	if d := max(s.Other.Abs(), outside, s.back); d > ClockTolerance {
		return d
	}
	return 0
}

// locator finds the last entry before a time, and the first one after it. Only these two need reliable timestamps,
// because the log orders all others.
type locator struct {
	*extraction
	shipments      []shipment
	read           journal.Position // of the last entry that was read
	last, next     Point            // zero if there is none
	lastIn, nextIn int              // indexes in shipments
}

// locate replaces the time in x.plan with a position in the journal. It fails if the position depends on a clock that
// is not confirmed.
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
	if d := max(l.doubt(), l.disorder(ctx), l.betweenJumps(ctx)); d > 0 {
		low, high := x.chains.series.revisionsAround(x.at.Time, d)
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
		err := readFile(ctx, ahead, j.file, func(r *reader) error { return l.readShipment(r, planned) })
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

// around returns p.changes[first:] with the files of changes that precede and follow them. If none follows, it adds
// the empty file that covers the requested time. Only the files of p have their field at set.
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

// readShipment reads the timestamps in a file of changes, or in a part of one.
func (l *locator) readShipment(r *reader, planned bool) error {
	s, at, full := shipment{header: r.header}, l.at.Time, l.plan.full.To
	if planned && s.Now <= at.UnixNano() && s.To.Seq > l.read.Seq { // the earlier entries existed by then too
		l.next = Point{}
	}
	if l.next == (Point{}) {
		l.nextIn = len(l.shipments)
	} else if len(l.shipments) > l.nextIn+nearbyFiles {
		return errStop
	}
	s.back = time.Duration(s.Since - s.Now)
	if n := len(l.shipments); n > 0 && l.shipments[n-1].To.Seq < s.To.Seq {
		s.back = max(s.back, time.Duration(l.shipments[n-1].Time-s.Now))
	}
	err := l.eachEntry(r, func(en *journal.Entry) {
		if d := time.Duration(en.Stamp - s.entryTime(en.Stamp)); en.Stamp != 0 {
			s.early, s.late = max(s.early, -d), max(s.late, d)
		}
		// Files may overlap, and a file after the plan may follow a gap or belong to a copy of the cluster.
		follows := l.read.Next(en.Stamp, en.Revision) == en.Position || full.Next(en.Stamp, en.Revision) == en.Position
		if en.Seq <= l.read.Seq || !planned && !follows && en.Seq > full.Seq {
			return
		}
		l.read = en.Position
		switch p := s.pointAfter(en); {
		case l.next != Point{}:
		case p.Time.After(at) && en.Seq > full.Seq:
			l.next = p
		default:
			l.last, l.lastIn = p, len(l.shipments)
		}
	})
	s.Clocks = r.clocks()
	if l.isFuture(time.Unix(0, s.Now).Add(s.Other - 24*time.Hour)) { // the other clock can't have been the right one
		s.Other = 0
	}
	l.shipments = append(l.shipments, s)
	return err
}

// doubt returns how wrong the files say that their times may be. It returns 0 if an error of that size can't move an
// entry to the other side of the requested time.
func (l *locator) doubt() (d time.Duration) {
	at, slow := l.at.Time, 0
	for i, s := range l.shipments {
		distance := max(l.lastIn-i, i-l.nextIn, 0)
		if distance > nearbyFiles || i < l.lastIn && l.shipments[l.lastIn].Confirmed {
			continue
		}
		if distance == 0 && !s.Confirmed {
			if now := time.Unix(0, s.Now); l.isFuture(now) {
				return max(now.Sub(at), now.Sub(l.last.Time))
			}
			d = max(d, l.opt.ReaderAhead.Abs())
		}
		// Members notice a wrong clock only after some seconds, or when it is corrected. So nearby files count too,
		// unless the error is so large that it would show in the order of the files.
		if distance == 0 || !s.Compared || s.doubt() < time.Minute {
			d = max(d, s.doubt())
		}
		// Release 0.3.0 didn't compare clocks. One early stamp is a slow commit, but several are a wrong clock.
		if !s.Compared && s.early > ClockTolerance {
			if slow++; slow > 1 {
				d = max(d, s.early+time.Duration(s.Now-s.start()))
			}
		}
	}
	return l.ifDecisive(d)
}

// ifDecisive returns d with a margin if an error of that size can move an entry across the requested time, or else 0.
func (l *locator) ifDecisive(d time.Duration) time.Duration {
	const margin = 10 * time.Second // a clock that was set during a restart has moved further than the files show
	if d += margin; d > margin && (l.at.Time.Sub(l.last.Time) <= d || l.next != Point{} && l.next.Time.Sub(l.at.Time) <= d) {
		return d
	}
	return 0
}

// betweenJumps returns how wrong the times may be if the last entry lies between a jump back and the nearest pause of
// that length, or else 0. A clock that goes wrong and is corrected jumps once in each direction, and the jump forward
// looks like a pause. The files in between can't record the error, because only the second jump reveals it.
func (l *locator) betweenJumps(ctx context.Context) (doubt time.Duration) {
	const reach = 100 // in sizes of the jump; otherwise a small correction would match any old pause
	copies, seq := l.chains.series.Copies(func(File) bool { return true }), l.last.Position.Seq
	files := slices.DeleteFunc(slices.Clone(l.chains.series.Changes), func(f File) bool { return copies[f.Name].Merged })
	confirmed := len(l.shipments) > 0 && l.shipments[l.lastIn].Confirmed && l.shipments[l.nextIn].Confirmed
	for i := 1; i < len(files); i++ {
		back, step := files[i-1].Time.Sub(files[i].Time), 1
		near := func(t time.Time) bool { return t.Sub(files[i].Time).Abs()/reach <= back }
		if back <= 2*ClockTolerance || files[i-1].To.Seq > files[i].To.Seq {
			continue
		}
		outvoted := false
		_ = readFile(ctx, l.target, &files[i], func(r *reader) error { // the names suffice to refuse
			_, err := r.finish()
			if err == nil {
				back, outvoted = max(back, r.clocks().Other-ClockTolerance), confirmed && !r.clocks().Confirmed
			}
			return cmp.Or(err, errStop)
		})
		if seq <= files[i].From.Seq {
			step = -1
		}
		var pause time.Duration
		inside := false
		for j := i + step; !outvoted && near(l.at.Time) && pause == 0 && j >= 0 && j < len(files) && near(files[j-step].Time); j += step {
			f, previous := &files[j], files[max(j-1, 0)].Time
			visit := func(h header) {
				t := time.Unix(0, h.Time)
				if t.Sub(previous) >= back && (pause == 0 || step < 0) {
					pause, inside = t.Sub(previous), step < 0 && seq >= h.From.Seq || step > 0 && seq <= h.To.Seq
				}
				previous = t
			}
			if f.Merged && (j == 0 || f.Time.Sub(previous) >= back) {
				_ = readFile(ctx, l.target, f, func(r *reader) error { // unreadable parts count as a pause
					visit(r.header)
					_, err := r.finish()
					return err
				})
			}
			visit(headerOf(*f))
		}
		if inside {
			doubt = max(doubt, l.ifDecisive(pause))
		}
	}
	return doubt
}

// disorder returns by how much an earlier file is dated after the last entry, or a later file before the next one.
// A clock has then gone back. It returns 0 if there is no such file, or if a majority has outvoted its clock.
func (l *locator) disorder(ctx context.Context) time.Duration {
	if d := l.last.Time.Sub(l.at.Time); d > ClockTolerance { // the full backup is dated before its last entry
		return l.last.Time.Sub(l.plan.full.Time)
	}
	written, following, confirmed := l.last.Time, l.next.Time, false
	if len(l.shipments) > 0 {
		last, next := l.shipments[l.lastIn], l.shipments[l.nextIn]
		written = time.Unix(0, max(last.Now, written.UnixNano()))
		following = time.Unix(0, min(next.Time, unixNano(following)))
		confirmed = last.Confirmed && next.Confirmed
	}
	var size time.Duration
	proven := false
	for f := range l.chains.series.All {
		d, later := f.Time.Sub(written), f.From.Seq > l.last.Position.Seq
		if later {
			d = following.Sub(f.Time)
		}
		if d <= 2*ClockTolerance || !later && (f.To.Seq >= l.last.Position.Seq || l.isFuture(f.Time)) {
			continue
		}
		if size, proven = max(size, d), proven || f.Full && !confirmed; proven || f.Full {
			continue
		}
		err := readFile(ctx, l.target, f, func(r *reader) error {
			_, err := r.finish()
			backdated := later && r.header.Now >= following.UnixNano() // it was shipped without a quorum
			proven = proven || !backdated && (!confirmed || r.clocks().Confirmed)
			return err
		})
		proven = proven || err != nil
	}
	if !proven {
		return 0
	}
	return size
}

// isFuture reports whether t has not come yet by this machine's clock, although the requested time has.
func (l *locator) isFuture(t time.Time) bool {
	return time.Until(t) > time.Minute && time.Until(l.at.Time) <= ClockTolerance
}

// revisionsAround returns the lowest and the highest revision that the cluster can have had within d of a time.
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
