package watch

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Limits bound the memory and the work of watches. Tests lower them.
type Limits struct {
	Queue     int // bytes of committed changes that wait to be dispatched; the watches of any further changes read them from disk
	Tail      int // bytes of dispatched changes kept in memory, not counting the newest commit; see Hub.tailLimit
	Inline    int // number of affected watches up to which Apply itself dispatches its changes
	Due       int // due revisions listed for a watch; if there are more, it searches for its events
	Shared    int // watches that one batch serves
	Revisions int // revisions in a batch
	Bytes     int // bytes of a batch; the revision that reaches the limit is the last
	Events    int // events examined by one call of Poll; the revision that reaches the limit is the last
	Split     int // bytes of a batch, including previous versions, at which a revision is divided
	Versions  int // versions of a key range that one call of Poll may read instead of the event log
}

func defaultLimits() Limits {
	return Limits{
		Queue: 16 << 20, Tail: 1 << 20, Inline: 2000, Due: 64, Shared: 64,
		Revisions: 1000, Bytes: 1 << 20, Events: 20_000, Split: 16 << 20, Versions: 20_000,
	}
}

// result holds the events that one search has found for a watch.
type result struct {
	events    []*event
	through   int64         // events contains everything for the watch up to this revision
	current   int64         // current revision of the store
	splitAt   mvcc.Revision // not 0: events also contains the start of the next revision, up to this change
	compacted int64         // not 0: the watch needs revisions below this one, which are compacted; events is then empty
	refused   int           // not 0: the revision after through was left out, because the batch may not grow to this size
	fromDisk  bool          // the events are not those of the tail

	limits                    *Limits
	revisions, bytes, scanned int
}

// full reports whether r has reached a size or work limit, so that no further revision
// may be added.
func (r *result) full() bool {
	return r.revisions >= r.limits.Revisions || r.bytes >= r.limits.Bytes || r.scanned >= r.limits.Events
}

func (r *result) add(e *event) {
	if n := len(r.events); n == 0 || r.events[n-1].Main != e.Main {
		r.revisions++
	}
	r.events, r.bytes = append(r.events, e), r.bytes+e.size()
}

// readHistory returns the next events that w has missed. It searches the in-memory
// changes in t.commits, or the disk if t.commits is nil.
func (h *Hub) readHistory(w *watcher, t task, fits func(bytes int) bool) (result, error) {
	db, err := h.engine.Acquire()
	if err != nil {
		return result{}, err
	}
	defer db.Release()
	r := result{limits: &h.Limits, fromDisk: t.commits == nil}
	if t.commits != nil {
		r.addCommits(w, t)
	} else {
		d := historyReader{
			result: r, db: db.DB, chunks: &h.history, fits: fits, reader: mvcc.Reader{DB: db.DB, Indexed: db.Index.Complete()},
			w: w, span: keyrange.Of(w.Key, w.End), from: mvcc.Revision{Main: t.from, Sub: t.fromSub},
		}
		err = d.read(db.State.Load())
		r = d.result
	}
	// Check for a compaction after reading, because a concurrent one may have deleted history before it was read.
	// Events in memory outlast a compaction, but as in etcd, a watch can't start at a compacted revision.
	if c := db.State.Load().Compacted; t.from < c && (r.fromDisk || t.from == w.From) {
		return result{compacted: c, through: t.from - 1}, nil
	}
	if err != nil {
		return result{}, fmt.Errorf("kv: watch of %q from revision %d: %w", w.Key, t.from, err)
	}
	return r, nil
}

func (r *result) addCommits(w *watcher, t task) {
	r.through, r.current = t.through, t.through
	for _, page := range t.commits {
		for i := page.from(t.from); i < len(page.events); i++ {
			e := &page.events[i]
			if (i == 0 || page.events[i-1].Main != e.Main) && r.full() {
				r.through = e.Main - 1
				return
			}
			r.scanned++
			if w.wants(e.Key, e.Deleted()) {
				r.add(e)
			}
		}
	}
}

// historyReader reads the events of a watch from disk.
type historyReader struct {
	result
	db     *pebble.DB
	reader mvcc.Reader
	chunks *chunkCache
	fits   func(bytes int) bool
	w      *watcher
	span   keyrange.Span // of w
	from   mvcc.Revision
}

func (r *historyReader) read(st *engine.State) (err error) {
	current := st.Current
	r.through, r.current = current, current
	if r.from.Main < st.Compacted || r.from.Main > current {
		return nil
	}
	if r.span.Single {
		return r.readKey()
	}
	defer func() { err = cmp.Or(err, r.reader.Close()) }()
	if c, err := r.readVersions(); err != nil {
		return err
	} else if c != nil {
		_, err = r.addChunk(c, r.from)
		return err
	}
	limits := *r.limits
	if n := r.w.group.readAhead; n > 0 {
		limits.Events = min(limits.Events, n)
	}
	for at, more := r.from, true; more && at.Main <= current; {
		c, err := r.chunks.get(at, r.w, func() (*chunk, error) { return readChunk(r.db, at, current, &limits) })
		if err != nil {
			return err
		}
		if more, err = r.addChunk(c, at); err != nil {
			return err
		}
		at = c.next
	}
	return nil
}

// readKey reads a single key's history directly from its versions, which are adjacent on disk. For a key that rarely
// changes, this is cheaper than scanning the event log.
func (r *historyReader) readKey() (err error) {
	prefix := mvcc.AppendPrefix(nil, r.span.From)
	before := mvcc.Revision{Main: r.from.Main - 1, Sub: mvcc.Newest}
	if r.from.Sub > 0 {
		before = mvcc.Revision{Main: r.from.Main, Sub: r.from.Sub - 1}
	}
	end := mvcc.AppendSuffix(bytes.Clone(prefix), before)
	it, err := r.db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: end})
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	last := int64(0)
	for it.Last(); it.Valid(); it.Prev() { // oldest first
		c, err := r.reader.Decode(it)
		if err != nil {
			return err
		}
		if c.Main > r.through {
			return nil
		}
		if c.Main != last && r.full() {
			r.through = c.Main - 1
			return nil
		}
		r.scanned, last = r.scanned+1, c.Main
		if r.w.wants(r.w.Key, c.Deleted()) {
			c.Key, c.Value = r.w.Key, bytes.Clone(c.Value)
			if !r.addIfFits(&event{Change: c}) {
				return nil
			}
		}
	}
	return it.Error()
}

// readVersions finds the events of a key range in the versions of its keys, and returns them as a chunk that reaches to
// the current revision. For a range with few keys, this is much cheaper than scanning the event log, which has the
// changes of all keys. readVersions returns nil if the range has more than Limits.Versions versions. A watch of such a
// range is slow to resume, even if it has missed few events.
func (r *historyReader) readVersions() (*chunk, error) {
	// Each batch reads the versions again. All batches together may read about as many as the event log has revisions
	// left, so this at most doubles the work if the log turns out to be cheaper.
	const alwaysCheap = 1000
	left := min(int64(r.limits.Versions), alwaysCheap+r.through-r.from.Main-int64(r.w.versionsRead))
	if left <= 0 {
		return nil, nil
	}
	var events []mvcc.Event
	var buf []byte
	lower, upper := r.reader.Bounds(r.span, mvcc.KeysOnly)
	err := mvcc.VisitEntries(r.db, lower, upper, func(it *pebble.Iterator) (bool, error) {
		key, newBuf, at, ok := mvcc.SplitVersion(it.Key(), buf)
		if buf = newBuf; !ok {
			return false, fmt.Errorf("damaged store: %x is not the key of a version", it.Key())
		}
		if at.Less(r.from) {
			it.NextPrefix() // the key's other versions are older still
		} else {
			if value := it.LazyValue(); at.Main <= r.through {
				events = append(events, mvcc.Event{Revision: at, Deleted: value.Len() == 0, Key: bytes.Clone(key)})
			}
			it.Next()
		}
		r.w.versionsRead++
		left--
		return left >= 0, nil
	})
	if err != nil || left < 0 {
		r.w.versionsRead = math.MaxInt32 // uses up the allowance of all further batches
		return nil, err
	}
	slices.SortFunc(events, func(a, b mvcc.Event) int { return cmp.Or(cmp.Compare(a.Main, b.Main), cmp.Compare(a.Sub, b.Sub)) })
	c := &chunk{from: r.from, next: mvcc.Revision{Main: r.through + 1}, events: make([]chunkEvent, len(events))}
	for i, e := range events {
		c.events[i].Event = e
	}
	return c, nil
}

// addChunk adds the events of c that the watch selects, starting at the given revision.
// more is false once the result is complete.
func (r *historyReader) addChunk(c *chunk, from mvcc.Revision) (more bool, err error) {
	n := c.indexOf(from)
	if c.shared.Load() {
		if list, ok := c.inSpan(r.span, n); ok {
			for _, i := range list {
				r.scanned += int(i) - n
				n = int(i)
				if more, err := r.addEvent(c, &c.events[i]); err != nil || !more {
					return false, err
				}
			}
			return r.endOfChunk(c, n), nil
		}
	}
	for ; n < len(c.events); n++ {
		if more, err := r.addEvent(c, &c.events[n]); err != nil || !more {
			return false, err
		}
		r.scanned++
	}
	return r.endOfChunk(c, n), nil
}

// endOfChunk reports whether the scan should continue past the event log chunk c. It also adds the skipped events,
// c.events[n:], to the scanned count.
func (r *historyReader) endOfChunk(c *chunk, n int) (more bool) {
	r.scanned += len(c.events) - n
	// End the result only at a revision boundary, and only after it covers at least one
	// revision.
	k := len(r.events)
	if !r.full() || c.next.Main <= r.from.Main || k > 0 && r.events[k-1].Main == c.next.Main || c.next.Main > r.through {
		return true
	}
	r.through = c.next.Main - 1
	return false
}

// addEvent adds a stored event to the result if the watch selects it. more is false if
// reading must stop before this event.
func (r *historyReader) addEvent(c *chunk, e *chunkEvent) (more bool, err error) {
	if e.Main > r.through {
		return false, nil
	}
	k := len(r.events)
	if e.Main > r.from.Main && (k == 0 || r.events[k-1].Main != e.Main) && r.full() {
		r.through = e.Main - 1
		return false, nil
	}
	if !r.w.wants(e.Key, e.Deleted) {
		return true, nil
	}
	if r.bytes >= r.limits.Split {
		r.splitAt, r.through = e.Revision, e.Main-1
		return false, nil
	}
	found := e.version.Load()
	if found == nil {
		if found, err = r.loadVersion(&e.Event); err != nil {
			return false, err
		}
		if c.shared.Load() && c.cacheRoom.Add(-int64(found.size())) >= 0 {
			e.version.Store(found)
		}
	}
	return r.addIfFits(found), nil
}

// addIfFits adds the event e to a watch's result and returns true if there is memory for it. Otherwise it ends the
// result before e's revision.
func (r *historyReader) addIfFits(e *event) bool {
	r.add(e)
	if r.fits(r.bytes) {
		return true
	}
	r.refuse(len(r.events)-1, r.bytes)
	return false
}

// loadVersion returns a logged event together with the version of the key that it
// refers to.
func (r *historyReader) loadVersion(e *mvcc.Event) (*event, error) {
	found := &event{Change: mvcc.Change{Key: bytes.Clone(e.Key), Revision: e.Revision}}
	if e.Deleted {
		return found, nil
	}
	c, ok, err := r.reader.Get(e.Key, e.Revision)
	if err != nil {
		return nil, err
	}
	if !ok || c.Revision != e.Revision {
		// The event log lists a put whose key version is missing, so the store is damaged. A concurrent compaction
		// can't be the cause, because it deletes nothing until the reads that began before it have finished.
		return nil, fmt.Errorf("damaged store: the event log lists a put of key %q at revision %d, but the version is missing",
			e.Key, e.Main)
	}
	found.Value, found.Meta = bytes.Clone(c.Value), c.Meta
	return found, nil
}

// withPrevious calls emit for each event in r, with PrevKv set. As in etcd, PrevKv is
// omitted if it was compacted. If the previous values make the batch too large,
// withPrevious stops and removes the remaining events from r.
func (h *Hub) withPrevious(r *result, fits func(bytes int) bool, emit func(*mvccpb.Event)) error {
	db, err := h.engine.Acquire()
	if err != nil {
		return err
	}
	defer db.Release()
	reader := mvcc.Reader{DB: db.DB}
	size := 0
	for i, e := range r.events {
		if size >= h.Limits.Split {
			r.splitBefore(i)
			break
		}
		if e.withPrev.Load() == nil {
			if err = e.loadPrevious(&reader); err != nil {
				break
			}
			if excess := len(e.withPrev.Load().GetPrevKv().GetValue()) - e.size(); excess > 0 && !r.fromDisk {
				h.previousBytes.Add(int64(excess))
			}
		}
		// Omit PrevKv if the revision before the event is compacted. Check this only now, because a compaction may have
		// happened while the previous version was read, or since it was cached.
		if e.Main-1 < db.State.Load().Compacted {
			emit(e.message())
		} else {
			emit(e.withPrev.Load())
		}
		prev := e.withPrev.Load().GetPrevKv()
		size += e.size() + len(prev.GetKey()) + len(prev.GetValue())
		if !fits(size) {
			r.refuse(i, size)
			break
		}
	}
	return cmp.Or(err, reader.Close())
}

// loadPrevious reads the previous version of e's key, and caches the event with PrevKv in
// e.withPrev. PrevKv is nil if the key did not exist before.
func (e *event) loadPrevious(r *mvcc.Reader) error {
	ev := e.message()
	if e.Deleted() || e.Create != e.Main {
		prev, err := r.Previous(&e.Change)
		if err != nil {
			return err
		}
		if prev != nil {
			ev = &mvccpb.Event{Type: ev.Type, Kv: ev.Kv, PrevKv: prev}
		}
	}
	e.withPrev.Store(ev)
	return nil
}
