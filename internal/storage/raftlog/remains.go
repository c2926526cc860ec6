package raftlog

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Remains is what can be read of a log that may be damaged. Unlike a [Log], it may have gaps, and it includes
// compacted entries that are still in the files.
type Remains struct {
	Damage  error             // the first damage that was found, or nil
	Hard    *raftpb.HardState // the last intact hard state, or nil
	Last    uint64            // the last index that the log is known to have had
	Segment uint32            // the number of the newest segment, or 0

	StaleHard bool // a hard state after Hard may be lost
	OpenEnd   bool // entries after Last may be lost
	Torn      bool // the log ends in a record that a crash may have left incomplete

	summary summary
	log     Log    // holds the options and the open segments
	slots   []slot // sorted by index
	mark    Mark   // the last one that was read
}

// slot holds the location and condition of an entry that [ReadRemains] has found in a damaged log.
type slot struct {
	location
	index     uint64
	condition Condition

	maybeReplaced bool // by an entry in a later gap
}

// Condition says how much of an entry can be read from a damaged log.
type Condition int

// These values say how much of an entry can be read from a damaged log.
const (
	Lost     Condition = iota // nothing is known about the entry
	DataLost                  // it was a normal entry, in the term of the entry before it
	Intact
)

// ReadRemains reads as much as possible of the log in dir, skipping damaged regions. It changes no file. The caller
// must close the result. A missing directory is treated as a log that is entirely lost.
func ReadRemains(fs fsys.FS, dir string) (*Remains, error) {
	r := &Remains{log: Log{dir: dir, opt: Options{FS: fs, ReadOnly: true}.withDefaults()}}
	if err := r.read(); err != nil {
		r.Close()
		return nil, fmt.Errorf("read raft log: %w", err)
	}
	return r, nil
}

// Close closes the files.
func (r *Remains) Close() {
	for _, s := range r.log.segments {
		s.release()
	}
	r.log.segments = nil
}

// Doubt describes the entries that earlier calls of Open may have dropped from the end of the log; see [Log.Doubt].
func (r *Remains) Doubt() Doubt { return r.summary.doubt }

// search returns the position of the first entry in r.slots whose index is at least i, and whether its index is i.
func (r *Remains) search(i uint64) (int, bool) {
	return slices.BinarySearchFunc(r.slots, i, func(s slot, i uint64) int { return cmp.Compare(s.index, i) })
}

// DropMaybeReplaced discards uncommitted entries that may have been overwritten by entries in an unreadable part of the
// log. It must be called except in a single-member cluster, where entries are never overwritten.
func (r *Remains) DropMaybeReplaced() {
	r.slots = slices.DeleteFunc(r.slots, func(s slot) bool { return s.maybeReplaced })
}

// Reach returns the last index of the unbroken run of entries that follow the given index and are in condition c or
// better. If the run is empty, it returns the given index.
func (r *Remains) Reach(after uint64, c Condition) uint64 {
	at, _ := r.search(after + 1)
	for ; at < len(r.slots) && r.slots[at].index == after+1 && r.slots[at].condition >= c; at++ {
		after++
	}
	return after
}

// NextIntact returns the index of the first intact entry after the given index, or 0 if there is none.
func (r *Remains) NextIntact(after uint64) uint64 {
	at, _ := r.search(after + 1)
	for _, s := range r.slots[at:] {
		if s.condition == Intact {
			return s.index
		}
	}
	return 0
}

// Term returns the term of entry i, or 0 if it is unknown.
func (r *Remains) Term(i uint64) uint64 {
	if at, ok := r.search(i); ok && r.slots[at].condition != Lost {
		return r.slots[at].term
	}
	if i == r.mark.Index {
		return r.mark.Term
	}
	return 0
}

// Entries returns the entries from lo to hi-1, or only the first ones if they exceed about a megabyte. An entry
// that is not intact is returned as a normal entry without data.
func (r *Remains) Entries(lo, hi uint64) ([]*raftpb.Entry, error) {
	read := diskRead{first: lo, segments: r.log.segments}
	at, _ := r.search(lo)
	for size := 0; at < len(r.slots) && size < readChunk; at++ {
		s := r.slots[at]
		if s.index >= hi || s.index != lo+uint64(len(read.locs)) || s.condition != Intact {
			break
		}
		read.locs, size = append(read.locs, s.location), size+entryHead+int(s.size)
	}
	if len(read.locs) == 0 {
		return []*raftpb.Entry{entry{index: lo, term: r.Term(lo)}.message()}, nil
	}
	out := make([]*raftpb.Entry, len(read.locs))
	return out, read.readInto(out)
}

// Each passes the entries in [lo, hi) to visit in batches, in the same form as Entries. It stops at the first error.
func (r *Remains) Each(lo, hi uint64, visit func([]*raftpb.Entry) error) error {
	for lo < hi {
		entries, err := r.Entries(lo, hi)
		if err == nil {
			err = visit(entries)
		}
		if err != nil {
			return err
		}
		lo += uint64(len(entries))
	}
	return nil
}
