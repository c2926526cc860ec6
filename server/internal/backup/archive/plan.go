package archive

import (
	"cmp"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
)

// Moment selects a restore point. At most one field may be set. The zero value selects the newest restore point.
type Moment struct {
	Time     time.Time // the state that has all changes up to this time
	Revision int64     // the last state with this revision
	Seq      uint64    // the state at this position of the journal
}

// compare returns -1 if m is before p, and +1 if it is after p. The zero Moment is after all points.
func (m Moment) compare(p Point) int {
	switch {
	case !m.Time.IsZero():
		return m.Time.Compare(p.Time)
	case m.Revision != 0:
		return cmp.Compare(m.Revision, p.Revision)
	case m.Seq != 0:
		return cmp.Compare(m.Seq, p.Position.Seq)
	}
	return +1
}

// plan lists the backup files that a restore must read. The last file may extend beyond the restore point.
type plan struct {
	at      Moment
	full    *File
	changes []junction
	located bool // at is the position that was found for a time
}

// last returns the last backup file that the restore reads.
func (p *plan) last() *File {
	if len(p.changes) == 0 {
		return p.full
	}
	return p.changes[len(p.changes)-1].file
}

// bytes returns the total size of the backup files that the restore reads.
func (p *plan) bytes() int64 {
	size := p.full.Size
	for _, j := range p.changes {
		size += j.file.Size
	}
	return size
}

// plan returns the backup files that restore the given time or revision, or nil if it can't be restored.
func (c *chains) plan(at Moment) *plan {
	s, reached := c.searchFor(at)
	horizon := c.horizons()
	var best *link
	for _, l := range c.follow(s) {
		// Several chains of incremental backups may lead from one full backup to the restore point. Prefer the chain
		// that extends furthest past that point. The others are dead ends, left by a killed member or by a clone of the
		// cluster.
		if reached(c.end(l)) && (s.prefers(l, best) || l.full == best.full && horizon(l) >= horizon(best)) {
			best = l
		}
	}
	if best == nil {
		return nil
	}
	p := &plan{at: at, full: &c.series.Fulls[best.full]}
	for l := best; l.previous != nil; l = l.previous {
		p.changes = append(p.changes, junction{l.file, l.previous.file.To})
	}
	slices.Reverse(p.changes)
	return p
}

// planFullAtSecond returns a plan to restore the full backup taken during the second that starts at at.Time, or nil if
// there is none. This lets users select a backup by its listed time, which is truncated to seconds.
func (c *chains) planFullAtSecond(at Moment) *plan {
	for i := range c.series.Fulls {
		f := &c.series.Fulls[i]
		if !c.unusable[f.Name] && f.Time.Truncate(time.Second).Equal(at.Time) {
			return &plan{at: Moment{Seq: f.To.Seq}, full: f}
		}
	}
	return nil
}

// lastFileBefore finds the backup chain that comes closest to the given restore point, and returns its last incremental
// backup, or nil if there is none.
func (c *chains) lastFileBefore(at Moment) *File {
	s, _ := c.searchFor(at)
	if links := c.follow(s); len(links) > 0 && !links[len(links)-1].file.Full {
		return links[len(links)-1].file
	}
	return nil
}

// searchFor returns the criteria that [chains.follow] uses to find the backup files for a given time or revision. It
// also returns a function that reports whether a chain's end point is late enough.
func (c *chains) searchFor(at Moment) (s search, reached func(Point) bool) {
	s.begins = func(full *File) bool { return at.compare(full.Point()) >= 0 }
	reached = func(p Point) bool { return at.compare(p) <= 0 }
	switch {
	case !at.Time.IsZero():
		// A backup file may have a wrong time, so don't choose files by time alone. Estimate seq, the sequence number
		// of the last change before the requested time. The restore must then begin with a full backup at or before
		// seq, and end with a file at or after seq.
		seq := max(lastSeqBefore(c.series.Fulls, at.Time), lastSeqBefore(c.series.Changes, at.Time))
		s.begins = func(full *File) bool { return !full.Time.After(at.Time) && full.To.Seq <= seq }
		reached = func(p Point) bool { return !p.Time.Before(at.Time) && p.Position.Seq >= seq }
	case at.Revision != 0:
		// Keep following backup files until one goes beyond the requested revision. Changes to leases and users don't
		// raise the revision, so more of them may come after the first file that reaches it.
		s.stops = func(p Point) bool { return p.Revision > at.Revision }
		return s, reached
	case at.Seq == 0:
		newest := c.newest().Position
		reached = func(p Point) bool { return p.Position == newest }
	}
	s.stops = reached
	return s, reached
}

// lastSeqBefore returns the final journal sequence number in the newest backup file dated t or earlier, or 0.
func lastSeqBefore(files []File, t time.Time) (seq uint64) {
	var latest time.Time
	for i := range files {
		if f := &files[i]; !f.Time.After(t) && !f.Time.Before(latest) {
			seq, latest = f.To.Seq, f.Time
		}
	}
	return seq
}

// newest returns the newest restore point that any backup file names, even one that is damaged or follows a gap.
func (c *chains) newest() (p Point) {
	for f := range c.series.All {
		if cmp.Or(cmp.Compare(f.To.Seq, p.Position.Seq), f.Time.Compare(p.Time)) > 0 {
			p = f.Point()
		}
	}
	return p
}

// horizons returns a function that computes a backup chain's horizon: the highest Seq that the chain can reach by
// appending consecutive files.
func (c *chains) horizons() func(*link) uint64 {
	horizon := make(map[journal.Position]uint64, len(c.changes))
	for _, f := range slices.Backward(c.changes) {
		if !c.unusable[f.Name] {
			horizon[f.From] = max(horizon[f.From], horizon[f.To], f.To.Seq)
		}
	}
	return func(l *link) uint64 { return max(horizon[l.file.To], l.file.To.Seq) }
}
