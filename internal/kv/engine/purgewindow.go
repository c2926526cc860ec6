package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// purge deletes the history made obsolete by a compaction at the given revision. Like etcd, it keeps the key versions
// visible at that revision and all later ones. It also keeps that revision's own writes, including tombstones, for
// watches that start there.
//
// To find what to delete, purge reads the event log, which lists changed keys by revision, one purgeWindow at a time. A
// window's records are deleted in the same batch as its last key version, so purge can resume after a restart.
func (p *purger) purge(compacted int64) error {
	p.pacer.resume(&p.database.load)
	for from := mvcc.AppendEventKey(nil, mvcc.Revision{}); from != nil; {
		w := purgeWindow{p: p, compacted: compacted, keys: map[string]*purgeKey{}}
		if err := w.read(from); err != nil {
			return err
		}
		if err := w.delete(); err != nil {
			return err
		}
		from = w.next
	}
	return nil
}

// purgeWindow is a part of the event log (the list of changed keys by revision) whose compacted key versions are
// deleted together. Processing the event log in parts bounds memory use.
type purgeWindow struct {
	p         *purger
	compacted int64
	keys      map[string]*purgeKey
	size      int    // approximate memory use in bytes
	first     []byte // key of the first record read; nil: none
	keepFrom  []byte // key of the first record that must be kept, because it has changes at or after compacted; nil: none
	next      []byte // where the next window starts; nil: this is the last one
	batch     *pebble.Batch
	started   time.Time
	key       []byte      // reused buffer
	reader    mvcc.Reader // used to decode index entries
}

// purgeKey summarizes the changes of one key in a part of the event log, to decide which
// of its versions a compaction deletes. Changes after the compacted revision are left
// out.
type purgeKey struct {
	newest  mvcc.Revision // last change in the window
	deleted bool          // newest is a tombstone
	created bool          // newest has created the key, and is its only change in the window
}

// obsoleteVersion is a key version that the purge deletes. The lengths are those of the stored values of the
// version and of its index entry, or 0 if they are unknown.
type obsoleteVersion struct {
	rev                  mvcc.Revision
	versionLen, indexLen int
}

// read loads event log records into w, starting at the given Pebble key, until w reaches
// its memory limit or the records pass the compacted revision.
func (w *purgeWindow) read(from []byte) error {
	var events []mvcc.Event
	end := mvcc.AppendEventKey(nil, mvcc.Revision{Main: w.compacted + 1})
	return mvcc.VisitEntries(w.p.database.DB, from, end, func(it *pebble.Iterator) (bool, error) {
		if err := w.p.ctx.Err(); err != nil {
			return false, err
		}
		if w.size >= w.p.e.Purge.Window {
			w.next = bytes.Clone(it.Key())
			return false, nil
		}
		record, err := it.ValueAndErr()
		if err != nil {
			return false, fmt.Errorf("read the event log: %w", err)
		}
		if events, err = mvcc.AppendEvents(events[:0], it.Key(), record); err != nil {
			return false, err
		}
		last := int64(0)
		for _, e := range events {
			if last = e.Main; last <= w.compacted {
				w.addEvent(e)
			}
		}
		if w.first == nil {
			w.first = bytes.Clone(it.Key())
		}
		if w.keepFrom == nil && last >= w.compacted {
			w.keepFrom = bytes.Clone(it.Key())
		}
		w.pace()
		it.Next()
		return true, nil
	})
}

// pace throttles the deletion of compacted history, unless a later compaction is already waiting.
func (w *purgeWindow) pace() {
	if d := w.p.database; d.State.Load().purgeLimit() == w.compacted {
		w.started = w.started.Add(w.p.pacer.pace(&d.load, pauseRatio))
	}
}

func (w *purgeWindow) addEvent(e mvcc.Event) {
	k := w.keys[string(e.Key)]
	if k == nil {
		k = &purgeKey{created: e.Created}
		w.keys[string(e.Key)] = k
		w.size += len(e.Key) + 100
	} else {
		k.created = false
		w.size += 32 // for an obsoleteVersion
	}
	k.newest, k.deleted = e.Revision, e.Deleted
}

// delete deletes the compacted versions of the keys in w.keys, and then the event log
// records of w that are no longer needed.
func (w *purgeWindow) delete() (err error) {
	// Visit the keys in the order of the database, so that each search starts near
	// the previous one.
	it, err := w.p.database.DB.NewIter(nil)
	if err != nil {
		return fmt.Errorf("find versions: %w", err)
	}
	w.batch, w.started = w.p.database.DB.NewBatch(), time.Now()
	defer func() { err = cmp.Or(err, it.Close(), w.batch.Close()) }()
	maps.DeleteFunc(w.keys, func(_ string, k *purgeKey) bool { return k.created }) // nothing to delete
	for _, user := range slices.Sorted(maps.Keys(w.keys)) {
		if err := w.removeVersions(it, []byte(user), w.keys[user]); err != nil {
			return fmt.Errorf("key %q: %w", user, err)
		}
		w.pace()
	}
	if err := w.removeRecords(); err != nil {
		return err
	}
	return w.flush()
}

// removeRecords deletes the event log records that this step of the purge has read, except those that a later
// compaction or a watch still needs.
func (w *purgeWindow) removeRecords() error {
	end := w.keepFrom
	if end == nil {
		end = w.next
	}
	if w.first == nil || end == nil || bytes.Compare(w.first, end) >= 0 {
		return nil
	}
	return w.batch.DeleteRange(w.first, end, nil)
}

// removeVersions deletes a key's compacted versions and their index entries, oldest first. Each tombstone records the
// size of what it deletes; see purger.measureUnmerged.
func (w *purgeWindow) removeVersions(it *pebble.Iterator, user []byte, k *purgeKey) error {
	prefix := mvcc.AppendPrefix(w.key[:0], user)
	w.key = mvcc.AppendSuffix(prefix, k.newest)
	obsolete, err := w.findObsolete(it, k)
	if err != nil {
		return err
	}
	for _, v := range slices.Backward(obsolete) {
		w.key = mvcc.AppendSuffix(w.key[:len(prefix)], v.rev)
		w.p.deleted.Add(int64(len(w.key) + v.versionLen))
		if err := w.p.database.deleteVersion(w.batch, w.key, v); err != nil {
			return err
		}
		if w.batch.Len() >= w.p.e.Purge.Batch {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// findObsolete returns the versions of a key that must be deleted, newest first. w.key must be the Pebble key of the
// version k.newest.
//
// It reads the keys-only index if there is one, because that has no values. The index can also list versions that an
// older release has deleted without updating it. Those entries must be deleted too, or one of them would become the key's
// newest.
func (w *purgeWindow) findObsolete(it *pebble.Iterator, k *purgeKey) (obsolete []obsoleteVersion, err error) {
	indexed := w.p.database.Index.Complete()
	if indexed {
		mvcc.ToIndexKey(w.key)
	}
	for it.SeekPrefixGE(w.key); it.Valid(); it.Next() {
		_, _, rev, ok := mvcc.SplitVersion(it.Key(), nil)
		if !ok {
			return nil, fmt.Errorf("damaged store: %x is not the key of a version", it.Key())
		}
		if rev.Main >= w.compacted || rev == k.newest && !k.deleted {
			continue
		}
		stored := it.LazyValue()
		v := obsoleteVersion{rev: rev, versionLen: stored.Len()}
		if indexed && stored.Len() > 0 {
			c, err := w.reader.Decode(it)
			if err != nil {
				return nil, err
			}
			head := mvcc.AppendValue(make([]byte, 0, mvcc.MaxMetaLen), c.Main, c.Meta, nil)
			v.versionLen, v.indexLen = len(head)+c.ValueLen(), stored.Len()
		}
		obsolete = append(obsolete, v)
	}
	return obsolete, it.Error()
}

// flush writes the collected deletes to Pebble, then pauses to leave room for other work.
func (w *purgeWindow) flush() error {
	if w.batch.Empty() {
		return nil
	}
	if step := w.p.e.Purge.BeforeBatch; step != nil {
		if err := step(w.p.ctx.Done()); err != nil {
			return err
		}
	}
	if err := w.p.e.Failure(); err != nil {
		return err
	}
	if err := w.p.database.apply(w.batch); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	closeQuietly(w.batch)
	w.batch = w.p.database.DB.NewBatch()
	err := w.p.pause(time.Since(w.started))
	w.started = time.Now()
	w.p.pacer.resume(&w.p.database.load)
	return err
}
