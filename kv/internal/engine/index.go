package engine

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// Index is the state of a database's index: a copy of all versions without their values, in
// which keys are counted, listed and compared. See package mvcc for the encoding.
//
// The index makes each write more expensive, and is of no use if all values are small. So it is
// built, in the background, when the store has its first large value. Until it is complete,
// readers use the versions. Each member decides by itself, and responses don't depend on it.
//
// Releases without an index ignore it, and so they can open the database and receive its
// snapshots. To detect their writes, each batch also stores a copy of the state record beside
// the index. If the two differ when the database is opened, the index is built again.
type Index struct {
	Phase atomic.Int32 // changed only with Database.LockWrites
}

// These are the phases of an index. Only IndexUnneeded and IndexComplete are stored: after a
// crash in another phase, the work starts again.
const (
	IndexUnneeded = 1 // all values are small
	IndexComplete = 2 // every version has an index entry

	indexUnknown  = 3 // the database must be searched for a large value
	indexNeeded   = 4 // there is a large value
	indexBuilding = 5 // new versions get index entries, and older ones may lack them
)

// LargeValue is the length from which a value costs much more to scan than its key.
const LargeValue = 512

var indexStateKey = mvcc.IndexStateKey()

// Complete reports whether readers can use the index.
func (x *Index) Complete() bool { return x.Phase.Load() == IndexComplete }

// Maintained reports whether versions and their index entries are written and deleted together.
func (x *Index) Maintained() bool { return x.Complete() || x.Phase.Load() == indexBuilding }

// spanPolicy implements [pebble.SpanPolicyFunc]. It ends a table where the index ends, so that no
// block of the index has a large value in it.
func (x *Index) spanPolicy(start []byte) (policy pebble.SpanPolicy, end []byte, err error) {
	if _, upper := mvcc.IndexBounds(); x.Maintained() && bytes.Compare(start, upper) < 0 {
		return pebble.SpanPolicy{ValueStoragePolicy: pebble.ValueStorageLowReadLatency}, upper, nil
	}
	return pebble.SpanPolicy{}, nil, nil
}

// load sets the phase from a database that has just been opened.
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

// SetState adds the encoded state record of the store to a batch, with the copy that marks the
// index as up to date. Writes must stay locked until the batch is applied.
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

// NoteChanges starts to build the index if the changes that are about to be written make it needed.
// Writes must be locked.
func (d *Database) NoteChanges(changes []mvcc.Change) {
	phase, large := d.Index.Phase.Load(), func(c mvcc.Change) bool { return len(c.Value) >= LargeValue }
	if (phase == IndexUnneeded || phase == indexUnknown) && slices.ContainsFunc(changes, large) {
		d.Index.Phase.Store(indexNeeded)
		d.purger.notify()
	}
}

// deleteVersion adds the deletion of a version and of its index entry to a batch. key is the
// Pebble key of either, and is modified.
func (d *Database) deleteVersion(b *pebble.Batch, key []byte) error {
	if d.Index.Maintained() {
		if err := b.Delete(mvcc.ToIndexKey(key), nil); err != nil {
			return err
		}
	}
	return b.Delete(mvcc.ToVersionKey(key), nil)
}
