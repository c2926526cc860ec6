package raftlog

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// location is the place of one entry on disk.
type location struct {
	term    uint64
	off     int64 // of the entry in its segment
	segment uint32
	size    uint32 // of the entry's data, in bytes
}

func locate(e *raftpb.Entry, segment uint32, off int64) location {
	return location{term: e.GetTerm(), off: off, segment: segment, size: uint32(len(e.GetData()))}
}

func (p location) end() int64 { return p.off + entryHead + int64(p.size) }

// index is the in-memory table of where each log entry is stored. Segment numbers never decrease from one entry to the
// next.
type index struct {
	mark Mark
	locs []location // locs[i] is that of entry mark.Index+1+i
	hard *raftpb.HardState

	// missing marks a gap found during recovery: the segments holding the entries in (missing.Index, mark.Index] no
	// longer exist. The gap is harmless if a later record shows that those entries were compacted; otherwise the log is
	// damaged. mark.Term is unknown while missing is non-nil.
	missing *Mark
}

func (x *index) last() uint64 { return x.mark.Index + uint64(len(x.locs)) }

// at returns where entry i is on disk. The entry must be in the log.
func (x *index) at(i uint64) *location { return &x.locs[i-x.mark.Index-1] }

// term returns the term of entry i, which must be in the log or directly precede its
// first entry.
func (x *index) term(i uint64) uint64 {
	if i == x.mark.Index {
		return x.mark.Term
	}
	return x.at(i).term
}

// start returns the index just before the log's first entry. During recovery, entries in
// deleted segments count as part of the log; see index.missing.
func (x *index) start() uint64 {
	if x.missing != nil {
		return x.missing.Index
	}
	return x.mark.Index
}

// put stores the location of entry i, and removes the entries after it.
func (x *index) put(i uint64, p location) error {
	if i <= x.start() || i > x.last()+1 {
		return fmt.Errorf("entry %d is out of range for a log with the indexes (%d, %d]", i, x.start(), x.last())
	}
	// As in Raft, a new entry i replaces any existing entries from i on. The files are append-only and still hold the
	// replaced entries, so they are dropped only from the index.
	x.truncate(i - 1)
	x.locs = append(x.locs, p)
	return nil
}

// truncate removes the entries with index > last. It requires x.start() <= last <=
// x.last().
func (x *index) truncate(last uint64) {
	if last >= x.mark.Index {
		x.locs = x.locs[:last-x.mark.Index]
		return
	}
	x.mark, x.locs = Mark{Index: last}, x.locs[:0]
	if x.missing.Index == last { // nothing is missing any more
		x.mark, x.missing = *x.missing, nil
	}
}

// reset empties the log, which then begins after m.
func (x *index) reset(m Mark) { x.mark, x.locs, x.missing = m, x.locs[:0], nil }

// compact removes the entries with index <= m.Index.
func (x *index) compact(m Mark) error {
	if m.Index < x.start() || m.Index > x.last() {
		return fmt.Errorf("a compaction to index %d is out of range for a log with the indexes (%d, %d]", m.Index, x.start(), x.last())
	}
	if m.Index < x.mark.Index {
		x.missing = &m
		return nil
	}
	x.locs = x.locs[m.Index-x.mark.Index:]
	x.mark, x.missing = m, nil
	return nil
}

// begin updates the index from a segment header. The header records the log's range of entries at the time the segment
// was created.
func (x *index) begin(b begin) error {
	if b.last < b.mark.Index {
		return fmt.Errorf("the segment's header has the invalid index range (%d, %d]", b.mark.Index, b.last)
	}
	if b.mark.Index < x.start() || b.mark.Index > x.last() {
		x.reset(b.mark)
	} else if err := x.compact(b.mark); err != nil {
		return err
	}
	if b.last < x.last() {
		x.truncate(b.last)
	}
	// The segment says that earlier entries exist, but none of the segments read so far holds them. That is damage,
	// unless a later log record shows that these entries were compacted.
	if b.last > x.last() {
		x.mark, x.locs, x.missing = Mark{Index: b.last}, x.locs[:0], &b.mark
	}
	return nil
}

// firstNeeded returns the number of the oldest segment that holds an entry. If the log is empty, it returns the current
// segment number.
func (x *index) firstNeeded(current uint32) uint32 {
	if len(x.locs) == 0 {
		return current
	}
	return x.locs[0].segment
}
