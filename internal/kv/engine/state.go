package engine

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// State describes what the store has applied. It is written with every batch of an
// Apply call, under one key. It is immutable once published.
//
//	+--------------+--------------+--------------+----------------+
//	| format (1) 2 | applied (8)  | current (8)  | compacted (8)  |  big-endian
//	+--------------+--------------+--------------+----------------+
type State struct {
	Applied   uint64 // index of the last applied Raft entry
	Current   int64  // revision of the last write; 1 if there was none
	Compacted int64  // revisions below this one can't be read; -1 if there was no compaction

	Unfinished bool // the database contains partial batches of an unfinished Apply call, with revisions above current

	// These fields are not part of the encoding. They are set only in the in-memory State that readers see.
	Auth      *auth.State
	Migration *migrationstate.Record
	Founding  Founding
	Journal   journal.State
	Quotas    mvcc.Quotas
	KeyGrowth int64 // keys created minus keys deleted since the database was opened
}

// purgeLimit returns the revision before which history may be deleted from disk. That is the compacted revision, unless
// backups have yet to copy earlier changes. The limit never decreases, even when backups are switched on: they need
// only the changes from that moment on.
func (s *State) purgeLimit() int64 {
	if s.Journal.On {
		return min(s.Compacted, s.Journal.StartRevision)
	}
	return s.Compacted
}

const (
	stateFormat = 2
	// oldFormat marks a store without leases, users or alarms, whose event log has an older encoding. Such a store can
	// be read; the next commit upgrades it to stateFormat.
	oldFormat = 1
	// unfinishedFormat replaces stateFormat while the database holds only a part of an Apply call's changes.
	unfinishedFormat = 3
	// StateLen is the length of an encoded state.
	StateLen = 1 + 3*8
)

func emptyState(applied uint64) *State { return &State{Applied: applied, Current: 1, Compacted: -1} }

// StateKey is the key of the encoded [State].
var StateKey = mvcc.MetaKey("state")

// Append appends the encoded state to dst.
func (s *State) Append(dst []byte) []byte {
	format := byte(stateFormat)
	if s.Unfinished {
		format = unfinishedFormat
	}
	dst = append(dst, format)
	dst = binary.BigEndian.AppendUint64(dst, s.Applied)
	dst = binary.BigEndian.AppendUint64(dst, uint64(s.Current))
	return binary.BigEndian.AppendUint64(dst, uint64(s.Compacted))
}

func decodeState(b []byte) (*State, error) {
	if len(b) > 0 && b[0] != stateFormat && b[0] != oldFormat && b[0] != unfinishedFormat {
		return nil, fmt.Errorf("the store has format %d, but this version reads formats up to %d: run the version that wrote it",
			b[0], unfinishedFormat)
	}
	if len(b) != StateLen {
		return nil, fmt.Errorf("damaged store: the state has %d bytes, want %d", len(b), StateLen)
	}
	return &State{
		Applied:   binary.BigEndian.Uint64(b[1:]),
		Current:   int64(binary.BigEndian.Uint64(b[9:])),
		Compacted: int64(binary.BigEndian.Uint64(b[17:])),

		Unfinished: b[0] == unfinishedFormat,
	}, nil
}

// ReadState reads the applied index and the revisions from a database, or from the part
// of it that opt selects. If none are stored, it returns those of an empty store.
func ReadState(db pebble.Reader, opt *pebble.IterOptions) (st *State, err error) {
	it, err := db.NewIter(opt)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	if !it.SeekPrefixGE(StateKey) {
		if err := it.Error(); err != nil {
			return nil, err
		}
		return emptyState(0), nil
	}
	b, err := it.ValueAndErr()
	if err != nil {
		return nil, err
	}
	return decodeState(b)
}

// MigrationKey returns the Pebble key under which the state of a migration from etcd is stored.
func MigrationKey() []byte { return mvcc.MetaKey("migration") }

// ReadMigration reads the stored state of a migration from etcd, which is empty if there was no migration.
func ReadMigration(db pebble.Reader) (*migrationstate.Record, error) {
	r := &migrationstate.Record{}
	stored, ok, err := Get(db, MigrationKey())
	if ok && json.Unmarshal(stored, r) != nil {
		err = errors.New("damaged store: can't decode the state of the migration")
	}
	return r, err
}

// Rewrite durably stores st in d, and deletes the records with the given keys. Nobody else may
// use d.
func (e *Engine) Rewrite(d *Database, st State, deleted ...[]byte) error {
	b := d.DB.NewBatch()
	defer closeQuietly(b)
	err := d.Index.SetState(b, st.Append(nil))
	for _, key := range deleted {
		err = cmp.Or(err, b.Delete(key, nil))
	}
	if err == nil {
		err = d.apply(b)
	}
	if err != nil {
		return err
	}
	d.State.Store(&st)
	return e.Flush(d)
}

// RemoveUnfinished durably removes the key versions written by an Apply call that a crash has interrupted. It finds
// the versions through the event log. This needs little memory, and about as much time as the writes took. An
// interrupted removal is continued by the next call, because the flag that marks the stored [State] as unfinished is
// cleared last.
func (e *Engine) RemoveUnfinished(d *Database) error {
	st := *d.State.Load()
	if !st.Unfinished {
		return nil
	}
	if err := d.RemoveAfter(st.Current); err != nil {
		return fmt.Errorf("database %s: remove unfinished writes after revision %d: %w", d.name, st.Current, err)
	}
	st.Unfinished = false
	return e.Rewrite(d, st)
}

// removeBatchBytes is the approximate size of one batch of deletes.
const removeBatchBytes = 1 << 20

// RemoveAfter removes the key versions and events after revision current.
func (d *Database) RemoveAfter(current int64) error {
	migration, err := ReadMigration(d.DB)
	if err != nil {
		return err
	}
	// Keep the key versions that earlier, completed Apply calls have stored for a migration from etcd.
	from := migration.Last.Next(max(migration.Last.Revision, current+1))
	b := d.DB.NewBatch()
	defer closeQuietly(b)
	var events []mvcc.Event
	var key []byte
	lower, upper := mvcc.EventBounds(mvcc.Revision{Main: from.Revision, Sub: from.Sub})
	err = Scan(d.DB, lower, upper, func(recordKey, record []byte) (err error) {
		if events, err = mvcc.AppendEvents(events[:0], recordKey, record); err != nil {
			return err
		}
		for _, e := range events {
			key = mvcc.AppendSuffix(mvcc.AppendPrefix(key[:0], e.Key), e.Revision)
			if err := d.deleteVersion(b, key, obsoleteVersion{}); err != nil {
				return err
			}
		}
		// Delete the event log record in the same batch as the last key version that it lists. After a crash, the
		// remaining versions can be found only through their records.
		if err := b.Delete(recordKey, nil); err != nil || b.Len() < removeBatchBytes {
			return err
		}
		defer b.Reset()
		return d.DB.Apply(b, pebble.NoSync)
	})
	if err != nil {
		return err
	}
	return d.DB.Apply(b, pebble.NoSync)
}
