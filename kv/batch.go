package kv

import (
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// A small command can change every key of the store. Such changes are not kept in
// memory until the end of the Apply call, but written to Pebble in several partial
// batches. This bounds the memory use, and the size of each batch: Pebble panics at
// 4 GiB.
//
// Readers don't see partial batches before the Apply call has finished. Their
// versions have a revision above the current one, which reads, hashes, purges and
// watches skip. The last batch of the call raises the current revision and the
// applied index, as for any other call. Unversioned records (type unversioned) are
// all written by this last batch.
//
// After a crash, the database may contain partial batches of an unfinished call. It
// is marked as such, and is cleaned up when it is next opened (see
// Store.removeUnfinished). Then the log is applied again. Revisions, the order of
// events and all other state are independent of how the changes were divided into
// batches.
//
// Once a command has written a partial batch, it can't be refused any more. So
// commands are validated before they write anything; see opOrder for a case where
// this needs an additional check.

// batchLimits bound the memory of an Apply call. Above these limits, its changes are
// written to Pebble in several partial batches. Tests lower the limits.
type batchLimits struct {
	firstBatch    int   // approximate memory use of the changes at which the first partial batch is written
	laterBatches  int   // the same for the following batches
	detachedKeys  int   // keys that one Apply call detaches from leases one by one; further keys are detached by range
	previousBytes int64 // bytes of previous keys and values that a command may return
	uncheckedKeys int   // number of single keys up to which their previous values are not counted

	afterBatch func(bytes int) error // called after each partial batch; may be nil
}

// defaultBatchLimits returns the limits used in production. Changes that exceed
// firstBatch are also too large to be queued for watches. laterBatches is lower, because
// a batch is held in memory several times while it is written.
func defaultBatchLimits() batchLimits {
	return batchLimits{firstBatch: 8 << 20, laterBatches: 1 << 20, detachedKeys: 64 << 10, previousBytes: 1 << 30, uncheckedKeys: 32}
}

// batchRoom returns how many bytes of changes still fit into the current batch.
// Bytes of the commands themselves are not counted: the log bounds their size.
func (a *applier) batchRoom() int {
	if a.partialBatches > 0 {
		return a.limits.laterBatches - a.pending.extraBytes
	}
	return a.limits.firstBatch - a.pending.extraBytes
}

// writeIfFull writes the pending changes to Pebble if they have reached the size limit of
// a batch. Slices that alias pending changes are invalid afterwards.
func (a *applier) writeIfFull() error {
	if a.batchRoom() > 0 {
		return nil
	}
	return a.writePartialBatch()
}

// writePartialBatch writes the pending changes to Pebble before the Apply call is
// complete. Readers don't see them until commit.
func (a *applier) writePartialBatch() error {
	if len(a.pending.changes) == 0 {
		return nil
	}
	st := *a.database.state.Load()
	st.unfinished = true
	size, err := a.writeBatch(&st)
	if err != nil {
		return fmt.Errorf("write a part of revision %d: %w", a.baseRevision+1, err)
	}
	a.partialBatches++
	a.pending.reset()
	a.firstChange = 0
	if step := a.limits.afterBatch; step != nil {
		if err := step(size); err != nil {
			return err
		}
	}
	return a.Close() // the open iterator does not see the new batch
}

// commit ends an Apply call by writing its remaining changes and st to Pebble in one
// batch. Then it makes all changes of the call visible to readers, including those
// written in earlier batches.
func (a *applier) commit(st *state) error {
	if _, err := a.writeBatch(st); err != nil {
		return fmt.Errorf("write revisions up to %d: %w", st.current, err)
	}
	st.auth, st.migration = a.cached.auth, a.cached.migration
	compacted := st.compacted != a.database.state.Load().compacted
	a.database.state.Store(st)
	a.cached.leases.publish()
	if compacted && a.database.purger != nil {
		a.database.purger.notify()
	}
	if a.hub != nil {
		a.hub.Publish(a.pending.changes, a.partialBatches == 0 && !a.spansCalls, st.current)
	}
	return nil
}

// writeBatch writes the pending changes and the state to Pebble in one batch, and returns
// its size. Only the last batch of an Apply call includes the unversioned records, such
// as leases and alarms.
func (a *applier) writeBatch(st *state) (size int, err error) {
	changes := a.pending.changes
	if len(changes) > maxKeptChanges { // too large for a pooled batch: allocate all memory at once
		size = 1 << 10
		for i := range changes {
			size += mvcc.BatchBytes(changes[i].Key, changes[i].Value)
		}
	}
	b := a.DB.NewBatchWithSize(size)
	defer closeQuietly(b)
	d := a.database
	d.lockWrites()
	defer d.unlockWrites()
	if d.index.noteChanges(changes) && d.purger != nil {
		d.purger.notify()
	}
	a.writer.Indexed = d.index.maintained()
	if err := a.writer.Write(b, changes); err != nil {
		return 0, err
	}
	if err := d.index.setState(b, st.append(a.stateBuf[:0])); err != nil {
		return 0, err
	}
	if !st.unfinished {
		if err := a.unversioned.encode(b); err != nil {
			return 0, err
		}
	}
	started := time.Now()
	if err := a.DB.Apply(b, pebble.NoSync); err != nil {
		return 0, err
	}
	if a.onCommit != nil {
		a.onCommit(time.Since(started))
	}
	if a.pending.imported && len(changes) > 0 {
		d.summary.Reset(changes[len(changes)-1].Main)
	} else {
		d.summary.Apply(changes)
	}
	d.unflushed.Add(int64(b.Len()))
	a.cached.written.Add(int64(b.Len()))
	a.recent.add(changes)
	return b.Len(), nil
}

// removeUnfinished durably removes the key versions written by an Apply call that a crash
// has interrupted. It finds the versions through the event log. This needs little memory,
// and about as much time as the writes took. An interrupted removal is continued by the
// next call.
func (s *Store) removeUnfinished(d *database) error {
	st := *d.state.Load()
	if !st.unfinished {
		return nil
	}
	if err := d.removeAfter(st.current); err != nil {
		return fmt.Errorf("database %s: remove unfinished writes after revision %d: %w", d.name, st.current, err)
	}
	st.unfinished = false
	b := d.db.NewBatch()
	defer closeQuietly(b)
	if err := d.index.setState(b, st.append(nil)); err != nil {
		return err
	}
	if err := d.db.Apply(b, pebble.NoSync); err != nil {
		return err
	}
	d.state.Store(&st)
	return s.flush(d)
}

// removeBatchBytes is the approximate size of one batch of deletes.
const removeBatchBytes = 1 << 20

func (d *database) removeAfter(current int64) error {
	migration, err := readMigration(d.db)
	if err != nil {
		return err
	}
	// Keep what earlier, finished calls have stored for a migration.
	from := migration.Last.Next(max(migration.Last.Revision, current+1))
	b := d.db.NewBatch()
	defer closeQuietly(b)
	var events []mvcc.Event
	var key []byte
	lower, upper := mvcc.EventBounds(mvcc.Revision{Main: from.Revision, Sub: from.Sub})
	err = mvcc.VisitEntries(d.db, lower, upper, func(it *pebble.Iterator) (bool, error) {
		record, err := it.ValueAndErr()
		if err != nil {
			return false, err
		}
		if events, err = mvcc.AppendEvents(events[:0], it.Key(), record); err != nil {
			return false, err
		}
		for _, e := range events {
			key = mvcc.AppendSuffix(mvcc.AppendPrefix(key[:0], e.Key), e.Revision)
			if err := d.deleteVersion(b, key); err != nil {
				return false, err
			}
		}
		// Delete the log record in the same batch as the last of its versions, so
		// that no version is left without a record.
		if err := b.Delete(it.Key(), nil); err != nil {
			return false, err
		}
		it.Next()
		if b.Len() < removeBatchBytes {
			return true, nil
		}
		defer b.Reset()
		return true, d.db.Apply(b, pebble.NoSync)
	})
	if err != nil {
		return err
	}
	return d.db.Apply(b, pebble.NoSync)
}
