package kv

import (
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// subtractFlushed subtracts flushed data from d.unflushed. A memtable is slightly larger
// than the batches that were written to it, so the result could be negative, and is
// clamped to 0.
func (d *database) subtractFlushed(i pebble.FlushInfo) {
	for {
		old := d.unflushed.Load()
		now := max(0, old-int64(i.InputBytes))
		if i.Err != nil || d.unflushed.CompareAndSwap(old, now) {
			return
		}
	}
}

// Used returns the size of the store's content in bytes: tables in use, and data
// that is not flushed yet. Quotas are based on it. Unlike the disk space, it does
// not include files that wait for deletion. After a compaction it falls as the
// engine rewrites its tables; [Store.Reclaim] makes that happen at once. Used
// returns 0 while the store is not open.
func (s *Store) Used() int64 {
	_, used := s.Size()
	return used
}

// Written returns the number of bytes written since the store was created. It is cheap,
// so callers can use it to estimate the store's growth between calls of [Store.Used].
func (s *Store) Written() int64 { return s.cached.written.Load() }

// Reclaim frees the space of compacted history: it waits until that is purged, then
// rewrites the tables without deleted data. It reads and writes the whole store, so
// it should be used only when space is short. Otherwise the engine decides better
// what to rewrite and when.
func (s *Store) Reclaim(ctx context.Context) error {
	if err := s.Purged(ctx); err != nil {
		return err
	}
	h, err := s.acquire()
	if err != nil {
		return err
	}
	defer h.release()
	h.doneOpening()
	if err := s.flush(h.database); err != nil {
		return err
	}
	if err := h.db.Compact(ctx, []byte{0}, []byte{0xff}, true); err != nil {
		return fmt.Errorf("kv: reclaim space: %w", err)
	}
	return nil
}

// ImageBytes implements [statemachine.Sized]. It estimates the size of a snapshot in
// bytes. settled is true when all compacted history is purged and no tables are being
// merged.
func (s *Store) ImageBytes() (size int64, settled bool) {
	h, err := s.acquire()
	if err != nil {
		return 0, false
	}
	defer h.release()
	h.doneOpening()
	_, size = s.Size()
	return size, h.purger.reached(h.state.Load().compacted) && h.db.Metrics().Compact.NumInProgress == 0
}

// Size returns the disk space that the store uses, and how much of it is used by
// its content, in bytes. Both include data that is not flushed yet. See
// [Store.Used].
func (s *Store) Size() (total, used int64) {
	h, err := s.acquire()
	if err != nil {
		return 0, 0
	}
	defer h.release()
	m, pending := h.db.Metrics(), h.unflushed.Load()
	return int64(m.DiskSpaceUsage()) + pending, int64(m.Table.Local.LiveSize+m.BlobFiles.Local.LiveSize) + pending
}
