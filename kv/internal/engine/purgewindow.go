package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/kv/internal/mvcc"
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
	first    mvcc.Revision   // first change in the window
	newest   mvcc.Revision   // last change in the window
	created  bool            // the key did not exist before first
	deleted  bool            // newest is a tombstone
	obsolete []mvcc.Revision // versions to delete, oldest first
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
		k = &purgeKey{first: e.Revision, created: e.Created}
		w.keys[string(e.Key)] = k
		w.size += len(e.Key) + 160
	} else if k.newest.Main < w.compacted {
		k.obsolete = append(k.obsolete, k.newest)
		w.size += 16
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
	maps.DeleteFunc(w.keys, func(_ string, k *purgeKey) bool { return k.created && k.newest == k.first }) // nothing to delete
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

// removeVersions deletes a key's compacted versions, oldest first. They are the versions listed in k, plus any older
// version that survived the previous compaction.
func (w *purgeWindow) removeVersions(it *pebble.Iterator, user []byte, k *purgeKey) error {
	prefix := mvcc.AppendPrefix(w.key[:0], user)
	w.key = prefix
	earlier, err := w.findEarlier(it, k)
	if err != nil {
		return err
	}
	k.obsolete = append(earlier, k.obsolete...)
	if k.deleted && k.newest.Main < w.compacted {
		k.obsolete = append(k.obsolete, k.newest)
	}
	for _, rev := range k.obsolete {
		w.key = mvcc.AppendSuffix(w.key[:len(prefix)], rev)
		if err := w.remove(w.key); err != nil {
			return err
		}
	}
	return nil
}

// findEarlier returns the versions of a key before k.first that must be deleted, oldest first. w.key must hold the
// key's prefix. There are none if k.first created the key: only a tombstone can precede a creation, and tombstones are
// deleted separately.
//
// There is usually one such version. The keys-only index can list more, if an older release has deleted history without
// updating the index. Those entries must be deleted too, or one of them would become the key's newest.
//
// In a store with blob files, findEarlier also counts the garbage in those files, which saves a second seek for each
// key. For each version older than k.newest whose value is large, it adds the value's size to purger.garbage.
func (w *purgeWindow) findEarlier(it *pebble.Iterator, k *purgeKey) (earlier []mvcc.Revision, err error) {
	from, indexed := k.first, w.p.database.Index.Complete()
	countGarbage := indexed && w.p.e.separates(w.p.database)
	if countGarbage {
		from = k.newest
	} else if k.created {
		return nil, nil // skip the seek, which might read a block from disk
	}
	w.key = mvcc.AppendSuffix(w.key, from)
	if indexed {
		mvcc.ToIndexKey(w.key)
	}
	for it.SeekPrefixGE(w.key); it.Valid(); it.Next() {
		_, _, rev, ok := mvcc.SplitVersion(it.Key(), nil)
		switch {
		case !ok:
			return nil, fmt.Errorf("damaged store: %x is not the key of a version", it.Key())
		case k.created || !rev.Less(k.first):
		case rev.Main >= w.compacted:
			return nil, nil
		default:
			earlier = append(earlier, rev)
		}
		if countGarbage && rev != k.newest {
			c, err := w.reader.Decode(it)
			if err != nil {
				return nil, err
			}
			if c.ValueLen() >= SeparatedValue {
				w.p.garbage += uint64(c.ValueLen())
			}
		}
	}
	slices.Reverse(earlier)
	return earlier, it.Error()
}

// remove deletes a key version and its index entry, given the Pebble key of either.
func (w *purgeWindow) remove(key []byte) error {
	if err := w.p.database.deleteVersion(w.batch, key); err != nil {
		return err
	}
	if w.batch.Len() < w.p.e.Purge.Batch {
		return nil
	}
	return w.flush()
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
	d := w.p.database
	d.overlapUntil.Store(d.load.flushes.Load() + mergeDepth + 1) // by then, these deletes are due for a merge
	w.p.unmerged += uint64(w.batch.Len())
	if err := d.apply(w.batch); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	closeQuietly(w.batch)
	w.batch = w.p.database.DB.NewBatch()
	err := w.p.pause(time.Since(w.started))
	w.started = time.Now()
	w.p.pacer.resume(&w.p.database.load)
	return err
}
