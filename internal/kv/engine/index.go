package engine

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Index is the state of a database's keys-only index: a copy of all key versions without their values, used to count,
// list and compare keys. See package mvcc for the encoding.
//
// The index makes each write more expensive, and is of no use if all values are small. So it is built, in the
// background, when the store gets its first large value. Until it is complete, readers use the full key versions. Each
// member decides by itself whether to build the index, and responses don't depend on it.
//
// A database may have been written by a release that doesn't maintain the index. To detect that, each batch also stores
// a copy of the [State] beside the index. If the copy is out of date when the database is opened, the index is rebuilt.
type Index struct {
	Phase atomic.Int32 // changed only with Database.LockWrites
}

// These phases say whether the keys-only index (see [Index]) is needed, and how far it is built. Only IndexUnneeded
// and IndexComplete are stored: after a crash in another phase, the work starts again.
const (
	IndexUnneeded = 1 // all values are small
	IndexComplete = 2 // every version has an index entry

	indexUnknown  = 3 // the database must be searched for a large value
	indexNeeded   = 4 // there is a large value
	indexBuilding = 5 // new versions get index entries, and older ones may lack them
)

// LargeValue is the size in bytes at which a value counts as large: scanning it costs much more than scanning its key.
const LargeValue = 512

var indexStateKey = mvcc.IndexStateKey()

// Complete reports whether readers can use the keys-only index.
func (x *Index) Complete() bool { return x.Phase.Load() == IndexComplete }

// Maintained reports whether writes must keep the keys-only index up to date. If so, whoever writes or deletes a
// version of a key does the same to its index entry.
func (x *Index) Maintained() bool { return x.Complete() || x.Phase.Load() == indexBuilding }

// hasLargeValue reports whether the database is known to have had a value of at least LargeValue bytes.
func (x *Index) hasLargeValue() bool { return x.Phase.Load() == indexNeeded || x.Maintained() }

// spanPolicy says how Pebble stores the records from the given key up to end. It gives the key versions tables of their
// own, and keeps all other records out of blob files. So no block of the keys-only index contains a large value, and no
// blob file contains a password; see [Engine.CleanCopy].
//
// The stored [State] is part of every flush. A table with both versions and the state would overlap all others, and be
// rewritten repeatedly even if keys are written in ascending order.
func (e *Engine) spanPolicy(d *Database, start []byte) (policy pebble.SpanPolicy, end []byte) {
	inTables := pebble.SpanPolicy{ValueStoragePolicy: pebble.ValueStorageLowReadLatency}
	switch lower, upper := mvcc.VersionBounds(); {
	case !e.separates(d) && !d.Index.Maintained(), bytes.Compare(start, upper) >= 0:
		return inTables, nil
	case bytes.Compare(start, lower) < 0:
		return inTables, lower
	default:
		return pebble.SpanPolicy{}, upper
	}
}

// load reads the phase of the keys-only index from a database that has just been opened.
func (x *Index) load(db pebble.Reader) error {
	state, written, err := Get(db, StateKey)
	if err != nil {
		return err
	}
	stored, _, err := Get(db, indexStateKey)
	switch {
	case !written:
		x.Phase.Store(IndexUnneeded)
	case len(stored) > 0 && bytes.Equal(stored[1:], state) && (stored[0] == IndexUnneeded || stored[0] == IndexComplete):
		x.Phase.Store(int32(stored[0]))
	default:
		x.Phase.Store(indexUnknown)
	}
	return err
}

// SetState adds the encoded [State] (the applied index and the revisions) to b. If the keys-only index is complete or
// unneeded, it also stamps that index with a copy of the state. At the next start, a matching stamp proves that the
// keys-only index is up to date. The caller must hold [Database.LockWrites] until b is applied.
func (x *Index) SetState(b *pebble.Batch, state []byte) error {
	if err := b.Set(StateKey, state, nil); err != nil {
		return err
	}
	phase := x.Phase.Load()
	if phase != IndexUnneeded && phase != IndexComplete {
		return b.Delete(indexStateKey, nil)
	}
	op := b.SetDeferred(len(indexStateKey), 1+len(state))
	copy(op.Key, indexStateKey)
	op.Value[0] = byte(phase)
	copy(op.Value[1:], state)
	return op.Finish()
}

// NoteChanges inspects changes before they are written. If they contain the store's first large value, it starts
// building the keys-only index (see [Index]). The caller must hold [Database.LockWrites].
func (d *Database) NoteChanges(changes []mvcc.Change) {
	phase, large := d.Index.Phase.Load(), func(c mvcc.Change) bool { return len(c.Value) >= LargeValue }
	if (phase == IndexUnneeded || phase == indexUnknown) && slices.ContainsFunc(changes, large) {
		d.Index.Phase.Store(indexNeeded)
		d.purger.notify()
	}
}

// deleteVersion adds the deletion of a key version and of its index entry to a batch. key is the Pebble key of either,
// and is modified.
func (d *Database) deleteVersion(b *pebble.Batch, key []byte, v obsoleteVersion) error {
	if d.Index.Maintained() {
		if err := b.DeleteSized(mvcc.ToIndexKey(key), uint32(v.indexLen), nil); err != nil {
			return err
		}
	}
	return b.DeleteSized(mvcc.ToVersionKey(key), uint32(v.versionLen), nil)
}
