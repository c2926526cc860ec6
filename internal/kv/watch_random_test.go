package kv

import (
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/watch"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// modelWatch is the expected state of a watch.
type modelWatch struct {
	spec WatchSpec
	next int64 // all events of lower revisions were received
	part int   // number of events of revision next that were received
	id   int64
	// known is the first revision of which the hub was told the changed keys while the watch existed.
	known int64
}

// watchWorld is a world with watches in a few groups.
type watchWorld struct {
	*world
	groups         []*Watches
	watches        []map[int64]*modelWatch // by group
	ids            int64
	events         int           // events
	compacted      int           // number of watches canceled by compaction
	sharedBatches  int           // batches for several watches
	partialBatches int           // batches that ended within a revision
	dividedFor     map[int]int64 // by group: the watch that received such a batch last
}

func newWatchWorld(t *testing.T, seed uint64) *watchWorld {
	w := &watchWorld{world: newWorld(t, seed), groups: make([]*Watches, 3), dividedFor: map[int]int64{}}
	for range w.groups {
		w.watches = append(w.watches, map[int64]*modelWatch{})
	}
	w.rewatch()
	return w
}

func (w *watchWorld) limits() watch.Limits {
	return watch.Limits{
		Queue: pick(w.rnd, 0, 600, 2000, 16<<20), Tail: pick(w.rnd, 0, 600, 2000, 16<<20),
		Inline: pick(w.rnd, 0, 2000), Due: pick(w.rnd, 1, 3, 64),
		Shared:    pick(w.rnd, 1, 2, 64),
		Revisions: pick(w.rnd, 1, 3, 1000), Bytes: pick(w.rnd, 1, 300, 1<<20), Events: pick(w.rnd, 1, 7, 20_000),
		Split: pick(w.rnd, 150, 700, 16<<20), Versions: pick(w.rnd, 0, 5, 20_000),
	}
}

// rewatch adds all watches to the current store, starting where they were.
func (w *watchWorld) rewatch() {
	w.s.hub().Limits = w.limits()
	for i := range w.groups {
		w.groups[i] = w.s.NewWatches()
		delete(w.dividedFor, i)
		for _, c := range w.watches[i] {
			c.spec.From, c.part = c.next, 0
			w.add(i, c)
		}
	}
}

func (w *watchWorld) add(group int, c *modelWatch) {
	w.t.Helper()
	rev, err := w.groups[group].Add(c.id, c.spec)
	must(w.t, err)
	if rev != w.model.rev {
		w.t.Fatalf("watch added at revision %d, want %d", rev, w.model.rev)
	}
	c.known = rev + 1
	if c.next = c.spec.From; c.next <= 0 {
		c.next = w.model.rev + 1
	}
}

func (w *watchWorld) addRandom() {
	group := w.rnd.IntN(len(w.groups))
	r := w.requests()
	w.ids++
	c := &modelWatch{id: w.ids, spec: WatchSpec{
		Key: r.key(), End: r.end(), PrevKV: r.IntN(3) == 0, NoPut: r.IntN(6) == 0, NoDelete: r.IntN(6) == 0,
		From: pick(w.rnd, 0, 0, -1, r.atRev(), r.rev-int64(r.IntN(60)), r.rev+int64(r.IntN(60)), 1),
	}}
	w.watches[group][c.id] = c
	w.add(group, c)
}

// poll polls one group up to this many times.
func (w *watchWorld) poll(group, batches int) {
	w.t.Helper()
	for range batches {
		b, more, err := w.groups[group].Poll()
		must(w.t, err)
		if b != nil {
			w.check(group, b)
		}
		if !more {
			break
		}
	}
	for id, c := range w.watches[group] {
		rev := w.groups[group].Delivered(id)
		if missing := w.expected(c, rev); len(missing) > 0 || rev < c.next-1 || rev > max(w.model.rev, c.next-1) {
			w.t.Fatalf("watch %+v is said to be delivered up to revision %d, and lacks %v", c, rev, missing)
		}
	}
}

// check compares a batch with the model, for each of its watches.
func (w *watchWorld) check(group int, b *WatchBatch) {
	w.t.Helper()
	if len(b.IDs) == 0 || len(b.IDs) > 1 && (b.Partial || b.Compacted != 0) {
		w.t.Fatalf("batch %+v is for %d watches", b, len(b.IDs))
	}
	for _, id := range b.IDs {
		w.checkOne(group, id, b)
	}
	if len(b.IDs) > 1 {
		w.sharedBatches++
	}
}

// checkOne checks that a batch contains the next events of a watch, and is complete
// up to its last revision unless that continues in the next batch.
func (w *watchWorld) checkOne(group int, id int64, b *WatchBatch) {
	w.t.Helper()
	c := w.watches[group][id]
	if c == nil {
		w.t.Fatalf("batch for watch %d, which does not exist", id)
	}
	if going, is := w.dividedFor[group]; is && going != id {
		w.t.Fatalf("batch for watch %d, but watch %d has received only a part of revision %d", id, going, w.watches[group][going].next)
	}
	delete(w.dividedFor, group)
	if b.Compacted != 0 {
		if b.Compacted != w.model.compacted || c.next >= b.Compacted || len(b.Events) > 0 {
			w.t.Fatalf("%+v for watch %+v; compacted revision %d", b, c, w.model.compacted)
		}
		if unfiltered := (&modelWatch{spec: WatchSpec{Key: c.spec.Key, End: c.spec.End}, next: c.known}); c.next >= c.known &&
			len(w.expected(unfiltered, b.Compacted-1)) == 0 {
			w.t.Fatalf("watch %+v was canceled, although its keys have not changed before revision %d", c, b.Compacted)
		}
		w.compacted++
		delete(w.watches[group], id)
		return
	}
	last := b.Events[len(b.Events)-1].Kv.ModRevision
	want := w.expected(c, last)[c.part:]
	if b.Partial && len(b.Events) < len(want) && want[len(b.Events)].main == last {
		want = want[:len(b.Events)]
	}
	if len(b.Events) != len(want) || b.Revision < last || b.Revision > w.model.rev {
		w.t.Fatalf("watch %+v at %d: got %d events up to %d, header %d; want %d\n%v\n%v",
			c, w.model.rev, len(b.Events), last, b.Revision, len(want), b.Events, want)
	}
	for i, e := range b.Events {
		w.checkEvent(c, e, want[i])
	}
	w.events += len(want)
	if !b.Partial {
		c.next, c.part = last+1, 0
		return
	}
	w.partialBatches++
	w.dividedFor[group] = id
	if c.next != last {
		c.next, c.part = last, 0
	}
	for _, e := range want {
		if e.main == last {
			c.part++
		}
	}
}

func (w *watchWorld) expected(c *modelWatch, through int64) (out []modelEvent) {
	for _, e := range w.model.events {
		if e.main >= c.next && e.main <= through && modelIn(e.key, c.spec.Key, c.spec.End) &&
			!(e.kv == nil && c.spec.NoDelete) && !(e.kv != nil && c.spec.NoPut) {
			out = append(out, e)
		}
	}
	return out
}

func (w *watchWorld) checkEvent(c *modelWatch, got *mvccpb.Event, e modelEvent) {
	w.t.Helper()
	want := &mvccpb.Event{Type: mvccpb.Event_PUT, Kv: e.kv}
	if e.kv == nil {
		want = &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(e.key), ModRevision: e.main}}
	}
	if kvs := w.model.live([]byte(e.key), nil, e.main-1); c.spec.PrevKV && len(kvs) == 1 &&
		!(e.kv != nil && e.kv.CreateRevision == e.main) {
		if e.main-1 >= w.model.compacted {
			want.PrevKv = kvs[0]
		}
	}
	if !proto.Equal(got, want) {
		w.t.Fatalf("watch %+v:\n got %v\nwant %v", c, got, want)
	}
}

// pollAll polls all groups until every watch has received everything.
func (w *watchWorld) pollAll() {
	w.t.Helper()
	for i := range w.groups {
		w.poll(i, 1<<30)
	}
	if n := w.s.WatchStats().Behind; n != 0 {
		w.t.Fatalf("%d watches are behind, after all events were received", n)
	}
	for i, g := range w.groups {
		for id, c := range w.watches[i] {
			if missing := w.expected(c, w.model.rev); len(missing) > c.part {
				w.t.Fatalf("watch %+v of group %d did not receive %v", c, i, missing[0])
			}
			rev, ok := g.Progress(id)
			if early := c.spec.From > w.model.rev; ok == early || ok && rev != w.model.rev {
				w.t.Fatalf("progress of watch %+v: %d, %v; want %d", c, rev, ok, w.model.rev)
			}
		}
	}
}

func (w *watchWorld) step() {
	switch n := w.rnd.IntN(100); {
	case n < 40:
		w.write()
	case n < 55:
		w.addRandom()
	case n < 85:
		w.poll(w.rnd.IntN(len(w.groups)), w.rnd.IntN(20))
	case n < 90:
		w.remove()
	case n < 93:
		w.pollAll()
	case n < 95:
		must(w.t, w.s.Prepare())
	case n < 96:
		w.purge()
	case n < 97:
		w.restart(func() { must(w.t, w.s.Close()); w.open() })
	case n < 98:
		w.restart(pick(w.rnd, w.crash, w.crashDuringApply))
	default:
		w.restart(w.restoreSnapshot)
	}
}

// remove removes one watch of a random group.
func (w *watchWorld) remove() {
	group := w.rnd.IntN(len(w.groups))
	for id := range w.watches[group] {
		if !w.groups[group].Remove(id) {
			w.t.Fatalf("watch %d can't be removed", id)
		}
		delete(w.watches[group], id)
		if w.dividedFor[group] == id {
			delete(w.dividedFor, group)
		}
		break
	}
}

// restart calls f, which may replace the store. The watches then continue in the
// new store, like those of clients that connect to another member.
func (w *watchWorld) restart(f func()) {
	before := w.s
	f()
	if w.s == before {
		for _, watches := range w.watches {
			for _, c := range watches {
				c.known = math.MaxInt64 // a snapshot doesn't say which keys have changed
			}
		}
		return
	}
	if _, _, err := w.groups[0].Poll(); !errors.Is(err, ErrClosed) {
		w.t.Fatalf("poll after Close: %v", err)
	}
	for _, g := range w.groups {
		g.Close()
	}
	w.rewatch()
}

// TestWatchesMatchModel checks that each watch receives every selected event once
// and in order, or is canceled because history that it needs is compacted,
// regardless of what happens to the store and how slowly it is read.
func TestWatchesMatchModel(t *testing.T) {
	depth.NoRace(t)
	var received, gone, parts atomic.Int64
	t.Cleanup(func() {
		if received.Load() == 0 || gone.Load() == 0 || parts.Load() == 0 {
			t.Errorf("%d events, %d canceled watches, %d divided revisions: want some of each", received.Load(), gone.Load(), parts.Load())
		}
	})
	for _, seed := range seedsOfBothFormats(depth.Share(10)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWatchWorld(t, seed)
			// Runs with the same seed differ, so 400 steps may miss a rare case. Continue until both have occurred.
			for i := 0; i < 400 || i < 4000 && (w.compacted == 0 || w.partialBatches == 0); i++ {
				w.step()
			}
			w.pollAll()
			w.used.check(t, seed)
			received.Add(int64(w.events))
			gone.Add(int64(w.compacted))
			parts.Add(int64(w.partialBatches))
			for _, g := range w.groups {
				g.Close()
			}
			if n := w.s.WatchStats().Watches; n != 0 {
				t.Errorf("%d watches remain of closed groups", n)
			}
			must(t, w.s.Close())
		})
	}
}
