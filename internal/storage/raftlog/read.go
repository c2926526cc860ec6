package raftlog

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	readChunk = 1 << 20 // most bytes that are read at once, unless one entry is larger
	readGap   = 4 << 10 // most unneeded bytes between two entries that are read at once
)

// Term returns the term of entry i, FirstIndex-1 <= i <= LastIndex, without I/O.
// For lower indexes it returns raft.ErrCompacted, for higher ones
// raft.ErrUnavailable.
func (l *Log) Term(i uint64) (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	switch {
	case i < l.x.mark.Index:
		return 0, raft.ErrCompacted
	case i > l.x.last():
		return 0, raft.ErrUnavailable
	}
	return l.x.term(i), nil
}

// Entries returns the entries lo to hi-1. If their protobuf encoding exceeds
// maxSize bytes, it returns only the first ones that fit, but at least one. The
// entries must not be changed.
//
// Entries returns raft.ErrCompacted if lo is below FirstIndex,
// raft.ErrUnavailable if hi-1 is above LastIndex, and a *[CorruptError] if an
// entry is damaged. It remains usable after [ErrFailed].
func (l *Log) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	r, out, err := l.planRead(lo, hi, maxSize)
	if err != nil {
		return nil, err
	}
	defer r.release()
	if err := r.readInto(out); err != nil {
		// A segment that keeps no file open can't be read after a concurrent compaction has deleted it.
		if !slices.Contains(l.liveSegments(), r.segments[0]) {
			return l.Entries(lo, hi, maxSize)
		}
		return nil, fmt.Errorf("read raft entries [%d, %d): %w", lo, hi, err)
	}
	return out, nil
}

// diskRead reads consecutive entries from disk.
type diskRead struct {
	first    uint64 // index of the first entry
	locs     []location
	segments []*segment // those that locs refer to, and maybe others; oldest first
}

// planRead prepares a call of Entries. It returns the result with the cached entries
// filled in, and a diskRead for the older entries that are still missing. The caller
// must release the diskRead.
func (l *Log) planRead(lo, hi, maxSize uint64) (diskRead, []*raftpb.Entry, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	switch {
	case lo <= l.x.mark.Index:
		return diskRead{}, nil, raft.ErrCompacted
	case hi > l.x.last()+1:
		return diskRead{}, nil, raft.ErrUnavailable
	case lo >= hi:
		return diskRead{}, nil, nil
	}
	hi = l.fit(lo, hi, maxSize)
	out := make([]*raftpb.Entry, hi-lo)
	first := l.cache.first()
	cached := min(max(first, lo), hi) // the entries from here on are in memory
	if cached < hi {
		copy(out[cached-lo:], l.cache.entries[cached-first:hi-first])
	}
	if cached == lo {
		return diskRead{}, out, nil
	}
	if l.segments == nil {
		return diskRead{}, nil, ErrClosed
	}
	at := lo - l.x.mark.Index - 1
	// The read runs without the lock. So copy the locations, in case an append overwrites them, and pin the segments,
	// so that a compaction can't close them.
	r := diskRead{first: lo, locs: slices.Clone(l.x.locs[at : at+cached-lo])}
	for _, s := range l.segments {
		if s.number >= r.locs[0].segment && s.number <= r.locs[len(r.locs)-1].segment {
			s.acquire()
			r.segments = append(r.segments, s)
		}
	}
	return r, out, nil
}

// fit returns the largest hi for which the entries lo to hi-1 fit into maxSize,
// but at least lo+1.
func (l *Log) fit(lo, hi, maxSize uint64) uint64 {
	size := uint64(0)
	for i := lo; i < hi; i++ {
		p := l.x.at(i)
		size += entrySize(p.term, i, int(p.size))
		if size > maxSize && i > lo {
			return i
		}
	}
	return hi
}

func (r *diskRead) release() {
	for _, s := range r.segments {
		s.release()
	}
}

// readInto reads the entries into the first elements of out.
func (r *diskRead) readInto(out []*raftpb.Entry) error {
	for at := 0; at < len(r.locs); {
		n := r.chunk(at)
		if err := r.readChunk(at, n, out); err != nil {
			return err
		}
		at += n
	}
	return nil
}

// chunk returns how many entries, starting at locs[at], are close enough on disk to be
// fetched with one read.
func (r *diskRead) chunk(at int) int {
	first, n := r.locs[at], 1
	for ; at+n < len(r.locs); n++ {
		prev, next := r.locs[at+n-1], r.locs[at+n]
		if next.segment != first.segment || next.off < prev.end() || next.off-prev.end() > readGap || next.end()-first.off > readChunk {
			break
		}
	}
	return n
}

// readChunk reads n entries from locs[at] on with one read.
func (r *diskRead) readChunk(at, n int, out []*raftpb.Entry) error {
	first, last := r.locs[at], r.locs[at+n-1]
	k := slices.IndexFunc(r.segments, func(s *segment) bool { return s.number == first.segment })
	if k < 0 {
		panic(fmt.Sprintf("raftlog: entry %d is in segment %d, which is not open", r.first+uint64(at), first.segment))
	}
	s := r.segments[k]
	buf := make([]byte, last.end()-first.off)
	if n, err := s.readAt(buf, first.off); n < len(buf) {
		if errors.Is(err, io.EOF) {
			return s.corrupt(first.off+int64(n), "the file ends before entry %d does", r.first+uint64(at))
		}
		if fsys.IsLost(err) {
			return s.corrupt(first.off, "%v", err)
		}
		return fmt.Errorf("%s at byte %d: %w", s.path, first.off, err)
	}
	for i, p := range r.locs[at : at+n] {
		index := r.first + uint64(at+i)
		// Verify at each read. The file may have been damaged since Open, and a follower would store the wrong bytes
		// under a new, valid checksum.
		e, err := parseEntry(buf[p.off-first.off : p.end()-first.off])
		if err != nil {
			return s.corrupt(p.off, "entry %d: %s", index, err)
		}
		if e.index != index || e.term != p.term {
			return s.corrupt(p.off, "holds entry %d of term %d, want %d of term %d", e.index, e.term, index, p.term)
		}
		out[at+i] = e.message()
	}
	return nil
}
