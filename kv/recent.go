package kv

import (
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// recent caches the newest metadata of every key that was written since a certain
// Raft index. Everything up to that index is in tables on disk, so the newest
// version of a key that is not cached can only be there. The applier then skips the
// memtables: a search there touches some twenty cache lines, while the bloom
// filters of the tables exclude most new keys with one cache line each.
//
// It consists of two tables. All writes go to the young one. Once the index at
// which the young table began is durable, the old table is emptied and the two
// change places. The memory is bounded by that of the memtables, which contain the
// same keys.
//
// Only the applier uses it. It is created anew when the database is replaced.
//
// An Apply call that changes a very large number of keys, such as one that deletes
// all of them, is not cached. The database is flushed instead, and the cache starts
// empty.
type recent struct {
	young, old recentTable

	limit      int  // maximum number of changes cached in one Apply call
	added      int  // number of changes cached in the current call
	overflowed bool // there were more than limit: don't use the cache until it is created anew
}

func newRecent(applied uint64) recent {
	return recent{young: newRecentTable(applied), old: newRecentTable(applied), limit: maxRecentChanges}
}

// maxRecentChanges is the maximum number of changes per Apply call whose key metadata is
// cached in memory. That many take about 40 MiB.
const maxRecentChanges = 1 << 18

// add caches the key metadata of changes that were just written to Pebble. If there are
// too many, it sets r.overflowed instead.
func (r *recent) add(changes []mvcc.Change) {
	if r.added += len(changes); r.added > r.limit {
		r.overflowed = true
		return
	}
	for i := range changes {
		r.put(changes[i].Key, changes[i].Meta)
	}
}

// resetRecent flushes the database and empties the cache of recently written keys, if the
// last Apply call had too many changes for that cache.
func (s *Store) resetRecent() error {
	a := &s.applier
	if !a.recent.overflowed {
		return nil
	}
	if err := s.flush(a.database); err != nil {
		return err
	}
	most := a.recent.limit
	a.recent = newRecent(a.database.state.Load().applied)
	a.recent.limit = most
	return nil
}

// flushed evicts the older of the cache's two tables once all its keys are on disk. The
// arguments are the store's highest durable Raft index and its applied index.
func (r *recent) flushed(durable, applied uint64) {
	if durable < r.young.from {
		return
	}
	r.old, r.young = r.young, r.old
	r.young.reset(applied)
}

func (r *recent) get(key []byte) (mvcc.Meta, bool) {
	for _, t := range []*recentTable{&r.young, &r.old} {
		if i, ok := t.index[unsafeString(key)]; ok {
			return t.metas[i], true
		}
	}
	return mvcc.Meta{}, false
}

// put stores the metadata of key, which it copies. Version 0 means deleted.
func (r *recent) put(key []byte, m mvcc.Meta) {
	t := &r.young
	if i, ok := t.index[unsafeString(key)]; ok {
		t.metas[i] = m
		return
	}
	t.index[unsafeString(t.keys.clone(key))] = int32(len(t.metas))
	t.metas = append(t.metas, m)
}

type recentTable struct {
	from  uint64           // the table has the keys of all commands applied after this index, until the next table begins
	index map[string]int32 // positions in metas; the strings alias keys
	metas []mvcc.Meta
	keys  arena
}

func newRecentTable(from uint64) recentTable {
	return recentTable{from: from, index: map[string]int32{}}
}

// reset empties the table. It keeps the memory unless most of it was unused.
func (t *recentTable) reset(from uint64) {
	if 8*len(t.metas) < cap(t.metas) {
		*t = newRecentTable(from)
		return
	}
	clear(t.index)
	t.from, t.metas, t.keys = from, t.metas[:0], arena{}
}
