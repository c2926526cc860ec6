package engine

import (
	"bytes"
	"slices"
	"unsafe"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Pending holds the changes of the current Apply call until they are written to
// Pebble. Commands read the changes of earlier commands from here.
//
// The byte slices alias the commands, so Reset must run before Apply returns.
//
// The changes are indexed on the first lookup. A command that deletes many keys is
// often alone in its call, and then no lookup happens.
type Pending struct {
	Changes    []mvcc.Change
	ExtraBytes int              // approximate memory use of the changes, without the bytes of the commands
	Imported   bool             // some changes come from another store, so version 1 need not mean that the key was created
	older      []int32          // for each indexed change, the index of the previous change of its key, or -1
	newest     map[string]int32 // index of the newest change of each key; the map keys alias changes
	byKey      sortedIndexes    // index of the oldest change of each key, sorted by key
	Arena      Arena            // copies of keys and values that are not part of a command
}

// Reset removes all changes.
func (p *Pending) Reset() {
	if cap(p.Changes) > MaxKeptChanges {
		*p = Pending{}
		return
	}
	clear(p.Changes) // let the commands be garbage collected
	p.Changes, p.older, p.ExtraBytes, p.Imported = p.Changes[:0], p.older[:0], 0, false
	clear(p.newest)
	p.byKey.reset()
	p.Arena.reset()
}

// MaxKeptChanges is the largest capacity, in changes, of a buffer that is kept for reuse by the next Apply call.
const MaxKeptChanges = 64 << 10

// unsafeString returns b as a string without copying it. b must not be modified
// while the string is in use, which here is until Reset.
func unsafeString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// Add appends a change. Its key and value must not be modified until Reset.
func (p *Pending) Add(c mvcc.Change) {
	if c.Deleted() {
		p.ExtraBytes += mvcc.BatchBytes(c.Key, nil)
	}
	p.Changes = append(p.Changes, c)
}

// index brings the lookup structures p.older, p.newest and p.byKey up to date with
// p.Changes.
func (p *Pending) index() {
	if p.newest == nil {
		p.newest = make(map[string]int32)
	}
	for i := len(p.older); i < len(p.Changes); i++ {
		key := unsafeString(p.Changes[i].Key)
		older, changed := p.newest[key]
		if !changed {
			older = -1
			p.byKey.add(int32(i))
		}
		p.older = append(p.older, older)
		p.newest[key] = int32(i)
	}
}

// VersionAt returns the newest pending change of key at or before revision rev, or nil if
// there is no such change.
func (p *Pending) VersionAt(key []byte, rev int64) *mvcc.Change {
	if len(p.Changes) == 0 {
		return nil
	}
	p.index()
	i, ok := p.newest[unsafeString(key)]
	for ; ok && i >= 0; i = p.older[i] {
		if c := &p.Changes[i]; c.Main <= rev {
			return c
		}
	}
	return nil
}

// countChange returns the net number of keys that the pending changes up to revision rev add to s. It assumes that
// Version 1 means a new key, which does not hold for changes imported from another store.
func (p *Pending) countChange(s keyrange.Span, rev int64) (n int64) {
	for _, first := range p.keysIn(s) {
		oldest := &p.Changes[first]
		if oldest.Main > rev {
			continue
		}
		if oldest.Version != 1 { // the key existed before
			n--
		}
		if !p.VersionAt(oldest.Key, rev).Deleted() {
			n++
		}
	}
	return n
}

// Rollback removes all changes but the first n.
func (p *Pending) Rollback(n int) {
	for i := len(p.older) - 1; i >= n; i-- {
		if key := unsafeString(p.Changes[i].Key); p.older[i] >= 0 {
			p.newest[key] = p.older[i]
		} else {
			delete(p.newest, key)
		}
	}
	if len(p.older) > n {
		p.older = p.older[:n]
		p.byKey.truncate(int32(n))
	}
	clear(p.Changes[n:])
	p.Changes = p.Changes[:n]
}

// keysIn returns an index into p.Changes for each changed key in s, in key order. Each index refers to the key's oldest
// change. The result is valid until the next call to Add.
func (p *Pending) keysIn(s keyrange.Span) []int32 {
	p.index()
	p.byKey.sort(func(a, b int32) int { return bytes.Compare(p.Changes[a].Key, p.Changes[b].Key) })
	byKey := func(i int32, key []byte) int { return bytes.Compare(p.Changes[i].Key, key) }
	keys := p.byKey.indexes
	from, _ := slices.BinarySearchFunc(keys, s.From, byKey)
	if keys = keys[from:]; s.To == nil {
		return keys
	}
	to, _ := slices.BinarySearchFunc(keys, s.To, byKey)
	return keys[:to]
}

// Arena allocates small byte slices from larger blocks. The slices are valid until
// the arena is reset.
type Arena struct{ block []byte }

// These are the size limits, in bytes, of the blocks that an arena allocates. Each new
// block is twice as large as the previous one, up to the maximum.
const (
	minArenaBlock = 1 << 10
	maxArenaBlock = 64 << 10
)

// Clone returns a non-nil copy of b.
func (a *Arena) Clone(b []byte) []byte {
	if cap(a.block)-len(a.block) < len(b) {
		if len(b) >= minArenaBlock {
			return slices.Clip(bytes.Clone(b)) // a new block would have to be zeroed, and may stay half empty
		}
		size := min(max(2*cap(a.block), minArenaBlock), maxArenaBlock)
		a.block = make([]byte, 0, size)
	}
	n := len(a.block)
	a.block = append(a.block, b...)
	return a.block[n:len(a.block):len(a.block)]
}

// reset allows the newest block to be reused.
func (a *Arena) reset() {
	if cap(a.block) > maxArenaBlock {
		a.block = nil
	}
	a.block = a.block[:0]
}

// sortedIndexes is a lazily sorted list of indexes. New indexes are appended, and moved into place when the order is
// next needed. If there are only a few, each is inserted by binary search.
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

// truncate removes all indexes >= n. The sorted prefix stays sorted: the indexes in the unsorted tail are the highest,
// so if the prefix loses an element, the whole tail is removed too.
func (s *sortedIndexes) truncate(n int32) {
	s.indexes = slices.DeleteFunc(s.indexes, func(i int32) bool { return i >= n })
	s.sorted = min(s.sorted, len(s.indexes))
}

func (s *sortedIndexes) reset() { s.indexes, s.sorted = s.indexes[:0], 0 }
