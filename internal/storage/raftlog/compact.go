package raftlog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Compact removes the entries with index <= through. The term of the last removed entry
// remains readable. Compact does nothing if the entries were removed before, and returns
// an error if through is above LastIndex.
//
// Disk space is freed by whole segments. If Compact can't free a segment, it
// writes nothing: then the entries may be back after the next Open.
//
// An error other than [ErrFailed] means that a file could not be removed. The
// log remains usable, and the next Open tries again.
func (l *Log) Compact(through uint64) error {
	if err := l.failure(); err != nil {
		return err
	}
	if through <= l.x.mark.Index {
		return nil
	}
	if through > l.x.last() {
		return fmt.Errorf("compact raft log through %d: its last index is %d", through, l.x.last())
	}
	m := Mark{Index: through, Term: l.x.term(through)}
	needed := l.w.seg.number
	if through < l.x.last() {
		needed = l.x.at(through + 1).segment
	}
	// Sync the compaction record before deleting a segment, or the next Open would report the segment's entries as
	// lost.
	if l.segments[0].number < needed {
		l.buf = appendMark(beginRecord(l.buf[:0]), itemCompact, m)
		if err := l.writeRecord(); err != nil {
			return err
		}
		if err := l.sync(); err != nil {
			return err
		}
	}
	l.mu.Lock()
	err := l.x.compact(m)
	l.cache.drop(through)
	l.mu.Unlock()
	if err != nil {
		panic("raftlog: checked compaction does not fit: " + err.Error())
	}
	return l.removeBefore(needed)
}

// removeBefore deletes the segments with number < needed. The compaction or reset that makes them obsolete must already
// be synced, so that recovery ignores a deleted file that reappears intact after a crash.
func (l *Log) removeBefore(needed uint32) error {
	l.mu.Lock()
	n := 0
	for l.segments[n].number < needed {
		n++
	}
	unneeded := l.segments[:n]
	l.segments = l.segments[n:]
	l.mu.Unlock()
	var errs []error
	for _, s := range unneeded {
		if err := l.removeFile(segmentName(s.number)); err != nil {
			errs = append(errs, fmt.Errorf("remove raft log segment: %w", err))
		}
	}
	return errors.Join(append(errs, l.releaseRemoved(unneeded))...)
}

// releaseRemoved releases segments whose files have been removed. A failed sync puts the log in the failed state.
func (l *Log) releaseRemoved(segments []*segment) (err error) {
	if !l.opt.CloseInBackground || len(segments) == 0 {
		for _, s := range segments {
			s.release()
		}
		return nil
	}
	// Make the removal durable before truncating. If a truncated segment reappeared after a crash, Open would report
	// it as damaged. fsys.SyncDir is not used, because a failure to open the directory must not fail the log.
	durable := false
	if dir, openErr := l.opt.FS.OpenDir(l.dir); openErr == nil {
		if err = cmp.Or(dir.Sync(), dir.Close()); err != nil {
			err = l.fail(err)
		}
		durable = err == nil
	}
	l.closing.Go(func() {
		for _, s := range segments {
			if durable && s.file != nil && s.refs.Load() == 1 { // no read is in progress, and no new one can find s
				fsys.ShrinkRemoved(s.file, l.mustFreeAtOnce)
			}
			s.release()
		}
	})
	return err
}

// mustFreeAtOnce reports whether freeing removed segments gradually would delay Close, or withhold disk space that may
// be needed. The threshold is above the free space at which a server raises the NOSPACE alarm.
func (l *Log) mustFreeAtOnce() bool {
	disk, err := l.opt.FS.Usage(l.dir)
	return l.failure() != nil || err != nil || disk.Free < 2<<30+disk.Total/32
}
