package mvcc

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// HotRanges caches the current contents of a few small, frequently listed key ranges with long histories. Scanning such
// a range is slow, because it must seek past each key's old versions in every Pebble level. For a list of ten keys
// with 2000 versions each, the cache saves more than a quarter of the CPU time, and a fifth of the latency.
//
// Readers add ranges, and the writer keeps them up to date. HotRanges is safe for concurrent use.
type HotRanges struct {
	mu      sync.Mutex
	ranges  []hotRange // the newest is last
	written int64      // the database has no version above this revision, except in a batch that Apply will get
	slow    int        // slow scans since a range was last loaded
}

// hotRange is a frequently read key range, with the newest version of each key cached in memory.
type hotRange struct {
	span     keyrange.Span
	since    int64     // versions is right at this revision and at all later ones
	versions []*Change // sorted; the slice and its elements are immutable
	bytes    int       // of keys and values
	unread   int       // updates since the last read
}

// These are the limits of [HotRanges].
const (
	hotRanges = 8
	hotKeys   = 64        // in one range
	hotBytes  = 128 << 10 // of one range
	hotUnread = 1000      // updates without a read, after which a range is dropped
	hotEvery  = 16        // one in this many slow scans loads its range
	slowSeeks = 3         // seeks past older versions that make a scan slow
)

// Reset empties the cache of key ranges. The database must have no key version above revision rev.
func (h *HotRanges) Reset(rev int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ranges, h.written = nil, rev
}

// Apply updates the cached key ranges. It must be called with all changes that are written to the database, in order,
// before their revisions become visible to readers.
func (h *HotRanges) Apply(changes []Change) {
	if len(changes) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.written = changes[len(changes)-1].Main
	for i := len(h.ranges) - 1; i >= 0; i-- {
		if !h.ranges[i].update(changes) {
			h.ranges = slices.Delete(h.ranges, i, i+1)
		}
	}
}

// update applies the changes to r. It returns false if r must be dropped, for example because a key was created or
// deleted.
func (r *hotRange) update(changes []Change) bool {
	for i := range changes {
		c := &changes[i]
		if !r.span.Contains(c.Key) {
			continue
		}
		at, found := r.search(c.Key)
		if !found || c.Deleted() {
			return false
		}
		r.bytes += len(c.Value) - len(r.versions[at].Value)
		if r.unread++; r.unread > hotUnread || r.bytes > hotBytes {
			return false
		}
		r.versions, r.since = slices.Clone(r.versions), c.Main
		r.versions[at] = c.clone()
	}
	return true
}

func (r *hotRange) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(r.versions, key, func(c *Change, key []byte) int { return bytes.Compare(c.Key, key) })
}

func (c *Change) clone() *Change {
	return &Change{Key: bytes.Clone(c.Key), Value: bytes.Clone(c.Value), Revision: c.Revision, Meta: c.Meta}
}

// Find serves the start of s from the cache, as of revision rev. It returns the cached keys, and the remaining span to
// read from the database; either may be empty. The caller must not modify the returned changes.
func (h *HotRanges) Find(s keyrange.Span, rev int64) (first []*Change, rest keyrange.Span) {
	if s.Empty() {
		return nil, s
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := len(h.ranges) - 1; i >= 0; i-- {
		r := &h.ranges[i]
		if rev < r.since || !r.span.Contains(s.From) {
			continue
		}
		r.unread = 0
		end := r.span.To
		if s.To != nil && bytes.Compare(s.To, end) < 0 {
			end = s.To
		}
		from, _ := r.search(s.From)
		to, _ := r.search(end)
		return r.versions[from:to], keyrange.Span{From: end, To: s.To}
	}
	return nil, s
}

// NoteScan is called after r has scanned all of s at revision rev, with the number of keys found and their total size,
// including values. If the range is small and the scan was slow, NoteScan may read it again to cache it.
func (h *HotRanges) NoteScan(ctx context.Context, r *Reader, s keyrange.Span, rev int64, keys, size int) error {
	if r.cursor.seeks < slowSeeks || keys > hotKeys || size > hotBytes || s.To == nil || !h.wantsRange(rev) {
		return nil
	}
	loaded := hotRange{span: keyrange.Span{From: bytes.Clone(s.From), To: bytes.Clone(s.To)}, since: rev, bytes: size}
	c := r.Scan(ctx, s, rev, WithValues)
	for c.Next() {
		loaded.versions = append(loaded.versions, c.clone())
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if c.Err == nil && h.written <= rev { // otherwise the range may have missed a change
		h.ranges = append(slices.Delete(h.ranges, 0, max(0, len(h.ranges)+1-hotRanges)), loaded)
	}
	return c.Err
}

// wantsRange counts a slow scan at revision rev, and reports whether the scanned key range should be cached.
func (h *HotRanges) wantsRange(rev int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.slow++; h.slow < hotEvery || h.written > rev {
		return false
	}
	h.slow = 0
	return true
}
