package kv

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// index is the state of a database's index: a copy of all versions without their values, in
// which keys are counted, listed and compared. See package mvcc for the encoding.
//
// The index makes each write more expensive, and is of no use if all values are small. So it is
// built, in the background, when the store has its first large value. Until it is complete,
// readers use the versions. Each member decides by itself, and responses don't depend on it.
//
// Releases without an index ignore it, and so they can open the database and receive its
// snapshots. To detect their writes, each batch also stores a copy of the state record beside
// the index. If the two differ when the database is opened, the index is built again.
type index struct {
	phase atomic.Int32 // changed only with database.lockWrites
}

// These are the phases of an index. Only indexUnneeded and indexComplete are stored: after a
// crash in another phase, the work starts again.
const (
	indexUnneeded = 1 // all values are small
	indexComplete = 2 // every version has an index entry

	indexUnknown  = 3 // the database must be searched for a large value
	indexNeeded   = 4 // there is a large value
	indexBuilding = 5 // new versions get index entries, and older ones may lack them
)

// largeValue is the length from which a value costs much more to scan than its key.
const largeValue = 512

var indexStateKey = mvcc.IndexStateKey()

func (x *index) complete() bool { return x.phase.Load() == indexComplete }

// maintained reports whether versions and their index entries are written and deleted together.
func (x *index) maintained() bool { return x.complete() || x.phase.Load() == indexBuilding }

// spanPolicy implements [pebble.SpanPolicyFunc]. It ends a table where the index ends, so that no
// block of the index has a large value in it.
func (x *index) spanPolicy(start []byte) (policy pebble.SpanPolicy, end []byte, err error) {
	if _, upper := mvcc.IndexBounds(); x.maintained() && bytes.Compare(start, upper) < 0 {
		return pebble.SpanPolicy{ValueStoragePolicy: pebble.ValueStorageLowReadLatency}, upper, nil
	}
	return pebble.SpanPolicy{}, nil, nil
}

// load sets the phase from a database that has just been opened.
func (x *index) load(db pebble.Reader) error {
	state, written, err := readUnversioned(db, stateKey)
	if err != nil {
		return err
	}
	stored, _, err := readUnversioned(db, indexStateKey)
	switch {
	case !written:
		x.phase.Store(indexUnneeded)
	case len(stored) > 0 && bytes.Equal(stored[1:], state) && (stored[0] == indexUnneeded || stored[0] == indexComplete):
		x.phase.Store(int32(stored[0]))
	default:
		x.phase.Store(indexUnknown)
	}
	return err
}

// setState adds the encoded state record of the store to a batch, with the copy that marks the
// index as up to date. Writes must stay locked until the batch is applied.
func (x *index) setState(b *pebble.Batch, state []byte) error {
	if err := b.Set(stateKey, state, nil); err != nil {
		return err
	}
	phase := x.phase.Load()
	if phase != indexUnneeded && phase != indexComplete {
		return b.Delete(indexStateKey, nil)
	}
	op := b.SetDeferred(len(indexStateKey), 1+len(state))
	copy(op.Key, indexStateKey)
	op.Value[0] = byte(phase)
	copy(op.Value[1:], state)
	return op.Finish()
}

// noteChanges reports whether the changes that are about to be written make the index needed.
// Writes must be locked.
func (x *index) noteChanges(changes []mvcc.Change) (needed bool) {
	if phase := x.phase.Load(); phase != indexUnneeded && phase != indexUnknown {
		return false
	}
	if needed = slices.ContainsFunc(changes, func(c mvcc.Change) bool { return len(c.Value) >= largeValue }); needed {
		x.phase.Store(indexNeeded)
	}
	return needed
}

// deleteVersion adds the deletion of a version and of its index entry to a batch. key is the
// Pebble key of either, and is modified.
func (d *database) deleteVersion(b *pebble.Batch, key []byte) error {
	if d.index.maintained() {
		if err := b.Delete(mvcc.ToIndexKey(key), nil); err != nil {
			return err
		}
	}
	return b.Delete(mvcc.ToVersionKey(key), nil)
}
