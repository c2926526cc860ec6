package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// This file and the other intact*.go files copy the intact data of a damaged database to a new one, and determine what
// was lost.
//
// Pebble aborts a read at the first damaged block, so this code merges the tables itself, block by block. A table's
// index gives the key range of a lost block. The store's event log and key index then show which key versions were in
// that range. Damage in a blob file costs only values, whose keys and revisions are in the tables.

// Loss says what data could not be recovered from a damaged store.
type Loss struct {
	// Keys are known to lack their newest version. They are sorted.
	Keys []LostKey `json:"keys,omitempty"`
	// Ranges may have further keys that are missing, outdated, or back after a delete.
	Ranges []KeyRange `json:"key_ranges,omitempty"`
	// HistoryBefore is not 0 if the history is incomplete, and so was compacted at this revision.
	HistoryBefore int64 `json:"history_before,omitempty"`

	// These parts of the state may be missing or outdated. Users includes roles, and whether authentication is enabled.
	Leases bool `json:"leases,omitempty"`
	Users  bool `json:"users,omitempty"`
	Quotas bool `json:"quotas,omitempty"`
	Alarms bool `json:"alarms,omitempty"`
	// Applied is set if the applied index is lost, so that no further log entry may be applied.
	Applied bool `json:"applied_index,omitempty"`
}

// LostKey is a key whose newest version is lost.
type LostKey struct {
	Key      []byte `json:"key"`
	Revision int64  `json:"revision"`                // of the lost version
	Kept     int64  `json:"kept_revision,omitempty"` // of the older version that the key has instead; 0: none
}

// KeyRange is the inclusive range of keys [First, Last]. A nil Last means no upper bound.
type KeyRange struct {
	First []byte `json:"first"`
	Last  []byte `json:"last"`
}

// salvager is the state of one call of Copy.
type salvager struct {
	engine *Engine
	to     *Database
	batch  *pebble.Batch
	blobs  *blobReader

	lost     []span
	damage   []error
	reported map[string]bool          // the texts of the errors in damage
	missing  map[string]mvcc.Revision // the newest lost version of each key
	history  bool                     // a version is lost, or may be
}

// CopyIntact copies the intact records of the database at path, and reports the damage that it finds. The destination must be
// an empty database opened by e. The applied argument is an index that the source is known to have reached, or 0.
func CopyIntact(ctx context.Context, e *Engine, path string, applied uint64, to *Database) (Loss, []error, error) {
	s := &salvager{engine: e, to: to, batch: to.DB.NewBatch(), missing: map[string]mvcc.Revision{}}
	s.reported = map[string]bool{}
	defer s.batch.Close()
	tables, err := s.findTables(path)
	if err != nil {
		return Loss{}, nil, err
	}
	defer s.blobs.Close()
	var newest int64 // revision of a version
	err = s.merge(ctx, tables, func(key, value []byte) error {
		if _, _, r, ok := mvcc.SplitVersion(key, nil); ok {
			newest = max(newest, r.Main)
		}
		return s.set(key, value)
	})
	if err = cmp.Or(err, s.flush()); err != nil {
		return Loss{}, nil, err
	}
	loss, err := s.finish(applied, newest)
	return loss, s.damage, err
}

// lose records that damage may have destroyed the Pebble records in a key span.
func (s *salvager) lose(keys span, cause error) {
	s.lost = append(s.lost, keys)
	s.noteDamage(cause)
}

// noteDamage records an error, unless it is a duplicate. All values of a damaged blob file fail with the same error.
func (s *salvager) noteDamage(err error) {
	if text := err.Error(); !s.reported[text] {
		s.reported[text], s.damage = true, append(s.damage, err)
	}
}

// noteMissing records that a version of a key is lost.
func (s *salvager) noteMissing(user []byte, r mvcc.Revision) {
	if s.history = true; s.missing[string(user)].Less(r) {
		s.missing[string(user)] = r
	}
}

// lostIn reports whether a Pebble record between lower and upper may be lost to damage. Both bounds are exclusive.
func (s *salvager) lostIn(lower, upper []byte) bool {
	return slices.ContainsFunc(s.lost, func(l span) bool {
		return bytes.Compare(l.from, upper) < 0 && bytes.Compare(lower, l.to) < 0
	})
}

// batchBytes is the size at which a batch of salvaged records is written to the new database.
const batchBytes = 4 << 20

func (s *salvager) set(key, value []byte) error {
	if err := s.batch.Set(key, value, nil); err != nil || s.batch.Len() < batchBytes {
		return err
	}
	return s.flush()
}

// flush writes the batch and flushes the database. Flushing after each batch turns a full disk into an error; otherwise
// later writes would wait for space forever.
func (s *salvager) flush() error {
	defer s.batch.Reset()
	return cmp.Or(s.to.DB.Apply(s.batch, pebble.NoSync), s.engine.Flush(s.to))
}

// finish determines which data the salvaged store lacks, and writes the store's applied index and revisions. newest is
// the highest revision of any salvaged key version.
func (s *salvager) finish(applied uint64, newest int64) (loss Loss, err error) {
	st, err := ReadState(s.to.DB, nil)
	if err != nil {
		return loss, err
	}
	var index Index
	if err = cmp.Or(index.load(s.to.DB), s.findMissing()); err != nil {
		return loss, err
	}
	if loss.Keys, err = s.lostKeys(); err != nil {
		return loss, err
	}
	stale := st.Applied < applied || st.Applied == 0 || newest > st.Current && !st.Unfinished
	if stale { // the newest record of the state is lost
		for _, r := range s.missing {
			newest = max(newest, r.Main)
		}
		st = &State{Applied: max(st.Applied, applied), Current: max(st.Current, newest)}
		loss.Applied = applied == 0
	}
	eventsNameAll := !stale && st.Compacted <= 0 && !s.lostIn(mvcc.EventBounds(mvcc.Revision{}))
	if indexNamesAll := index.Complete() && !stale && !s.lostIn(mvcc.IndexBounds()); !eventsNameAll && !indexNamesAll {
		loss.Ranges = s.lostRanges()
	}
	loss.Leases = s.lostIn(mvcc.LeaseBounds())
	loss.Quotas = s.lostIn(mvcc.QuotaBounds())
	loss.Alarms = slices.ContainsFunc(s.lost, func(l span) bool { return l.contains(mvcc.AlarmsKey()) })
	loss.Users = s.lostIn(mvcc.AuthKey(0, ""), mvcc.AuthKey(0xff, ""))
	if stale || s.history || len(loss.Ranges) > 0 { // a watch must not skip a change without an error
		st.Compacted, loss.HistoryBefore = st.Current, st.Current
		// Delete the event log, which may list lost key versions. Otherwise the cleanup of compacted history would
		// assume that such a version exists and delete its predecessor, which is now the key's newest version.
		lower, upper := mvcc.EventBounds(mvcc.Revision{})
		if err := s.to.DB.DeleteRange(lower, upper, pebble.NoSync); err != nil {
			return loss, err
		}
	}
	if err := s.repairAttachments(); err != nil {
		return loss, err
	}
	lower, upper := mvcc.IndexBounds()
	if err := s.to.DB.DeleteRange(lower, upper, pebble.NoSync); err != nil {
		return loss, err
	}
	return loss, s.engine.Rewrite(s.to, *st, mvcc.IndexStateKey())
}

// repairAttachments rebuilds the records that attach keys to leases, using the newest version of each key. It does
// nothing unless such records or versions may be lost. With wrong records, replaying the revocation of a lease would
// delete a different set of keys than the original revocation did, and later revisions could differ.
func (s *salvager) repairAttachments() error {
	lower, upper := mvcc.AllAttachmentBounds()
	if !s.history && !s.lostIn(lower, upper) && !s.lostIn(mvcc.VersionBounds()) {
		return nil
	}
	if err := s.batch.DeleteRange(lower, upper, nil); err != nil {
		return err
	}
	var last []byte
	lower, upper = mvcc.VersionBounds()
	err := Scan(s.to.DB, lower, upper, func(key, value []byte) error {
		user, _, r, ok := mvcc.SplitVersion(key, nil)
		m, _, valid := mvcc.SplitValue(value, r.Main)
		if !ok || !valid {
			return errors.New("damaged store: can't decode a version")
		}
		isNewest := !bytes.Equal(user, last) // the versions of a key are sorted newest first
		last = append(last[:0], user...)
		if !isNewest || m.Lease == 0 {
			return nil
		}
		return s.set(mvcc.AppendAttachment(nil, m.Lease, user), nil)
	})
	return cmp.Or(err, s.flush())
}

// findMissing finds key versions that were lost to damage. The event log and the keys-only index both list versions,
// so it checks that the new database has each version that they list.
func (s *salvager) findMissing() error {
	var events []mvcc.Event
	lower, upper := mvcc.EventBounds(mvcc.Revision{})
	err := Scan(s.to.DB, lower, upper, func(key, record []byte) (err error) {
		events, err = mvcc.AppendEvents(events[:0], key, record)
		for _, e := range events {
			err = cmp.Or(err, s.check(e.Key, e.Revision, e.Deleted))
		}
		return err
	})
	lower, upper = mvcc.IndexBounds()
	return cmp.Or(err, Scan(s.to.DB, lower, upper, func(key, value []byte) error {
		user, _, r, ok := mvcc.SplitVersion(key, nil)
		if !ok {
			return errors.New("damaged store: can't decode an entry of the index")
		}
		return s.check(user, r, len(value) == 0)
	}), s.flush())
}

// check records a key version as missing if the new database lacks it. A missing tombstone is written again instead,
// because it has no value that could be lost.
func (s *salvager) check(user []byte, r mvcc.Revision, deleted bool) error {
	key := mvcc.AppendSuffix(mvcc.AppendPrefix(nil, user), r)
	if !slices.ContainsFunc(s.lost, func(l span) bool { return l.contains(key) }) {
		return nil
	}
	switch _, ok, err := Get(s.to.DB, key); {
	case ok || err != nil:
		return err
	case deleted:
		return s.set(key, nil)
	}
	s.noteMissing(user, r)
	return nil
}

// lostKeys returns the keys whose newest version is missing, sorted.
func (s *salvager) lostKeys() (keys []LostKey, err error) {
	it, err := s.to.DB.NewIter(nil)
	if err != nil {
		return nil, err
	}
	for user, r := range s.missing {
		lost := LostKey{Key: []byte(user), Revision: r.Main}
		if prefix := mvcc.AppendPrefix(nil, lost.Key); it.SeekGE(prefix) && bytes.HasPrefix(it.Key(), prefix) {
			_, _, kept, _ := mvcc.SplitVersion(it.Key(), nil)
			if r.Less(kept) {
				continue
			}
			if len(it.Value()) > 0 { // not a delete
				lost.Kept = kept.Main
			}
		}
		keys = append(keys, lost)
	}
	slices.SortFunc(keys, func(a, b LostKey) int { return bytes.Compare(a.Key, b.Key) })
	return keys, it.Close()
}

// lostRanges returns the ranges of user keys in which damage may have destroyed data.
func (s *salvager) lostRanges() (ranges []KeyRange) {
	lower, upper := mvcc.VersionBounds()
	slices.SortFunc(s.lost, func(a, b span) int { return bytes.Compare(a.from, b.from) })
	var end []byte // of the last range
	for _, l := range s.lost {
		if bytes.Compare(l.from, upper) >= 0 || bytes.Compare(l.to, lower) < 0 || bytes.Compare(l.to, end) <= 0 {
			continue
		}
		if len(ranges) == 0 || bytes.Compare(l.from, end) > 0 {
			ranges = append(ranges, KeyRange{})
			if bytes.Compare(l.from, lower) > 0 {
				ranges[len(ranges)-1].First = mvcc.UserKeyAt(l.from)
			}
		}
		r := &ranges[len(ranges)-1]
		if r.Last, end = nil, l.to; bytes.Compare(end, upper) < 0 {
			r.Last = mvcc.UserKeyAt(end)
		}
	}
	return ranges
}
