package archive

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/kvshared/journal"
)

// These limit how many backup files are read before and after a restore time to look for wrong clocks.
const (
	nearbyFiles = 8
	nearbyBytes = 1 << 20
)

// shipment holds the timestamps found in one file of changes, or in one part of a merged file.
type shipment struct {
	header
	clocks             Clocks
	wrong              *wrongPeriod // nil: the names don't contradict its times
	minStamp, maxStamp int64        // 0 if no entry has a stamp
}

// timedEntry is a journal entry just before or just after the time to restore.
type timedEntry struct {
	Point
	stamp    int64
	shipment int // index in locator.shipments
}

// locator finds the last backed-up entry before a requested restore time, and the first entry after it. Only these two
// need reliable timestamps. If all members' clocks agree about them, every other entry is before or after that time by
// its order in the log.
type locator struct {
	*extraction
	shipments  []*shipment
	read       Point       // the last entry that was read
	last, next *timedEntry // nil if there is none

	stampPassed bool  // an entry with a stamp after the time was read
	byStamps    int64 // the revision before that entry, or 0
}

// locate converts the time that the user wants to restore into a position in the backed-up history of the store. It
// fails if the members' clocks disagreed then, and would give different positions.
func (x *extraction) locate(ctx context.Context) error {
	l := &locator{extraction: x}
	if err := l.readAll(ctx); err != nil {
		return err
	}
	if err := l.checkClocks(); err != nil {
		return err
	}
	end, full := x.plan.last(), x.plan.full
	at := Moment{Seq: end.To.Seq}
	switch {
	case l.last != nil:
		at.Seq = max(l.last.Position.Seq, full.To.Seq)
	case l.next != nil:
		at.Seq = l.next.Position.Seq - 1
	}
	if at.Seq > end.To.Seq { // the plan has ended early, at a file whose time is too late
		if x.plan = x.chains.plan(at); x.plan == nil {
			return x.chains.explain(at)
		}
	}
	x.plan.at, x.plan.located = at, true
	x.plan.changes = slices.DeleteFunc(x.plan.changes, func(j junction) bool { return j.at.Seq >= at.Seq })
	return nil
}

// readAll reads the timestamps in the backup files written shortly before and after the requested restore time. It
// skips a file that can't be read, unless the restore needs that file.
func (l *locator) readAll(ctx context.Context) error {
	files, needed := l.chains.around(l.plan), map[*File]bool{}
	for _, j := range l.plan.changes {
		needed[j.file] = true
	}
	ahead := startReadAhead(ctx, l.target, files)
	defer ahead.stop()
	for _, j := range files {
		before := *l
		err := readFile(ctx, ahead, j.file, func(r *reader) error { return l.readShipment(r, j.file, needed[j.file]) })
		switch {
		case err == nil:
		case needed[j.file], !errors.Is(err, ErrNoKey) && !ConcernsOneFile(ctx, l.target, l.chains.series.Name, err):
			return err
		default:
			*l = before
		}
	}
	return nil
}

// readShipment reads the timestamps in the backup file f, or in a part of it. planned says whether the restore needs f.
func (l *locator) readShipment(r *reader, f *File, planned bool) error {
	s := &shipment{header: r.header, wrong: l.chains.times.wrong[f.Name]}
	if s.wrong != nil && f.Merged && s.wrong.contains(r.file.Time) && !s.wrong.contains(f.Time) {
		s.wrong = nil // this part is from before the jump
	}
	if l.next != nil && len(l.shipments) > l.next.shipment+nearbyFiles && !f.Empty() {
		return errStop
	}
	l.shipments = append(l.shipments, s)
	entry := func(en *journal.Entry) error {
		if en.Stamp != 0 {
			if s.minStamp == 0 || en.Stamp < s.minStamp {
				s.minStamp = en.Stamp
			}
			s.maxStamp = max(s.maxStamp, en.Stamp)
		}
		// Files may overlap, and a file after the plan may follow a gap or belong to a copy of the cluster.
		full := l.plan.full.To
		follows := l.read.Position.Next(en.Stamp, en.Revision) == en.Position || full.Next(en.Stamp, en.Revision) == en.Position
		if en.Seq > l.read.Position.Seq && (planned || follows || en.Seq <= full.Seq) {
			l.add(s, en)
		}
		return nil
	}
	_, err := r.decode(l.opt.Keys, l.free, func(d *decoder) error {
		return d.changes(r.file, entry, func(etcdsnap.Change) error { return nil })
	})
	if err == nil {
		trailer, _ := r.src.Peek(trailerLen) // decode has found it in the buffer
		s.clocks = decodeClocks(trailer)
	}
	return err
}

// add examines the timestamp of the next journal entry, which belongs to the file s.
func (l *locator) add(s *shipment, en *journal.Entry) {
	e := timedEntry{s.pointAfter(en), en.Stamp, len(l.shipments) - 1}
	stamp := time.Unix(0, en.Stamp)
	if s.hasRightStamp(en.Stamp) {
		e.Time = stamp
	} else if s.wrong != nil {
		e.Time = s.wrong.from.Time.Add(1)
	}
	if !l.stampPassed && stamp.After(l.at.Time) {
		l.stampPassed, l.byStamps = true, l.read.Revision
	}
	switch l.read = e.Point; {
	case l.next != nil:
	case e.Time.After(l.at.Time) && en.Seq > l.plan.full.To.Seq:
		l.next = &e
	default:
		l.last = &e
	}
}

// around returns the files of changes (incremental backups) written shortly before and after the time that the plan p
// restores, oldest first. The first empty file after that time is placed at the end.
func (c *chains) around(p *plan) (files []junction) {
	first := len(p.changes)
	for first > 0 && c.times.latest(p.changes[first-1].file).After(p.at.Time) {
		first--
	}
	// nearby returns the first files of a sequence, which ends when next returns nil.
	nearby := func(next func() *File) (found []junction) {
		for size := int64(0); len(found) < nearbyFiles && size < nearbyBytes; {
			f := next()
			if f == nil {
				break
			}
			found, size = append(found, junction{file: f}), size+f.Size
		}
		return found
	}
	find := func(in func(func(*File) bool), match func(*File) bool) *File {
		for f := range in {
			if match(f) && !c.unusable[f.Name] {
				return f
			}
		}
		return nil
	}
	// containing returns a file that has the entry with this number, or nil.
	containing := func(seq uint64) *File {
		return find(slices.Values(c.changes), func(f *File) bool { return f.From.Seq < seq && seq <= f.To.Seq })
	}

	i, start := first, p.full.To.Seq
	if len(p.changes) > 0 {
		start = p.changes[0].file.From.Seq
	}
	files = nearby(func() (f *File) {
		if i--; i >= 0 {
			return p.changes[i].file
		}
		if f = containing(start); f != nil {
			start = f.From.Seq
		}
		return f
	})
	slices.Reverse(files)
	end := p.last().To.Seq
	files = slices.Concat(files, p.changes[first:], nearby(func() (f *File) {
		if f = containing(end + 1); f != nil {
			end = f.To.Seq
		}
		return f
	}))
	isNext := func(f *File) bool { return f.Empty() && f.To == p.last().To && f.Time.After(p.at.Time) }
	if f := find(c.series.All, isNext); f != nil {
		files = append(files, junction{file: f})
	}
	return files
}
