package mvcc

import (
	"encoding/binary"
	"slices"
	"sync"
)

// ChangeCache keeps the latest key changes in memory, in order, until backups have uploaded them. On disk they are
// scattered among older versions, and are many times more expensive to read.
//
// The cache is empty unless this member uploads the backups. It may lack any revision, but has each revision completely
// or not at all. The zero value is ready, and any goroutine may use it.
type ChangeCache struct {
	mu     sync.Mutex
	read   int64 // the last revision that a reader has asked for; 0: keep no changes
	blocks []changeBlock
	bytes  int // capacity of blocks
}

// changeBlock has the changes of consecutive revisions. Its data is only appended to, so readers
// need no lock. Each change has this form, with lengths and numbers as uvarints:
//
//	+--------------+------------+--------------+-----+-------------------------------+
//	| main - first | key length | value length | key | value, as a version stores it |
//	+--------------+------------+--------------+-----+-------------------------------+
type changeBlock struct {
	first, last int64
	data        []byte
}

const (
	changeCacheBytes = 48 << 20 // about 160,000 values of 256 bytes
	changeBlockBytes = 256 << 10
)

// Add adds the changes of consecutive, whole revisions, if the cache is in use and has room.
func (c *ChangeCache) Add(changes []Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.read == 0 || len(changes) == 0 {
		return
	}
	size := 0
	for i := range changes {
		size += 3*binary.MaxVarintLen64 + len(changes[i].Key) + MaxMetaLen + len(changes[i].Value)
	}
	b := c.blockFor(changes[0].Main, size)
	if b == nil {
		return
	}
	for i := range changes {
		change := &changes[i]
		head := AppendValue(make([]byte, 0, MaxMetaLen), change.Main, change.Meta, nil)
		for _, number := range [...]int{int(change.Main - b.first), len(change.Key), len(head) + len(change.Value)} {
			b.data = binary.AppendUvarint(b.data, uint64(number))
		}
		b.data, b.last = append(append(append(b.data, change.Key...), head...), change.Value...), change.Main
	}
}

// blockFor returns a cache block with room for size more bytes of key changes, which begin at the revision first. It
// returns nil if the cache is full.
func (c *ChangeCache) blockFor(first int64, size int) *changeBlock {
	if n := len(c.blocks); n > 0 {
		if b := &c.blocks[n-1]; b.last+1 == first && size <= cap(b.data)-len(b.data) {
			return b
		}
	}
	if size = max(size, changeBlockBytes); c.bytes+size > changeCacheBytes {
		return nil
	}
	c.blocks, c.bytes = append(c.blocks, changeBlock{first: first, data: make([]byte, 0, size)}), c.bytes+size
	return &c.blocks[len(c.blocks)-1]
}

// Shipped drops the cached changes up to revision, which are now backed up. If that revision was never read from this
// cache, another member must be the uploader, so Shipped clears and disables the cache until the next
// [ChangeCache.Read].
func (c *ChangeCache) Shipped(revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if revision > c.read {
		c.read, c.blocks, c.bytes = 0, nil, 0
	}
	n := 0
	for ; n < len(c.blocks) && c.blocks[n].last <= revision; n++ {
		c.bytes -= cap(c.blocks[n].data)
	}
	c.blocks = slices.Delete(c.blocks, 0, n)
}

// Read returns the cached key changes, and records that a backup is reading up to the given revision. Calling it
// enables the caching of later changes.
func (c *ChangeCache) Read(last int64) CachedChanges {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read = max(c.read, last)
	return CachedChanges{blocks: slices.Clone(c.blocks)}
}

// CachedChanges reads the content of a [ChangeCache], in ascending order of revisions.
type CachedChanges struct{ blocks []changeBlock }

// SkipTo returns the first cached revision at or after the given one. ok is false if there is none.
func (r *CachedChanges) SkipTo(revision int64) (cached int64, ok bool) {
	for len(r.blocks) > 0 && r.blocks[0].last < revision {
		r.blocks = r.blocks[1:]
	}
	if len(r.blocks) == 0 {
		return 0, false
	}
	return max(revision, r.blocks[0].first), true
}

// Visit calls visit for each change in the revision returned by SkipTo, stopping at the first error. The changes must
// not be modified.
func (r *CachedChanges) Visit(revision int64, visit func(Change) error) error {
	b := &r.blocks[0]
	for sub := uint32(0); len(b.data) > 0; {
		rest := b.data
		var numbers [3]int
		for i := range numbers {
			number, n := binary.Uvarint(rest)
			numbers[i], rest = int(number), rest[n:]
		}
		main, keyEnd, end := b.first+int64(numbers[0]), numbers[1], numbers[1]+numbers[2]
		if main > revision {
			break
		}
		if b.data = rest[end:]; main < revision {
			continue
		}
		c := Change{Key: rest[:keyEnd:keyEnd], Revision: Revision{Main: main, Sub: sub}}
		c.Meta, c.Value, _ = SplitValue(rest[keyEnd:end:end], main)
		if err := visit(c); err != nil {
			return err
		}
		sub++
	}
	return nil
}
