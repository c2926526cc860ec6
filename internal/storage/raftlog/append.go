package raftlog

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Append stores the batches in order with one write, and syncs once if any of them has Sync set. Readers see either
// all of the batches or none. A new term or vote also syncs the summary file.
//
// Append returns [ErrTooLarge], or another error, without changing the log if the batches
// are too large or invalid: for example, if there is a gap before the first entry. A
// failed write or sync is [ErrFailed], for this call and for all later ones. If the disk
// is full and there is an [Options.Room], Append waits instead.
func (l *Log) Append(bs []Batch) error {
	if err := l.failure(); err != nil {
		return err
	}
	// Validate the batches first. An invalid log record would be durable, and would make every later Open fail.
	size, sync, err := l.check(bs)
	if err != nil {
		return err
	}
	if l.opt.ReadOnly {
		l.appendInMemory(bs)
		return nil
	}
	if size > 0 {
		if l.w.off >= l.opt.SegmentBytes {
			if err := l.rotate(); err != nil {
				return err
			}
		}
		l.encode(bs)
		if err := l.writeRecord(); err != nil {
			return err
		}
	}
	if sync {
		if err := l.sync(); err != nil {
			return err
		}
	}
	if size > 0 {
		l.publish(bs)
		reset := slices.ContainsFunc(bs, func(b Batch) bool { return b.Reset != nil })
		// Delete the old segments only after the Batch.Reset is synced. Until then, crash recovery still needs them.
		if reset && l.w.synced == l.w.off {
			// The next Open removes any files that are left.
			if err := l.removeBefore(l.x.firstNeeded(l.w.seg.number)); errors.Is(err, ErrFailed) {
				return err
			}
		}
	}
	// The summary file holds a second copy of the term and vote. Update it after syncing the log, so that it never
	// describes a log record that a crash could lose. Update it before returning, so that a vote is stored twice before
	// it is sent.
	if sync {
		return l.updateSummary(false)
	}
	return nil
}

// appendInMemory makes the batches visible to the readers of a read-only log.
func (l *Log) appendInMemory(bs []Batch) {
	l.pending = l.pending[:0]
	for _, b := range bs {
		for _, e := range b.Entries {
			l.pending = append(l.pending, locate(e, math.MaxUint32, 0))
		}
	}
	l.publish(bs)
}

// check validates the batches, and returns their encoded size and whether they need a sync. It fails if they are too
// large or not contiguous with the log.
func (l *Log) check(bs []Batch) (size int64, sync bool, err error) {
	first, last := l.x.mark.Index+1, l.x.last()
	for i := range bs {
		b := &bs[i]
		sync = sync || b.Sync
		if b.Reset != nil {
			size += markSize
			first, last = b.Reset.Index+1, b.Reset.Index
		}
		for k, e := range b.Entries {
			index := e.GetIndex()
			if k > 0 && index != last+1 || index < first || index > last+1 {
				return 0, false, fmt.Errorf("append entry %d to the raft log, which has entries %d to %d: the index is out of range",
					index, first, last)
			}
			last = index
			size += entryHead + int64(len(e.GetData()))
		}
		if b.HardState != nil {
			size += hardSize
		}
	}
	if size > MaxAppendBytes-recordHead-8 {
		return 0, false, fmt.Errorf("append %d bytes to the raft log: %w (at most %d)", size, ErrTooLarge, MaxAppendBytes)
	}
	return size, sync, nil
}

// encode encodes the batches as one log record in l.buf, and stores the disk locations of their entries in l.pending.
func (l *Log) encode(bs []Batch) {
	l.buf, l.pending = beginRecord(l.buf[:0]), l.pending[:0]
	for i := range bs {
		b := &bs[i]
		if b.Reset != nil {
			l.buf = appendMark(l.buf, itemReset, *b.Reset)
		}
		for _, e := range b.Entries {
			l.pending = append(l.pending, locate(e, l.w.seg.number, l.w.off+int64(len(l.buf))))
			l.buf = appendEntry(l.buf, e)
		}
		if b.HardState != nil {
			l.buf = appendHardState(l.buf, b.HardState)
		}
	}
}

// publish makes the encoded batches visible to readers.
func (l *Log) publish(bs []Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	locs := l.pending
	for i := range bs {
		b := &bs[i]
		if b.Reset != nil {
			l.x.reset(*b.Reset)
			l.cache.clear()
		}
		for _, e := range b.Entries {
			if err := l.x.put(e.GetIndex(), locs[0]); err != nil {
				panic("raftlog: checked entry does not fit: " + err.Error())
			}
			l.cache.put(e)
			locs = locs[1:]
		}
		if b.HardState != nil {
			l.x.hard = b.HardState
		}
	}
}
