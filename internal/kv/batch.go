package kv

import (
	"fmt"
	"math"
	"time"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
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
// engine.Engine.RemoveUnfinished). Then the log is applied again. Revisions, the order of
// events and all other state are independent of how the changes were divided into
// batches.
//
// Once a command has written a partial batch, it can't be refused any more. So
// commands are validated before they write anything; see checkDeletedBefore for a case where
// this needs an additional check.

// batchLimits bound the memory of one call of [Store.Apply]. Above these limits, its changes are written to Pebble in
// several partial batches. Tests lower the limits.
type batchLimits struct {
	firstBatch    int   // approximate memory use of the changes at which the first partial batch is written
	laterBatches  int   // the same for the following batches
	detachedKeys  int   // keys that one Apply call detaches from leases one by one; further keys are detached by range
	previousBytes int64 // bytes of previous keys and values that a command may return
	responseBytes int64 // Options.MaxResponseBytes
	uncheckedKeys int   // number of single keys up to which their previous values are not counted

	afterBatch func(bytes int) error // called after each partial batch; may be nil
}

// defaultBatchLimits returns the size limits that production uses for the Pebble batches of one Apply call. The first
// batch is large enough for any changes that could be queued for watches. Later batches are smaller to save memory,
// because several copies of a batch exist while it is written.
func defaultBatchLimits() batchLimits {
	return batchLimits{
		firstBatch: 8 << 20, laterBatches: 1 << 20, detachedKeys: 64 << 10, previousBytes: 1 << 30, uncheckedKeys: 32,
		responseBytes: math.MaxInt64,
	}
}

// batchRoom returns how many more bytes of key changes fit into the current Pebble batch. Keys and values that are part
// of the commands don't count, because the Raft log already limits their size.
func (a *applier) batchRoom() int {
	if a.partialBatches > 0 {
		return a.limits.laterBatches - a.pending.ExtraBytes
	}
	return a.limits.firstBatch - a.pending.ExtraBytes
}

// writeIfFull writes the pending key changes to Pebble if they have reached the size limit of a batch. Slices that
// alias pending changes are invalid afterwards.
func (a *applier) writeIfFull() error {
	if a.batchRoom() > 0 {
		return nil
	}
	return a.writePartialBatch()
}

// writePartialBatch writes the pending changes to Pebble before the Apply call is
// complete. Readers don't see them until commit.
func (a *applier) writePartialBatch() error {
	if len(a.pending.Changes) == 0 {
		return nil
	}
	st := *a.database.State.Load()
	st.Unfinished = true
	size, err := a.writeBatch(&st)
	if err != nil {
		return fmt.Errorf("write a part of revision %d: %w", a.baseRevision+1, err)
	}
	a.partialBatches++
	hubOf(a.store).Stage(a.pending.Changes)
	a.pending.Reset()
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
func (a *applier) commit(st *engine.State) error {
	if _, err := a.writeBatch(st); err != nil {
		return fmt.Errorf("write revisions up to %d: %w", st.Current, err)
	}
	st.Auth, st.Migration, st.Journal = a.auth, a.migration, a.journal.State()
	st.Quotas, st.KeyGrowth, st.Founding = a.quotas.publish(), a.keyGrowth, a.founding
	a.cacheUnshipped()
	a.database.Publish(st)
	a.store.leases.publish()
	// Notify the watches last, so that a client that receives an event can read at the event's revision.
	if a.spansCalls {
		hubOf(a.store).Reset(st.Current)
	} else {
		hubOf(a.store).Publish(a.pending.Changes, st.Current)
	}
	return nil
}

// writeBatch writes the pending changes and the state to Pebble in one batch, and returns
// its size. Only the last batch of an Apply call includes the unversioned records, such
// as leases and alarms, and the journal.
func (a *applier) writeBatch(st *engine.State) (size int, err error) {
	changes := a.pending.Changes
	if len(changes) > engine.MaxKeptChanges { // too large for a pooled batch: allocate all memory at once
		size = 1 << 10
		for i := range changes {
			size += mvcc.BatchBytes(changes[i].Key, changes[i].Value)
		}
	}
	b := a.DB.NewBatchWithSize(size)
	defer b.Close()
	d := a.database
	started := time.Now() // before the lock, because its holder may be waiting for a slow disk
	// Hold the write lock from encoding the batch until it is applied. If the build of the keys-only index started in
	// between, the batch would have no index entries, and the index would miss its keys.
	d.LockWrites()
	defer d.UnlockWrites()
	d.NoteChanges(changes)
	a.writer.Indexed = d.Index.Maintained()
	if err := a.writer.Write(b, changes); err != nil {
		return 0, err
	}
	if err := d.Index.SetState(b, st.Append(a.stateBuf[:0])); err != nil {
		return 0, err
	}
	if !st.Unfinished {
		if err := a.unversioned.encode(b); err != nil {
			return 0, err
		}
		if err := a.journal.Write(b); err != nil {
			return 0, err
		}
	}
	written := int64(b.Len()) // Pebble empties a large batch when it applies it
	// Count the bytes as unflushed before applying the batch. Pebble flushes a large batch at once, and bytes counted
	// after that flush would never be subtracted.
	d.Unflushed.Add(written)
	d.NoteWrite(written)
	if err := d.Write(b); err != nil {
		return 0, err
	}
	if a.store.opt.OnCommit != nil {
		a.store.opt.OnCommit(time.Since(started))
	}
	if a.pending.Imported && len(changes) > 0 {
		d.Summary.Reset(changes[len(changes)-1].Main)
	} else {
		d.Summary.Apply(changes)
	}
	d.Hot.Apply(changes)
	a.store.written.Add(written)
	a.recent.Add(changes)
	return b.Len(), nil
}
