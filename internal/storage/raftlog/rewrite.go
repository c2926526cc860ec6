package raftlog

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Rewrite durably replaces the log with one that holds the entries in (mark.Index, last], which must be intact. The new
// log is one segment with the given number, which must be above r.Segment. The segment is renamed into place when it is
// complete, so a crash leaves either the old log or the new one. The next Open deletes the older segments; see
// [SegmentsBefore].
func (r *Remains) Rewrite(number uint32, mark Mark, last uint64, hard *raftpb.HardState) error {
	if r.Reach(mark.Index, Intact) < last || number <= r.Segment {
		return fmt.Errorf("rewrite raft log: entries %d to %d can't be copied to segment %d", mark.Index+1, last, number)
	}
	fs, path := r.log.opt.FS, filepath.Join(r.log.dir, segmentName(number))
	f, err := fs.Create(path + tmpSuffix)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	// The summary file holds the sequence number of the last synced log record. Give the new records higher numbers, or
	// the next Open would conclude that synced records are missing.
	h := header{segment: number, seq: r.summary.seq + 1, offset: fileHeader}
	write := func(b []byte) error {
		_, err := f.Write(b)
		return err
	}
	writeRecord := func(record []byte) error {
		// Mark all earlier bytes as synced. This is safe, because the file is synced before it is renamed into place.
		h.synced = h.offset
		record = sealRecord(record, 0, h)
		h.seq, h.offset = h.seq+1, h.offset+int64(len(record))
		return write(record)
	}
	first := appendHardState(appendBegin(beginRecord(nil), begin{mark: mark, last: mark.Index}), hard)
	if err = errors.Join(write(appendFileHeader(nil)), writeRecord(first)); err == nil {
		err = r.Each(mark.Index+1, last+1, func(entries []*raftpb.Entry) error {
			record := beginRecord(nil)
			for _, e := range entries {
				record = appendEntry(record, e)
			}
			return writeRecord(record)
		})
	}
	if err == nil { // the segment ends as after Close
		err = errors.Join(writeRecord(beginRecord(nil)), write(zeros[:recordHead]), f.Sync())
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = fs.Rename(path+tmpSuffix, path)
	}
	if err == nil {
		err = fsys.MustSyncDir(fs, r.log.dir)
	}
	if err != nil {
		_ = fs.Remove(path + tmpSuffix)
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	return nil
}

// SegmentsBefore returns the names of the segments in dir that precede the given segment, or nil if it doesn't exist.
func SegmentsBefore(fs fsys.FS, dir string, number uint32) (before []string, err error) {
	numbers, _, err := listSegments(fs, dir)
	if at := slices.Index(numbers, number); at >= 0 {
		for _, n := range numbers[:at] {
			before = append(before, segmentName(n))
		}
	}
	return before, err
}
