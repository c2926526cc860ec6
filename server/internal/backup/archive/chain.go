package archive

import (
	"cmp"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
)

// Point identifies a state of a cluster that backups can restore.
type Point struct {
	Position journal.Position `json:"-"`
	Revision int64            `json:"revision"`
	Time     time.Time        `json:"time"`
}

// Window is a period in which backups can restore every moment. It begins with a full backup.
type Window struct {
	First Point `json:"first"`
	Last  Point `json:"last"`
	// OnlyFull is set if the incremental backups between this window and the next have expired or were switched off. If
	// it is false, they should exist but are missing; see [Gap].
	OnlyFull bool `json:"only_full,omitempty"`
}

// Windows returns the periods that the backup files cover, oldest first. No moment between two windows can be restored.
func (s *Series) Windows() []Window { return newChains(s).windows() }

// Gap is a period between two restore points for which changes are unexpectedly missing from the backup target.
type Gap struct{ After, Before Point }

// Gaps returns the periods between the given windows. They can't be restored, because changes are missing.
func Gaps(windows []Window) (gaps []Gap) {
	for i := 1; i < len(windows); i++ {
		if !windows[i-1].OnlyFull {
			gaps = append(gaps, Gap{windows[i-1].Last, windows[i].First})
		}
	}
	return gaps
}

// chains finds the chains in a backup series. A chain is a full backup followed by consecutive incremental backups.
// Chains are inferred from the file names, and corrected as files are read.
type chains struct {
	series  *Series
	changes []*File // the files that have entries, sorted by To.Seq
	// until maps a position in the store's history to the latest time at which the store was still in that state. An
	// idle cluster records such times in the names of empty backup files. Those files are never opened, because the
	// cluster may delete them while a restore runs.
	until map[journal.Position]time.Time

	unusable map[string]bool // names of damaged and missing files
	// contains caches whether a backup file holds a given position in the store's history. The file's name shows only a
	// range of sequence numbers, and a clone of the cluster may have written different entries in that range.
	contains map[junction]bool
}

// junction is the position at which a restore starts applying an incremental backup file. Files can overlap, so it may
// be in the middle of the file.
type junction struct {
	file *File
	at   journal.Position
}

func newChains(s *Series) *chains {
	c := &chains{
		series:   s,
		until:    make(map[journal.Position]time.Time, len(s.Changes)),
		unusable: map[string]bool{},
		contains: map[junction]bool{},
	}
	for f := range s.All {
		if f.Time.After(c.until[f.To]) {
			c.until[f.To] = f.Time
		}
		if f.From != f.To {
			c.changes = append(c.changes, f)
		}
	}
	slices.SortStableFunc(c.changes, func(a, b *File) int { return cmp.Compare(a.To.Seq, b.To.Seq) })
	return c
}

// link is a node in a list of backup files, from the newest file of changes back to its full backup.
type link struct {
	file     *File
	previous *link // nil: file is the full backup
	full     int   // index of the full backup in the series
}

// end returns the restore point at the end of a backup chain. Its Time is the last time the cluster was in that state.
func (c *chains) end(l *link) Point {
	return Point{Position: l.file.To, Revision: l.file.Revision, Time: c.until[l.file.To]}
}

// search holds the criteria by which [chains.follow] builds chains of backup files.
type search struct {
	begins func(full *File) bool // whether a chain may begin with this backup
	stops  func(Point) bool      // whether a chain that has reached this point is long enough
	oldest bool                  // prefer chains from older full backups to those from newer ones
}

// prefers reports whether backup chain a starts from a newer full backup than chain b, or from an older one if s.oldest
// is set. Any chain is preferred to a nil b.
func (s search) prefers(a, b *link) bool {
	return b == nil || a.full != b.full && (a.full < b.full) == s.oldest
}

// follow builds backup chains, each a full backup followed by consecutive incremental backups. It returns the best
// chain for each end position, sorted by sequence number. Files are visited in order of end position, so every chain
// that a file could extend has already been built.
func (c *chains) follow(s search) []*link {
	var links, open []*link // all chains, and those that may be extended
	byEnd := map[journal.Position]*link{}
	add := func(l *link) {
		switch known := byEnd[l.file.To]; {
		case known == nil:
			byEnd[l.file.To], links = l, append(links, l)
			if !s.stops(c.end(l)) {
				open = append(open, l)
			}
		case s.prefers(l, known):
			*known = *l // safe, because no chain extends known yet
		}
	}
	fulls, next := c.series.Fulls, 0
	addFulls := func(through uint64) {
		for ; next < len(fulls) && fulls[next].To.Seq <= through; next++ {
			if f := &fulls[next]; !c.unusable[f.Name] && s.begins(f) {
				add(&link{file: f, full: next})
			}
		}
	}
	for _, f := range c.changes {
		addFulls(f.To.Seq - 1)
		if c.unusable[f.Name] {
			continue
		}
		previous := byEnd[f.From]
		if previous != nil && s.stops(c.end(previous)) {
			previous = nil
		}
		if inside := c.endingInside(f, open, s); inside != nil && s.prefers(inside, previous) {
			previous = inside
		}
		if previous != nil {
			add(&link{file: f, previous: previous, full: previous.full})
		}
	}
	addFulls(math.MaxUint64)
	return links
}

// endingInside searches links for a chain of backup files that ends partway through f, so that f can extend it. It
// returns the chain minus any trailing files that f makes redundant, or nil. If several qualify, it picks the one that
// ends last, or first if s.oldest is set.
func (c *chains) endingInside(f *File, links []*link, s search) *link {
	inside := func(l *link) bool {
		at := l.file.To
		contained, known := c.contains[junction{f, at}]
		return f.From.Seq < at.Seq && at.Seq < f.To.Seq && (contained || !known)
	}
	first := sort.Search(len(links), func(i int) bool { return links[i].file.To.Seq > f.From.Seq })
	candidates := slices.Backward(links[first:])
	if s.oldest {
		candidates = slices.All(links[first:])
	}
	for _, l := range candidates {
		if inside(l) {
			for l.previous != nil && inside(l.previous) {
				l = l.previous
			}
			return l
		}
	}
	return nil
}

func (c *chains) windows() []Window {
	fulls := c.series.Fulls
	last := make([]*link, len(fulls))
	all := search{begins: func(*File) bool { return true }, stops: func(Point) bool { return false }, oldest: true}
	for _, l := range c.follow(all) {
		last[l.full] = l
	}
	var windows []Window
	for i, l := range last {
		if l == nil {
			continue
		}
		w := Window{First: fulls[i].Point(), Last: c.end(l)}
		if w.Last.Time.Before(w.First.Time) {
			w.Last.Time = w.First.Time
		}
		// Start a new restorable period, unless this full backup lies inside the previous one.
		if n := len(windows); n == 0 || w.First.Position.Seq >= windows[n-1].Last.Position.Seq {
			windows = append(windows, w)
		} else if w.Last.Position.Seq > windows[n-1].Last.Position.Seq {
			windows[n-1].Last = w.Last
		}
	}
	// To tell expired changes from lost ones, find the oldest sequence number that should still have an incremental
	// backup. Files expire oldest first, so a gap before that number is expected. For an intact file use its last
	// entry, because the file may reach back before the oldest full backup that needs it. For a damaged or missing file
	// use its first entry, so that its changes count as lost.
	oldest := uint64(math.MaxUint64)
	for _, f := range c.series.Changes {
		if c.unusable[f.Name] {
			oldest = min(oldest, f.From.Seq)
		}
		oldest = min(oldest, f.To.Seq)
	}
	for _, f := range slices.Concat(c.series.omitted, c.series.Missing) {
		if !f.Full {
			oldest = min(oldest, f.From.Seq)
		}
	}
	// A gap between two restorable periods means that backups either expired or were lost. Mark it as expired if it
	// precedes the oldest incremental backup, or if the catalog flags an adjacent full backup as OnlyFull. The second
	// test is needed because a lock or a named restore point can keep an old file after newer ones have expired.
	for i := 1; i < len(windows); i++ {
		seq := windows[i].First.Position.Seq
		next := sort.Search(len(fulls), func(i int) bool { return fulls[i].To.Seq >= seq })
		windows[i-1].OnlyFull = seq <= oldest || fulls[next].OnlyFull || next > 0 && fulls[next-1].OnlyFull
	}
	return windows
}
