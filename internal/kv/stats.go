package kv

import (
	"context"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/engine"
)

// Counts are the numbers of operations that a store has executed since it was
// created. Like in etcd, every member counts the operations in the log, and counts
// them again if the log is applied again after a restart.
type Counts struct {
	Ranges, Puts, Deletes uint64 // including those in transactions
	Txns                  uint64 // not including transactions with a single operation
	PutBytes              uint64 // size of the keys and values of all puts
	Grants, Revocations   uint64 // of leases; an expiry counts as a revocation
}

// opCounters counts the store's operations. Both readers and the applier update it.
type opCounters struct{ ranges, puts, deletes, txns, putBytes, grants, revocations atomic.Uint64 }

// Counts returns how many operations of each kind the store has executed.
func (s *Store) Counts() Counts {
	c := &s.counters
	return Counts{
		Ranges: c.ranges.Load(), Puts: c.puts.Load(), Deletes: c.deletes.Load(), Txns: c.txns.Load(),
		PutBytes: c.putBytes.Load(), Grants: c.grants.Load(), Revocations: c.revocations.Load(),
	}
}

// CountLeases returns the number of leases.
func (s *Store) CountLeases() int {
	l := &s.leases
	l.mu.RLock()
	defer l.mu.RUnlock()
	return len(l.byID)
}

// addTxn counts a transaction, but not its operations.
func (c *opCounters) addTxn(b branch) {
	if len(b.ops) != 1 || len(b.nested) > 0 {
		c.txns.Add(1)
	}
}

// Used returns the size of the store's content in bytes: tables in use, their share of the blob files, and data that
// is not flushed yet. Quotas are based on it. Unlike the disk space, it does not include files that wait for deletion.
// Used returns 0 while the store is not open.
//
// Soon after a compaction, at most an eighth of that size is compacted history. [Store.Reclaim] frees the rest. While
// frequent compactions remove less than 1 MiB, the store frees their space twice a minute.
//
// Compacted history that is kept only for backups is not included either, once the server has measured it.
func (s *Store) Used() int64 {
	_, used := s.Size()
	return used
}

// Written returns the number of bytes written since the store was created. It is cheap,
// so callers can use it to estimate the store's growth between calls of [Store.Used].
func (s *Store) Written() int64 { return s.written.Load() }

// Purged waits until the history that was compacted before the call is deleted on
// this member, and the deletion is durable. It does not wait for history that the server's
// backups still need. The errors are [ErrClosed], and those of ctx and of the disk.
func (s *Store) Purged(ctx context.Context) error { return engineOf(s).Purged(ctx) }

// ImageBytes implements [storehooks.Sized]. It estimates the size of a snapshot in
// bytes. settled is true when all compacted history is purged and no tables are being
// merged.
func (s *Store) ImageBytes() (size int64, settled bool) {
	engineOf(s).Measure(func(d *engine.Database, m *pebble.Metrics) {
		size, settled = engine.LiveBytes(m)+d.Unflushed.Load(), d.IsPurged() && m.Compact.NumInProgress == 0 && !d.Merging()
	})
	return size, settled
}

// Size returns the store's total size on disk and the size of its contents, in bytes. Both include unflushed data. See
// [Store.Used].
func (s *Store) Size() (total, used int64) {
	total, used, _ = s.sizes()
	return total, used
}

// sizes is like [Store.Size], but also returns the size of the compacted history that is held only for backups. That
// history doesn't count toward the storage quota. It is excluded even from the total, because etcd's tools and alerts
// compare the total with the quota.
func (s *Store) sizes() (total, used, held int64) {
	engineOf(s).Measure(func(d *engine.Database, m *pebble.Metrics) {
		unflushed := d.Unflushed.Load()
		total, used, held = int64(m.DiskSpaceUsage())+unflushed, engine.LiveBytes(m)-engine.Garbage(m)+unflushed, 0
		content, st := max(d.ContentBound(m), d.MinContent(m)), d.State.Load()
		if content >= used {
			return
		}
		if st.Journal.Holds(st.Compacted) {
			held = used - content
		}
		if used = content; st.Journal.Version > 0 {
			total = content
		}
	})
	return total, used, held
}
