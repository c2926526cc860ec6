package mvcc

import (
	"bytes"
	"hash/maphash"
)

// This file caches the latest metadata of every key written since a certain Raft index. All earlier writes have been
// flushed, so on a cache miss the applier can skip the memtables and search only the SSTables. That is much cheaper: a
// memtable search touches about twenty cache lines, while an SSTable's bloom filter rules out most new keys with one.
//
// The cache has two tables, young and old, and all writes go to the young one. When the young table has reached
// [Recent.KeepBytes] and its starting index is durable, the old table is emptied and the two are swapped. Growth beyond
// KeepBytes is bounded by the size of the memtables, which hold the same keys.
//
// Only the applier uses the cache. It is recreated when the database is replaced.
//
// An Apply call that changes very many keys, such as a delete of all keys, is not cached. Instead the database is
// flushed and the cache is emptied.

// RecentEntry is the metadata of a key's newest version. Its Version is 0 if the key is deleted.
type RecentEntry struct {
	Meta
	// main and sub are the two parts of the revision. They are not stored as an Revision, whose padding would make
	// each entry 8 bytes larger.
	main          int64
	sub, valueLen uint32
}

// RecentEntryOf returns the metadata of c.
func RecentEntryOf(c *Change) RecentEntry {
	return RecentEntry{c.Meta, c.Main, c.Sub, uint32(c.ValueLen())}
}

// Change returns e as an [Change] whose Key and Value are nil.
func (e RecentEntry) Change() Change {
	return Change{Revision: Revision{Main: e.main, Sub: e.sub}, Meta: e.Meta, omitted: int(e.valueLen)}
}

// Recent holds the metadata of recently written keys.
type Recent struct {
	young, old table
	seed       maphash.Seed

	KeepBytes  int  // size of the young table below which no keys are evicted
	Limit      int  // maximum number of changes cached in one Apply call
	Added      int  // number of changes cached in the current call
	Overflowed bool // there were more than Limit: don't use the cache until it is created anew
}

// NewRecent returns an empty cache for a database that is durable up to the given applied index. The cache always retains the
// most recently written keys, up to keepBytes.
func NewRecent(applied uint64, keepBytes int) Recent {
	return Recent{
		young: newTable(applied), old: newTable(applied), seed: maphash.MakeSeed(),
		KeepBytes: keepBytes, Limit: maxChanges,
	}
}

// maxChanges limits the cache of key metadata to this many changes per Apply call, or about 24 MiB.
const maxChanges = 1 << 18

// Add caches the key metadata of changes that were just written to Pebble. If there are
// too many, it sets r.Overflowed instead.
func (r *Recent) Add(changes []Change) {
	if r.Added += len(changes); r.Added > r.Limit {
		r.Overflowed = true
		return
	}
	for i := range changes {
		r.put(changes[i].Key, RecentEntryOf(&changes[i]))
	}
}

// Flushed reports the store's durable and applied Raft indexes to the cache. Unless the cache is small, it evicts the
// older of its two hash tables once all keys in that table are on disk.
func (r *Recent) Flushed(durable, applied uint64) {
	if durable < r.young.from || r.young.bytes() < r.KeepBytes {
		return
	}
	r.old, r.young = r.young, r.old
	r.young.reset(applied)
}

// Get returns the metadata of key, if it is cached.
func (r *Recent) Get(key []byte) (RecentEntry, bool) {
	hash := maphash.Bytes(r.seed, key)
	for _, t := range []*table{&r.young, &r.old} {
		if i, _ := t.find(key, hash); i >= 0 {
			return t.metas[i], true
		}
	}
	return RecentEntry{}, false
}

// put stores the metadata of key, which it copies. Version 0 means deleted.
func (r *Recent) put(key []byte, m RecentEntry) { r.young.put(key, maphash.Bytes(r.seed, key), m) }

// table maps keys to their metadata. Its elements contain no pointers, so the garbage
// collector does not have to scan it.
type table struct {
	from uint64 // the table has the keys of all commands applied after this index, until the next table begins

	index  map[uint32]int32 // positions in metas, by the hash of the key; a colliding key takes the next free number
	metas  []RecentEntry
	keys   []byte // all keys, in the order of metas
	bounds []int  // key i is keys[bounds[i]:bounds[i+1]]
}

func newTable(from uint64) table {
	return table{from: from, index: map[uint32]int32{}, bounds: []int{0}}
}

// bytes returns the approximate memory use of the table.
func (t *table) bytes() int {
	const perKey = 64 // in index, metas and bounds
	return len(t.keys) + perKey*len(t.metas)
}

// find returns the position of key in t.metas, or -1 if the key is missing. slot is the
// number under which t.index has the key, or would store it.
func (t *table) find(key []byte, hash uint64) (i int32, slot uint32) {
	for slot = uint32(hash); ; slot++ {
		i, ok := t.index[slot]
		if !ok {
			return -1, slot
		}
		if bytes.Equal(t.keys[t.bounds[i]:t.bounds[i+1]], key) {
			return i, slot
		}
	}
}

func (t *table) put(key []byte, hash uint64, m RecentEntry) {
	i, slot := t.find(key, hash)
	if i >= 0 {
		t.metas[i] = m
		return
	}
	t.index[slot] = int32(len(t.metas))
	t.metas = append(t.metas, m)
	t.keys = append(t.keys, key...)
	t.bounds = append(t.bounds, len(t.keys))
}

// reset empties the table. It keeps the memory unless most of it was unused.
func (t *table) reset(from uint64) {
	if 8*len(t.metas) < cap(t.metas) || 8*len(t.keys) < cap(t.keys) {
		*t = newTable(from)
		return
	}
	clear(t.index)
	t.from, t.metas, t.keys, t.bounds = from, t.metas[:0], t.keys[:0], t.bounds[:1]
}
