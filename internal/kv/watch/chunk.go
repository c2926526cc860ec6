package watch

import (
	"bytes"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// chunk is a part of the event log (the list of changed keys by revision), read from disk and shared by the watches
// that need it. That way the part is read and decoded once, the events of a key range are found through an index, and
// each value is looked up once.
type chunk struct {
	from, next mvcc.Revision           // it contains all events with from <= revision < next
	events     []chunkEvent            // ordered by revision
	lastWatch  atomic.Pointer[watcher] // the watch that used the chunk last
	shared     atomic.Bool             // more than one watch has used it
	cacheRoom  atomic.Int64            // bytes of versions that may still be cached in events

	sort  sync.Once
	byKey []int32 // indexes of events, ordered by key, then by revision; set by sort
}

type chunkEvent struct {
	mvcc.Event
	version atomic.Pointer[event] // nil: not read yet, or not cached
}

// indexOf returns the index of the first event at revision r or later.
func (c *chunk) indexOf(r mvcc.Revision) int {
	return sort.Search(len(c.events), func(i int) bool { return !c.events[i].Less(r) })
}

func (c *chunk) contains(r mvcc.Revision) bool { return !r.Less(c.from) && r.Less(c.next) }

// inSpan returns the indexes >= n of the events whose keys are in s, in ascending order.
// ok is false if s matches more than a quarter of the chunk's events: a full scan is then
// cheaper.
func (c *chunk) inSpan(s keyrange.Span, n int) (list []int32, ok bool) {
	c.sort.Do(func() {
		c.byKey = make([]int32, len(c.events))
		for i := range c.byKey {
			c.byKey[i] = int32(i)
		}
		slices.SortStableFunc(c.byKey, func(a, b int32) int { return bytes.Compare(c.events[a].Key, c.events[b].Key) })
	})
	place := func(key []byte) int {
		return sort.Search(len(c.byKey), func(i int) bool { return bytes.Compare(c.events[c.byKey[i]].Key, key) >= 0 })
	}
	lo, hi := place(s.From), len(c.byKey)
	if s.To != nil {
		hi = max(lo, place(s.To))
	}
	if 4*(hi-lo) > len(c.events) {
		return nil, false
	}
	for _, i := range c.byKey[lo:hi] {
		if int(i) >= n {
			list = append(list, i)
		}
	}
	slices.Sort(list)
	return list, true
}

// chunkCache caches recently read parts of the event log for as long as any watch is
// catching up.
type chunkCache struct {
	mu      sync.Mutex
	entries []*chunkEntry // the most recently used is last
	reads   int           // number of chunks read, for tests
}

// chunkEntry is the cache entry for one part of the event log, which may still be loading
// from disk.
type chunkEntry struct {
	from  mvcc.Revision
	done  chan struct{} // closed once chunk and err are set
	chunk *chunk
	err   error
}

// These constants, with Limits.Events and Limits.Bytes, bound the memory
// of the cache.
const (
	maxChunks       = 4
	chunkCacheBytes = 4 << 20 // bytes of versions that one chunk caches
)

// get returns the part of the event log that contains the given revision, for use by w.
// On a cache miss it calls read(); concurrent callers wait for the result.
func (cs *chunkCache) get(at mvcc.Revision, w *watcher, read func() (*chunk, error)) (*chunk, error) {
	r, mustRead := cs.find(at)
	if mustRead {
		if r.chunk, r.err = read(); r.err != nil {
			cs.remove(r)
		}
		close(r.done)
	}
	<-r.done
	if r.err != nil {
		return nil, r.err
	}
	if previous := r.chunk.lastWatch.Swap(w); previous != nil && previous != w {
		r.chunk.shared.Store(true)
	}
	return r.chunk, nil
}

// find returns the cache entry for the part of the event log that contains the given revision. On a miss, it adds an
// empty entry that starts at that revision and sets mustRead: the caller must then fill the entry from disk.
func (cs *chunkCache) find(at mvcc.Revision) (r *chunkEntry, mustRead bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for i, r := range cs.entries {
		if r.from != at {
			select {
			case <-r.done:
			default:
				continue // still being read: its end is not known
			}
			if r.chunk == nil || !r.chunk.contains(at) {
				continue
			}
		}
		cs.entries = append(slices.Delete(cs.entries, i, i+1), r)
		return r, false
	}
	if len(cs.entries) == maxChunks {
		cs.entries = slices.Delete(cs.entries, 0, 1)
	}
	cs.reads++
	r = &chunkEntry{from: at, done: make(chan struct{})}
	cs.entries = append(cs.entries, r)
	return r, true
}

// remove removes a cache entry whose part of the event log could not be read, so that the next caller tries again.
func (cs *chunkCache) remove(r *chunkEntry) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.entries = slices.DeleteFunc(cs.entries, func(o *chunkEntry) bool { return o == r })
}

func (cs *chunkCache) clear() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.entries = nil
}

// readChunk reads the event log for the revisions [from, current]. It stops early when it
// reaches the limits.
func readChunk(db *pebble.DB, from mvcc.Revision, current int64, limits *Limits) (*chunk, error) {
	c := &chunk{from: from, next: mvcc.Revision{Main: current + 1}}
	c.cacheRoom.Store(chunkCacheBytes)
	var events []mvcc.Event
	size, first := 0, true
	lower, upper := mvcc.EventBounds(mvcc.Revision{})
	err := mvcc.VisitEntries(db, lower, upper, func(it *pebble.Iterator) (bool, error) {
		if first {
			// Seek to the event log record that contains the first wanted revision. The record may start earlier.
			first = false
			if it.SeekLT(mvcc.AppendEventKey(nil, mvcc.Revision{Main: from.Main, Sub: from.Sub + 1})) || it.First() {
				return true, nil
			}
		}
		record, err := it.ValueAndErr()
		if err != nil {
			return false, err
		}
		if events, err = mvcc.AppendEvents(events[:0], it.Key(), bytes.Clone(record)); err != nil {
			return false, err
		}
		for _, e := range events {
			switch {
			case e.Less(c.from):
				continue
			case !e.Less(c.next):
				return false, nil
			case len(c.events) >= limits.Events || size >= limits.Bytes:
				c.next = e.Revision
				return false, nil
			}
			c.events = append(c.events, chunkEvent{Event: e})
			size += len(e.Key)
		}
		it.Next()
		return true, nil
	})
	return c, err
}
