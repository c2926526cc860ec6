// Package watch delivers the changes of package kv to watches.
//
// The [Hub] gets the changes of each Apply call, and keeps the newest ones in memory while
// there are watches. Watches that are further behind read the event log and the versions
// from the database, and share what they read (type chunk).
package watch

import (
	"context"
	"errors"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// ErrExists is returned by [Group.Add] if the group already has a watch with this ID.
var ErrExists = errors.New("kv: the group already has a watch with this ID")

// Spec selects the events that a watch receives.
type Spec struct {
	Key, End []byte // as in a range request; must not be modified afterwards
	From     int64  // first revision to watch; 0: the one after the current revision
	NoPut    bool   // exclude puts
	NoDelete bool   // exclude deletes
	PrevKV   bool   // include the previous version of the key, unless it is compacted
}

// Batch holds the next events for one watch, or for several watches that receive the same events. It normally covers
// one or more whole revisions. A revision is split only if it has more than 16 MiB of events for the watch. Its parts
// are then delivered consecutively, never interleaved with batches for the group's other watches.
type Batch struct {
	IDs       []int64         // the watches that receive it
	Events    []*mvccpb.Event // ordered by revision, then by sub-revision; shared between watches: must not be modified
	Revision  int64           // for the response header: the revision of the last event, or the store's if history was read
	Partial   bool            // the last revision continues in the next batch, unless that reports a compaction
	Compacted int64           // if not 0, the watch was canceled because it needs revisions below this one, which are compacted
	Needs     int             // if not 0, there are no events, because PollWithin was refused this many bytes for the next revision
}

// Group is a group of watches with one reader, such as the watches of one gRPC
// stream. Its methods must not be called concurrently; the channel that Ready
// returns may be used by any goroutine.
//
// A watch queues no events, only the numbers of a few revisions. The events of
// these revisions are read from memory that all watches share (type tail), or from
// the database once they are no longer there. So a slow reader uses no extra
// memory, and delays neither writes nor other readers.
type Group struct {
	hub  *Hub
	wake chan struct{}
	byID map[int64]*watcher

	scratch   []*event   // events that the current call of Poll returns
	polled    []*watcher // watches that the current call of Poll serves
	partial   partialWatch
	readAhead int // if not 0, the number of events of the log that the next call of Poll reads at a time

	// Guarded by hub.mu.
	ready      []*watcher // watches with undelivered events, first come first served
	closed     bool
	wakeQueued bool // in hub.toWake
}

// watcher is one watch. hub.mu guards every field except Spec, id and group,
// which don't change.
type watcher struct {
	Spec
	id    int64
	group *Group
	set   *watchSet // the set in hub.index that contains it
	pos   int       // position in set.watchers

	next    int64         // all events below this revision are delivered, or are in due
	due     []dueRevision // revisions with undelivered events, ascending; at most limits.Due
	last    int64         // no dispatched revision above this one has an undelivered event
	behind  bool          // there may be undelivered events from next on that are not in due
	ready   bool          // in group.ready, and not removed
	paused  bool          // not served until Group.Resume is called
	removed bool          // Group.Remove was called

	versionsRead int // by historyReader.readVersions since the watch fell behind; only the group's reader uses it
}

// dueRevision is a revision with undelivered events for one watch.
type dueRevision struct {
	main int64
	// first and last are the indexes of the watch's first and last event in commit.events, the changes of one Apply
	// call. With them, a watch doesn't have to scan the whole revision.
	first, last int32
	events      int32 // how many events of the revision the watch selects
}

// NewGroup returns an empty group of watches. The caller must close it.
func (h *Hub) NewGroup() *Group {
	g := &Group{hub: h, wake: make(chan struct{}, 1), byID: map[int64]*watcher{}}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.groups[g] = struct{}{}
	return g
}

// Add creates a watch and returns the store's current revision. If spec.From has been compacted, the watch's first
// batch reports that. Add returns [ErrExists] if id is already in use in the group, and [engine.ErrClosed] if the store
// or group is closed.
func (g *Group) Add(id int64, spec Spec) (revision int64, err error) {
	if g.byID[id] != nil {
		return 0, ErrExists
	}
	h, w := g.hub, &watcher{Spec: spec, id: id, group: g}
	db := h.engine.Live()
	if db == nil {
		return 0, engine.ErrClosed
	}
	revision = db.State.Load().Current
	h.mu.Lock()
	defer h.unlock()
	if h.closed || g.closed {
		return 0, engine.ErrClosed
	}
	if w.next = w.From; w.next <= 0 {
		w.next = revision + 1
	}
	g.byID[id] = w
	h.add(w)
	if w.next <= h.tail.last {
		h.fallBehind(w, w.next, h.tail.last)
	}
	return revision, nil
}

// Remove cancels a watch and reports whether it existed.
func (g *Group) Remove(id int64) bool {
	w := g.byID[id]
	if w == nil {
		return false
	}
	if g.partial.w == w {
		g.partial = partialWatch{}
	}
	h := g.hub
	h.mu.Lock()
	defer h.unlock()
	delete(g.byID, id)
	h.remove(w)
	return true
}

// Has reports whether the group has a watch with this ID.
func (g *Group) Has(id int64) bool { return g.byID[id] != nil }

// Len returns the number of watches.
func (g *Group) Len() int { return len(g.byID) }

// Close cancels all watches of the group. The group can't be used afterwards.
func (g *Group) Close() {
	h := g.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range g.byID {
		h.remove(w)
	}
	delete(h.groups, g)
	g.byID, g.ready, g.closed = nil, nil, true
}

// Ready returns a channel that signals when new events may be available. Wait on it after Poll returns more == false.
// The first call starts a goroutine shared by all of the store's groups. A caller that polls at intervals doesn't need
// Ready.
func (g *Group) Ready() <-chan struct{} {
	g.hub.startDispatcher()
	return g.wake
}

// Poll returns the next batch of one watch, or of several watches that receive the
// same events. The work of one call is bounded, so batch may be nil although there
// are events left; more reports whether to call Poll again at once. Poll blocks
// only while events are read from disk. The errors are [engine.ErrClosed] and those of the
// disk.
func (g *Group) Poll() (batch *Batch, more bool, err error) {
	return g.PollWithin(func(int) bool { return true })
}

// PollWithin is like Poll, but limits memory. As the batch grows, it calls fits with the batch's size in bytes. If fits
// returns false, the batch ends before the current revision.
//
// If not even one revision fits, the batch has no events, and Batch.Needs is a lower bound for the bytes needed. The
// batch's watches then pause until [Group.Resume], while other watches continue. The exception is a revision that is
// partly delivered (Batch.Partial): nothing pauses, and the next call retries the rest of that revision.
func (g *Group) PollWithin(fits func(bytes int) bool) (batch *Batch, more bool, err error) {
	h := g.hub
	ws, t := append(g.polled[:0], g.partial.w), g.partial.task()
	if g.partial.w == nil {
		if ws, t, err = h.take(g, ws[:0]); err != nil || len(ws) == 0 {
			return nil, false, err
		}
	}
	g.polled = ws
	defer clear(ws) // let removed watches be garbage collected
	w := ws[0]
	r := result{events: t.events, through: t.through, current: t.through}
	if t.events == nil {
		if r, err = h.readHistory(w, t, fits); err != nil {
			return nil, false, err
		}
	}
	batch, err = g.batch(ws, &r, fits)
	clear(g.scratch) // let the events be garbage collected
	if err != nil {
		return nil, false, err
	}
	if g.readAhead = 0; r.refused > 0 {
		// The batch was cut short for lack of memory, and the next one probably will be too. Limit the next read of the
		// event log to about twice the events scanned now, to avoid reading events that can't be delivered.
		g.readAhead = 2*r.scanned + 1
		return batch, g.cutShort(ws, &r), nil
	}
	if g.partial = (partialWatch{}); r.splitAt.Main != 0 {
		g.partial = partialWatch{w, r.splitAt}
		h.deliveredPart(w, r.through)
		return batch, true, nil
	}
	if r.compacted != 0 {
		g.Remove(w.id)
	}
	return batch, h.delivered(g, ws, r.through), nil
}

// Resume resumes watches that were paused for lack of memory. The next call to PollWithin serves them first. Watches
// that are not paused are ignored.
func (g *Group) Resume(ids []int64) {
	g.hub.mu.Lock()
	defer g.hub.unlock()
	for _, id := range slices.Backward(ids) {
		if w := g.byID[id]; w != nil && w.paused {
			w.paused = false
			g.hub.setReady(w, true)
			g.ready = slices.Insert(g.ready, 0, w)
		}
	}
}

// batch returns the events of r that fit into memory, as a Batch, or nil if r has no events.
func (g *Group) batch(ws []*watcher, r *result, fits func(bytes int) bool) (*Batch, error) {
	if r.compacted == 0 && len(r.events) == 0 && r.refused == 0 {
		return nil, nil
	}
	b := &Batch{IDs: make([]int64, len(ws)), Compacted: r.compacted}
	for i, w := range ws {
		b.IDs[i] = w.id
	}
	if r.compacted != 0 {
		return b, nil
	}
	b.Revision, b.Events = r.current, make([]*mvccpb.Event, 0, len(r.events))
	if ws[0].PrevKV {
		if err := g.hub.withPrevious(r, fits, func(ev *mvccpb.Event) { b.Events = append(b.Events, ev) }); err != nil {
			return nil, err
		}
	} else {
		size := 0
		for i, e := range r.events {
			if size += e.size(); !fits(size) {
				r.refuse(i, size)
				break
			}
			b.Events = append(b.Events, e.message())
		}
	}
	b.Events = slices.Delete(b.Events, len(r.events), len(b.Events)) // the start of a refused revision
	g.hub.deliveredEvents.Add(uint64(len(b.Events) * len(ws)))
	if b.Partial = r.partial(); len(b.Events) == 0 {
		b.Needs, b.Partial = r.refused, g.partial.w != nil
	}
	return b, nil
}

// Next waits for the next batch and returns it. The errors are those of Poll and of
// ctx.
func (g *Group) Next(ctx context.Context) (*Batch, error) {
	ready := g.Ready()
	for {
		b, more, err := g.Poll()
		if b != nil || err != nil {
			return b, err
		}
		if more {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			continue
		}
		select {
		case <-ready:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Progress returns the revision up to which all events of the watch are delivered.
// ok is false if the watch does not exist, has undelivered events, or starts at a
// later revision.
func (g *Group) Progress(id int64) (revision int64, ok bool) {
	w := g.byID[id]
	if w == nil {
		return 0, false
	}
	return g.hub.progress(w)
}

// ProgressAll is like [Group.Progress], but covers every watch in the group. ok is false if the group is empty, or if
// Progress would return false for any watch.
func (g *Group) ProgressAll() (revision int64, ok bool) {
	return g.hub.progress(slices.Collect(maps.Values(g.byID))...)
}

// Delivered returns the revision up to which all events of the watch are delivered, even if later ones are pending. A
// new watch that starts at the next revision continues this one. Delivered returns 0 if the watch does not exist.
func (g *Group) Delivered(id int64) (revision int64) {
	w := g.byID[id]
	if w == nil {
		return 0
	}
	g.hub.mu.Lock()
	defer g.hub.unlock()
	g.hub.dispatch()
	return g.hub.undelivered(w) - 1
}

// wants reports whether the watch selects an event of this key, ignoring its
// revision.
func (w *watcher) wants(key []byte, deleted bool) bool {
	return !w.excludes(deleted) && keyrange.Of(w.Key, w.End).Contains(key)
}

// excludes reports whether the watch filters out all deletes, or all puts if deleted is false.
func (w *watcher) excludes(deleted bool) bool { return deleted && w.NoDelete || !deleted && w.NoPut }
