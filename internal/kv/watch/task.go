package watch

import (
	"slices"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// task says where to find the next events of one watch. It holds either the events
// themselves, or the revision at which a search must start.
type task struct {
	events  []*event  // undelivered events, in memory
	from    int64     // if events is nil: first revision to search
	fromSub uint32    // skip changes of revision from with a lower sub-revision
	commits []*commit // search these commits; nil: search the disk
	through int64     // last revision covered by events or commits
}

// take dequeues the next watch with pending events from g.ready, along with any watches right behind it that get the
// same events. It appends them to ws, and returns a task that locates the events. If there are none, ws is unchanged.
func (h *Hub) take(g *Group, ws []*watcher) ([]*watcher, task, error) {
	h.mu.Lock()
	defer h.unlock()
	if h.closed || g.closed {
		return ws, task{}, engine.ErrClosed
	}
	h.dispatch()
	for len(g.ready) > 0 {
		w := g.next()
		if w.removed {
			continue
		}
		t, ok := h.task(w)
		if !ok {
			continue
		}
		if ws = append(ws, w); t.events != nil {
			ws = h.takeSharing(g, ws)
		}
		return ws, t, nil
	}
	g.ready = nil
	return ws, task{}, nil
}

// next dequeues and returns the group's first watch with undelivered events.
func (g *Group) next() *watcher {
	w := g.ready[0]
	g.ready = g.ready[1:]
	g.hub.setReady(w, false)
	return w
}

// takeSharing moves watches from the front of g.ready to ws as long as they can share a batch of events with ws[0].
// Watches with PrevKV never share, because previous values can make a revision too large for one batch.
func (h *Hub) takeSharing(g *Group, ws []*watcher) []*watcher {
	w := ws[0]
	for len(g.ready) > 0 && len(ws) < h.Limits.Shared {
		v := g.ready[0]
		if v.set != w.set || v.PrevKV || w.PrevKV || !slices.Equal(v.due, w.due) { // a filter changes the numbers of events
			break
		}
		ws = append(ws, g.next())
	}
	return ws
}

func (h *Hub) task(w *watcher) (task, bool) {
	if len(w.due) > 0 {
		if w.due[0].main > h.tail.dropped {
			return h.dueTask(w), true
		}
		h.searchFrom(w, w.due[0].main) // these events are no longer in memory
	}
	if w.next > w.last {
		h.setBehind(w, false)
	}
	if !w.behind {
		return task{}, false
	}
	t := task{from: w.next}
	if w.next > max(h.tail.dropped, h.tail.skipped) {
		t.commits, t.through = h.tail.since(w.next, h.Limits.Events)
	}
	return t, true
}

// dueTask collects up to one batch of w's undelivered events from the in-memory buffer of recent changes. The buffer
// must still hold every revision in w.due.
func (h *Hub) dueTask(w *watcher) task {
	t := task{events: w.group.scratch[:0]}
	bytes := 0
	for _, due := range w.due {
		c := h.tail.commits[h.tail.indexOf(due.main)]
		for i := due.first; i <= due.last; i++ {
			if e := &c.events[i]; w.wants(e.Key, e.Deleted()) {
				t.events = append(t.events, e)
				bytes += e.size()
			}
		}
		t.through = due.main
		if bytes >= h.Limits.Bytes {
			break
		}
	}
	w.group.scratch = t.events
	return t
}

// delivered records that the watches in ws have received all revisions <= through. It then dispatches any newly
// committed changes, and reports whether g has more events to deliver.
func (h *Hub) delivered(g *Group, ws []*watcher, through int64) (more bool) {
	h.mu.Lock()
	defer h.unlock()
	for _, w := range ws {
		if w.removed {
			continue
		}
		w.next = max(w.next, through+1)
		w.due = slices.DeleteFunc(w.due, func(d dueRevision) bool { return d.main <= through })
		if w.next > w.last {
			h.setBehind(w, false)
		}
		if w.behind || len(w.due) > 0 {
			h.enqueue(w)
		}
	}
	h.dispatch()
	return len(g.ready) > 0
}

// setReady records whether the watch w is queued for its group's Poll, and updates the count of such watches.
func (h *Hub) setReady(w *watcher, ready bool) {
	switch {
	case ready && !w.ready:
		h.ready++
	case !ready && w.ready:
		h.ready--
	}
	w.ready = ready
}

// setBehind records whether w lags, and so must search the history for missed events.
// When no watch lags any more, the cached history is dropped.
func (h *Hub) setBehind(w *watcher, behind bool) {
	switch {
	case behind && !w.behind:
		h.lagging++
	case !behind && w.behind:
		w.versionsRead = 0
		if h.lagging--; h.lagging == 0 {
			h.history.clear()
		}
	}
	w.behind = behind
}

// progress returns the revision that the given watches have caught up to. It returns false if ws is empty, or if any
// watch has undelivered events or starts at a future revision.
func (h *Hub) progress(ws ...*watcher) (revision int64, ok bool) {
	h.mu.Lock()
	defer h.unlock()
	h.dispatch()
	for _, w := range ws {
		if w.behind || len(w.due) > 0 || w.From > h.tail.last {
			return 0, false
		}
	}
	return h.tail.last, len(ws) > 0
}

// partialWatch is a watch that has received only some of the events of a very large revision. Its group serves no other
// watch until the rest is delivered. The rest is read from disk: only revisions that are too large for the in-memory
// buffer are delivered in parts.
type partialWatch struct {
	w    *watcher      // nil: no watch is partially served
	next mvcc.Revision // of the first event that is not delivered
}

// task returns the position from which to read the rest of the partly delivered revision.
func (c partialWatch) task() task { return task{from: c.next.Main, fromSub: c.next.Sub} }

// splitBefore truncates r to its first n events, and leaves the rest for the next batch.
func (r *result) splitBefore(n int) {
	r.splitAt = r.events[n].Revision
	r.events, r.through, r.refused = r.events[:n], r.splitAt.Main-1, 0
}

// partial reports whether the last revision in r.events continues in the next
// batch.
func (r *result) partial() bool {
	n := len(r.events)
	return n > 0 && r.events[n-1].Main == r.splitAt.Main
}

// deliveredPart records that w has received all revisions <= through, and perhaps part of
// the next revision. It clears w's list of undelivered revisions, because w will search the
// history for all later events.
func (h *Hub) deliveredPart(w *watcher, through int64) {
	h.mu.Lock()
	defer h.unlock()
	h.searchFrom(w, through+1)
}

// refuse truncates a watch's result because r.events[n] doesn't fit in memory. It drops that event's entire revision
// and all later ones, and records the batch size that was refused.
func (r *result) refuse(n, bytes int) {
	revision := r.events[n].Main
	for n > 0 && r.events[n-1].Main == revision {
		n--
	}
	r.events, r.through, r.splitAt, r.refused = r.events[:n], revision-1, mvcc.Revision{}, bytes
}

// cutShort records the delivery of r, a batch truncated for lack of memory, to the watches ws. They will read the
// remaining events from the history. If nothing was delivered, they pause until [Group.Resume]. cutShort reports
// whether g has more events to deliver.
func (g *Group) cutShort(ws []*watcher, r *result) (more bool) {
	h := g.hub
	for _, w := range ws {
		h.deliveredPart(w, r.through)
	}
	if len(r.events) > 0 {
		g.partial = partialWatch{}
		return h.delivered(g, ws, r.through)
	}
	if g.partial.w != nil {
		return true
	}
	h.mu.Lock()
	defer h.unlock()
	g.ready = slices.DeleteFunc(g.ready, func(w *watcher) bool { return slices.Contains(ws, w) })
	for _, w := range ws {
		w.paused = true
		h.setReady(w, false)
	}
	return len(g.ready) > 0
}
