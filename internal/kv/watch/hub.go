package watch

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/wait"
)

// Hub delivers committed changes to the watches that select them.
//
// Apply only appends its changes to a queue, which has its own, briefly held, lock. The
// queue is then dispatched: its events move to an in-memory buffer of recent changes (the
// tail), their revisions are added to the watches that select them, and the groups of
// these watches are woken. This is done by whichever comes first: a group that is polled,
// the hub's goroutine, or Apply itself if that is little work and the lock is free.
//
// Each event is delivered exactly once because of watcher.next: only events at or
// above this revision are listed or searched for, and next then moves past them. So it
// does not matter whether an event is read from memory or from disk, or is found twice.
//
// A watch needs history only from its first undelivered event on. So a compaction never
// ends a watch whose keys have not changed, unless the store has not told the hub which
// keys have; see Reset.
type Hub struct {
	Limits  Limits // constant while there are watches
	engine  *engine.Engine
	queue   commitQueue
	history chunkCache    // recently read parts of the event log
	queued  chan struct{} // has a value if queue is not empty and the goroutine must dispatch it

	// previousBytes is memory that h.tail, the buffer of recent changes, has not accounted for yet: large PrevKv values
	// that were attached to events after they entered the buffer. dispatch charges it to the next changes that it adds,
	// and resets the counter.
	previousBytes atomic.Int64

	deliveredEvents atomic.Uint64

	mu      sync.Mutex // guards the fields below, and fields of Group and watcher; never held during I/O
	tail    tail
	index   index               // changed only while queue.mu is held too, so either lock permits reading it
	groups  map[*Group]struct{} // groups that are not closed
	toWake  []*Group
	ready   int // number of watches with ready set
	lagging int // number of watches with behind set
	closed  bool
	stop    chan struct{} // closed to stop the goroutine; nil if it does not run
	running sync.WaitGroup
}

// NewHub returns a hub that reads history from e.
func NewHub(e *engine.Engine) *Hub {
	return &Hub{
		Limits: defaultLimits(), engine: e,
		queued: make(chan struct{}, 1), groups: map[*Group]struct{}{}, index: newIndex(),
	}
}

// Publish queues the changes of one Apply call for the watches, after readers can see the
// changes. current is the store's new revision. The list leaves out the changes that were
// passed to Stage. If there are no watches, Publish only takes one uncontended lock.
func (h *Hub) Publish(changes []mvcc.Change, current int64) {
	if h.queue.put(changes, current, h.Limits.Queue, &h.index) && !h.tryDispatch() {
		wait.Notify(h.queued)
	}
}

// Stage takes a part of the changes of an Apply call that is too large for memory. Readers can't see them yet. After the
// next call of Publish, the watches that select them read them from disk.
func (h *Hub) Stage(changes []mvcc.Change) {
	h.queue.mu.Lock()
	defer h.queue.mu.Unlock()
	h.queue.unfinished = true
	if len(h.index.all) > 0 {
		h.queue.skip(changes, &h.index)
	}
}

// tryDispatch dispatches the queued changes on Apply's goroutine if the lock is free and few watches are affected, and
// reports whether it did. This avoids waking another goroutine, and starts delivering events before the writers get
// their responses.
func (h *Hub) tryDispatch() bool {
	if !h.mu.TryLock() {
		return false
	}
	defer h.unlock()
	if len(h.index.all) > h.Limits.Inline && !h.concernsFewWatches() {
		return false
	}
	h.dispatch()
	return true
}

// concernsFewWatches reports whether at most 8 events are queued, and they match no more than Limits.Inline watches.
func (h *Hub) concernsFewWatches() bool {
	const maxEvents = 8 // each is looked up twice, which must cost less than waking a goroutine
	c := h.queue.only()
	if c == nil || len(c.events) > maxEvents {
		return false
	}
	watches := 0
	for i := range c.events {
		h.index.forKey(c.events[i].Key, func(set *watchSet) { watches += len(set.watchers) })
	}
	return watches <= h.Limits.Inline
}

// Reset tells the hub that any keys may have changed, for example because the database was
// replaced. current is the store's new revision. Every watch then reads its missed events from disk.
func (h *Hub) Reset(current int64) {
	h.mu.Lock()
	defer h.unlock()
	h.dispatch()
	for w := range h.index.all {
		h.searchFrom(w, h.undelivered(w))
		w.last = current
		h.enqueue(w)
	}
	h.queue.mu.Lock()
	h.queue.revision, h.queue.unfinished = current, false
	h.queue.mu.Unlock()
	h.tail.reset(h.queue.restart(len(h.index.all) > 0))
}

// undelivered returns the first revision in which w may have an event that is not delivered.
func (h *Hub) undelivered(w *watcher) int64 {
	switch {
	case len(w.due) > 0:
		return w.due[0].main
	case w.behind:
		return w.next
	}
	return max(w.next, h.tail.last+1)
}

// fallBehind makes w search the revisions from first to last in the history, once it has received those in w.due. A
// watch that searches already continues where it is.
func (h *Hub) fallBehind(w *watcher, first, last int64) {
	if w.last = last; !w.behind {
		w.next = max(w.next, first)
		h.setBehind(w, true)
	}
	h.enqueue(w)
}

// searchFrom makes w search the history for all its events from the given revision on, instead of listing them.
func (h *Hub) searchFrom(w *watcher, revision int64) {
	w.next, w.due = revision, nil
	h.setBehind(w, true)
}

// dispatch moves the queued changes to h.tail, the buffer of recent changes, and tells
// each matching watch which revisions it has to deliver.
func (h *Hub) dispatch() {
	commits, skipped, through := h.queue.take()
	for _, c := range commits {
		for i := range c.events {
			e := &c.events[i]
			h.index.forKey(e.Key, func(set *watchSet) {
				for _, w := range set.watchers {
					h.addDue(w, e, int32(i))
				}
			})
		}
		c.bytes += int(h.previousBytes.Swap(0))
		h.tail.add(c, h.tailLimit())
	}
	for set, s := range skipped {
		for _, w := range set.watchers {
			if first := s.first(w); first <= through {
				h.fallBehind(w, max(first, h.tail.last+1), through)
			}
		}
	}
	if through > h.tail.last {
		h.tail.skipped, h.tail.last = through, through
	}
}

// tailLimit returns how many bytes of recent changes to keep in memory. The limit grows with the number of watches that
// have undelivered events, because each of those watches would have to read evicted changes from disk.
func (h *Hub) tailLimit() int {
	const watchesPerStep, maxSteps = 64, 16
	return h.Limits.Tail * min(1+h.ready/watchesPerStep, maxSteps)
}

// addDue records that w has an undelivered event at the revision of e, unless w filters e out. position is the index of
// e among the changes of its Apply call.
func (h *Hub) addDue(w *watcher, e *event, position int32) {
	if e.Main < w.next || w.excludes(e.Deleted()) {
		return
	}
	if w.last = e.Main; w.behind {
		return
	}
	switch n := len(w.due); {
	case n > 0 && w.due[n-1].main == e.Main:
		w.due[n-1].last = position
		w.due[n-1].events++
		return
	case n == h.Limits.Due:
		h.fallBehind(w, e.Main, e.Main)
	default:
		w.due = append(w.due, dueRevision{e.Main, position, position, 1})
	}
	h.enqueue(w)
}

func (h *Hub) enqueue(w *watcher) {
	if w.ready || w.paused {
		return
	}
	h.setReady(w, true)
	g := w.group
	g.ready = append(g.ready, w)
	if !g.wakeQueued {
		g.wakeQueued = true
		h.toWake = append(h.toWake, g)
	}
}

// unlock releases h.mu, and then signals the Ready channel of each watch group in
// h.toWake.
func (h *Hub) unlock() {
	groups := h.toWake
	h.toWake = nil
	for _, g := range groups {
		g.wakeQueued = false
	}
	h.mu.Unlock()
	for _, g := range groups {
		wait.Notify(g.wake)
	}
}

// add starts to match changes against w.
func (h *Hub) add(w *watcher) {
	if len(h.index.all) == 0 {
		h.tail.reset(h.queue.restart(true))
	}
	h.dispatch() // otherwise w would fall behind because of changes from before its creation
	h.queue.mu.Lock()
	defer h.queue.mu.Unlock()
	h.index.add(w)
	if len(w.set.watchers) == 1 && (h.queue.overflowed || h.queue.unfinished) {
		h.queue.note(w.set, skippedEvents{}) // the skipped changes were not matched against this key range
	}
}

// remove reverses add. It stops the queueing of changes if no watch is left.
func (h *Hub) remove(w *watcher) {
	w.removed = true
	h.setReady(w, false)
	h.setBehind(w, false)
	h.queue.mu.Lock()
	h.index.remove(w)
	h.queue.mu.Unlock()
	if len(h.index.all) == 0 {
		h.tail.reset(h.queue.restart(false))
	}
}

// startDispatcher starts the goroutine that passes queued changes to the watches and
// wakes their readers. It does nothing if that goroutine is already running.
func (h *Hub) startDispatcher() {
	h.mu.Lock()
	defer h.unlock()
	if h.closed || h.stop != nil {
		return
	}
	stop := make(chan struct{})
	h.stop = stop
	h.running.Go(func() {
		for {
			select {
			case <-h.queued:
				h.mu.Lock()
				h.dispatch()
				h.unlock()
			case <-stop:
				return
			}
		}
	})
}

// Close stops the hub's background goroutine and wakes every [Group], whose Poll then
// returns [engine.ErrClosed].
func (h *Hub) Close() {
	h.mu.Lock()
	if !h.closed {
		h.closed = true
		if h.stop != nil {
			close(h.stop)
		}
		h.toWake = slices.Collect(maps.Keys(h.groups))
	}
	h.unlock()
	h.running.Wait()
}

// Stats are the numbers of groups, watches and events.
type Stats struct {
	Groups  int // groups that are not closed
	Watches int
	Behind  int // watches with undelivered events

	// An event counts once for each watch. Pending excludes the events that a slow watch must read from disk.
	Delivered, Pending uint64
}

// Stats returns the current numbers of groups, watches and events. It visits every watch, so it
// is meant for metrics and not for every request.
func (h *Hub) Stats() Stats {
	h.mu.Lock()
	defer h.unlock()
	h.dispatch()
	st := Stats{Groups: len(h.groups), Watches: len(h.index.all), Delivered: h.deliveredEvents.Load()}
	for w := range h.index.all {
		if w.behind || len(w.due) > 0 {
			st.Behind++
		}
		for _, due := range w.due {
			st.Pending += uint64(due.events)
		}
	}
	return st
}
