package raftlog

import (
	"fmt"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const scanWindow = 1 << 20 // bytes read at once during recovery

// scanner reads the records of one segment in order.
type scanner struct {
	seg    *segment
	limit  int64  // end of the records, or of the file
	off    int64  // of the next record
	seq    uint64 // of the next record; 0: not known
	synced int64  // highest synced offset that a record has stated
	closed bool   // the last record is the empty one that Close writes

	window       []byte // the part of the file that was read last
	windowOffset int64
}

// bytes returns n bytes of the segment, starting at the given offset. It requires off+n
// <= s.limit. The bytes are valid until the next call.
func (s *scanner) bytes(off int64, n int) ([]byte, error) {
	if off < s.windowOffset || off+int64(n) > s.windowOffset+int64(len(s.window)) {
		size := int(min(max(int64(n), scanWindow), s.limit-off))
		if cap(s.window) < size {
			s.window = make([]byte, size)
		}
		s.window, s.windowOffset = s.window[:size], off
		if got, err := s.seg.readAt(s.window, off); got < size {
			s.window = nil
			if fsys.IsLost(err) {
				return nil, s.seg.corrupt(off, "%v", err)
			}
			return nil, fmt.Errorf("read raft log segment %s at byte %d: %w", s.seg.path, off, err)
		}
	}
	return s.window[off-s.windowOffset:][:n], nil
}

// next returns the header and the payload of the next record. It returns false at
// the end of the segment, and if there is no complete record at this place. The
// payload is valid until the next call.
func (s *scanner) next() (header, []byte, bool, error) {
	left := s.limit - s.off - recordHead
	if left < 0 {
		return header{}, nil, false, nil
	}
	b, err := s.bytes(s.off, recordHead)
	if err != nil {
		return header{}, nil, false, err
	}
	h, ok := parseHeader(b, s.seg.number, s.off)
	if !ok || s.seq != 0 && h.seq != s.seq || int64(h.length) > left {
		return header{}, nil, false, nil
	}
	payload, err := s.bytes(s.off+recordHead, int(h.length))
	if err != nil || checksum(payload) != h.sum {
		return header{}, nil, false, err
	}
	s.off += recordHead + int64(h.length)
	s.seq, s.closed = h.seq+1, h.length == 0
	s.synced = max(s.synced, h.synced)
	return h, payload, true, nil
}

// findSyncMark tells corruption from a torn write when the record at s.off is incomplete.
// It returns the offset of a later record header that says the bytes at s.off were
// synced, or 0 if there is no such header.
func (s *scanner) findSyncMark() (int64, error) {
	for off := s.off + 8; off+recordHead <= s.limit; off += 8 {
		b, err := s.bytes(off, recordHead)
		if err != nil {
			return 0, err
		}
		if h, ok := parseHeader(b, s.seg.number, off); ok && h.synced > s.off {
			return off, nil
		}
	}
	return 0, nil
}
