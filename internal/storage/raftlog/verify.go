package raftlog

import (
	"bytes"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Verify reads all records from the files, and returns a *[CorruptError] if one is damaged or
// missing. After reading n bytes it calls pace(n), which may sleep, or end Verify with an error.
// Any goroutine may call Verify.
func (l *Log) Verify(pace func(n int) error) error {
	for _, seg := range l.liveSegments() {
		// Ignore the error if a compaction has deleted the segment in the meantime.
		if err := l.verifySegment(seg, pace); err != nil && slices.Contains(l.liveSegments(), seg) {
			return err
		}
	}
	return nil
}

func (l *Log) liveSegments() []*segment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return slices.Clone(l.segments)
}

// verifySegment checks the records of a segment. It reopens the file by name, as the next Open of the log would.
func (l *Log) verifySegment(live *segment, pace func(n int) error) error {
	// Load the end offset first and stop there, so that a concurrent append doesn't look like corruption.
	end := live.end.Load()
	seg, err := l.openSegment(live.number)
	if fsys.IsLost(err) {
		return live.corrupt(0, "%v", err)
	}
	if err != nil {
		return err
	}
	defer seg.release()
	if _, err := readFirstRecord(seg); err != nil {
		return err
	}
	s := scanner{seg: seg, limit: min(end, seg.size.Load()), off: fileHeader}
	for s.off < end {
		_, payload, ok, err := s.next()
		if err != nil {
			return err
		}
		if !ok {
			return seg.corrupt(s.off, "the record is damaged or missing")
		}
		if err := pace(recordHead + len(payload)); err != nil {
			return err
		}
	}
	return nil
}

// Rotate starts a new segment, which begins with the hard state. This lets a later Compact delete all existing
// segments, once it has removed their entries. Only the goroutine that appends may call Rotate.
func (l *Log) Rotate() error {
	if err := l.failure(); err != nil {
		return err
	}
	return l.rotate()
}

// Torn reports whether Open found the end of the log incomplete, for example with stray bytes after the last valid
// record. The cause may be a crash during a write, or damage to the last records.
func (l *Log) Torn() bool { return l.torn }

// torn reports whether the segment ends in a torn write. Segments are zero-filled in advance, so the last valid record
// should be followed by zeros.
func (s *scanner) torn() bool {
	if s.limit-s.off < recordHead {
		return true
	}
	rest, err := s.bytes(s.off, int(min(s.limit-s.off, maxZeros)))
	return err != nil || !bytes.Equal(rest, zeros[:len(rest)])
}

// NewestSegment returns the number of the newest segment in dir, or 0 if there is none. The
// number never decreases, unless a file is lost.
func NewestSegment(fs fsys.FS, dir string) (uint32, error) {
	numbers, _, err := listSegments(fs, dir)
	return slices.Max(append(numbers, 0)), err
}
