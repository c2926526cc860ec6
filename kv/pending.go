package kv

import (
	"bytes"
	"slices"
	"unsafe"

	"github.com/musterhq/muster/internal/etcd/keyrange"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// pending holds the changes of the current Apply call until they are written to
// Pebble. Commands read the changes of earlier commands from here.
//
// The byte slices alias the commands, so reset must run before Apply returns.
//
// The changes are indexed on the first lookup. A command that deletes many keys is
// often alone in its call, and then no lookup happens.
type pending struct {
	changes    []mvcc.Change
	extraBytes int              // approximate memory use of the changes, without the bytes of the commands
	imported   bool             // some changes come from another store, so version 1 need not mean that the key was created
	older      []int32          // for each indexed change, the index of the previous change of its key, or -1
	newest     map[string]int32 // index of the newest change of each key; the map keys alias changes
	byKey      sortedIndexes    // index of the oldest change of each key, sorted by key
	arena      arena            // copies of keys and values that are not part of a command
}

func (p *pending) reset() {
	if cap(p.changes) > maxKeptChanges {
		*p = pending{}
		return
	}
	clear(p.changes) // let the commands be garbage collected
	p.changes, p.older, p.extraBytes, p.imported = p.changes[:0], p.older[:0], 0, false
	clear(p.newest)
	p.byKey.reset()
	p.arena.reset()
}

// maxKeptChanges bounds the memory that is reused by the next Apply call.
const maxKeptChanges = 64 << 10

// unsafeString returns b as a string without copying it. b must not be modified
// while the string is in use, which here is until reset.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// add appends a change. Its key and value must not be modified until reset.
func (p *pending) add(c mvcc.Change) {
	if c.Deleted() {
		p.extraBytes += mvcc.BatchBytes(c.Key, nil)
	}
	p.changes = append(p.changes, c)
}

// index brings the lookup structures p.older, p.newest and p.byKey up to date with
// p.changes.
func (p *pending) index() {
	if p.newest == nil {
		p.newest = make(map[string]int32)
	}
	for i := len(p.older); i < len(p.changes); i++ {
		key := unsafeString(p.changes[i].Key)
		older, changed := p.newest[key]
		if !changed {
			older = -1
			p.byKey.add(int32(i))
		}
		p.older = append(p.older, older)
		p.newest[key] = int32(i)
	}
}

// versionAt returns the newest pending change of key at or before revision rev, or nil if
// there is no such change.
func (p *pending) versionAt(key []byte, rev int64) *mvcc.Change {
	if len(p.changes) == 0 {
		return nil
	}
	p.index()
	i, ok := p.newest[unsafeString(key)]
	for ; ok && i >= 0; i = p.older[i] {
		if c := &p.changes[i]; c.Main <= rev {
			return c
		}
	}
	return nil
}

// countChange returns by how much the pending changes up to revision rev raise the number of
// keys in s. No change may be imported.
func (p *pending) countChange(s keyrange.Span, rev int64) (n int64) {
	for _, first := range p.keysIn(s) {
		oldest := &p.changes[first]
		if oldest.Main > rev {
			continue
		}
		if oldest.Version != 1 { // the key existed before
			n--
		}
		if !p.versionAt(oldest.Key, rev).Deleted() {
			n++
		}
	}
	return n
}

// rollback removes all changes but the first n.
func (p *pending) rollback(n int) {
	for i := len(p.older) - 1; i >= n; i-- {
		if key := unsafeString(p.changes[i].Key); p.older[i] >= 0 {
			p.newest[key] = p.older[i]
		} else {
			delete(p.newest, key)
		}
	}
	if len(p.older) > n {
		p.older = p.older[:n]
		p.byKey.truncate(int32(n))
	}
	clear(p.changes[n:])
	p.changes = p.changes[:n]
}

// keysIn returns the index of the oldest change of each changed key in s, sorted by key. The
// result is valid until the next call of add.
func (p *pending) keysIn(s keyrange.Span) []int32 {
	p.index()
	p.byKey.sort(func(a, b int32) int { return bytes.Compare(p.changes[a].Key, p.changes[b].Key) })
	byKey := func(i int32, key []byte) int { return bytes.Compare(p.changes[i].Key, key) }
	keys := p.byKey.indexes
	from, _ := slices.BinarySearchFunc(keys, s.From, byKey)
	if keys = keys[from:]; s.To == nil {
		return keys
	}
	to, _ := slices.BinarySearchFunc(keys, s.To, byKey)
	return keys[:to]
}

// arena allocates small byte slices from larger blocks. The slices are valid until
// arena.reset is called.
type arena struct{ block []byte }

// These are the size limits, in bytes, of the blocks that an arena allocates. Each new
// block is twice as large as the previous one, up to the maximum.
const (
	minArenaBlock = 1 << 10
	maxArenaBlock = 64 << 10
)

// clone returns a copy of b, which is never nil.
func (a *arena) clone(b []byte) []byte {
	if cap(a.block)-len(a.block) < len(b) {
		size := min(max(2*cap(a.block), minArenaBlock), maxArenaBlock)
		a.block = make([]byte, 0, max(size, len(b)))
	}
	n := len(a.block)
	a.block = append(a.block, b...)
	return a.block[n:len(a.block):len(a.block)]
}

// reset allows the newest block to be reused.
func (a *arena) reset() {
	if cap(a.block) > maxArenaBlock {
		a.block = nil
	}
	a.block = a.block[:0]
}

// sortedIndexes keeps indexes in sorted order. New ones are sorted in when the
// order is next needed. For a few new indexes this takes one binary search each,
// and moves the indexes behind them.
type sortedIndexes struct {
	indexes []int32
	sorted  int // indexes[:sorted] is in order
}

func (s *sortedIndexes) add(i int32) { s.indexes = append(s.indexes, i) }

// sort sorts the indexes that were added since the last call.
func (s *sortedIndexes) sort(compare func(a, b int32) int) {
	old, end := s.indexes[:s.sorted], len(s.indexes)
	if len(old) == end {
		return
	}
	slices.SortFunc(s.indexes[s.sorted:], compare)
	added := slices.Clone(s.indexes[s.sorted:])
	for _, i := range slices.Backward(added) {
		before, _ := slices.BinarySearchFunc(old, i, compare)
		end -= copy(s.indexes[end-(len(old)-before):], old[before:])
		end--
		s.indexes[end], old = i, old[:before]
	}
	s.sorted = len(s.indexes)
}

// truncate removes all indexes >= n.
func (s *sortedIndexes) truncate(n int32) {
	at, sorted := s.indexes[:0], 0
	for place, i := range s.indexes {
		if i >= n {
			continue
		}
		if at = append(at, i); place < s.sorted {
			sorted++
		}
	}
	s.indexes, s.sorted = at, sorted
}

func (s *sortedIndexes) reset() { s.indexes, s.sorted = s.indexes[:0], 0 }
