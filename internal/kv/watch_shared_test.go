package kv

import (
	"fmt"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestWatchesShareBatches checks that one batch serves all watches that select the
// same events, and no others.
func TestWatchesShareBatches(t *testing.T) {
	d := newDriver(t)
	d.put("b", "1")
	g := d.NewWatches()
	defer g.Close()
	all := WatchSpec{Key: []byte{0}, End: []byte{0}}
	for i, spec := range []WatchSpec{
		all, all, {Key: all.Key, End: all.End, NoPut: true}, {Key: all.Key, End: all.End, NoDelete: true},
		all, {Key: []byte("a")}, {Key: []byte("a")},
	} {
		_, err := g.Add(int64(i), spec)
		must(t, err)
	}
	d.do(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", "2"), deleteOp("b", "")}})
	received := map[string]string{}
	for more := true; more; {
		var b *WatchBatch
		var err error
		b, more, err = g.Poll()
		must(t, err)
		for _, e := range b.Events {
			received[fmt.Sprint(b.IDs)] += fmt.Sprintf(" %s %s@%d", e.Type, e.Kv.Key, e.Kv.ModRevision)
		}
	}
	want := fmt.Sprint(map[string]string{
		"[0 1]": " PUT a@3 DELETE b@3", "[2]": " DELETE b@3", "[3]": " PUT a@3", "[4]": " PUT a@3 DELETE b@3", "[5 6]": " PUT a@3",
	})
	if got := fmt.Sprint(received); got != want {
		t.Errorf("received\n%s, want\n%s", got, want)
	}
}

// Two watches can have the same first and last event of a revision, and differ in between.
func TestWatchesShareBatchesOnlyWithSameFilters(t *testing.T) {
	d := newDriver(t)
	d.put("b", "1")
	g := d.NewWatches()
	defer g.Close()
	for id := range int64(2) {
		_, err := g.Add(id, WatchSpec{Key: []byte{0}, End: []byte{0}, NoDelete: id == 1})
		must(t, err)
	}
	d.do(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", "2"), deleteOp("b", ""), putOp("c", "2")}})
	for _, want := range []int{3, 2} {
		b, _, err := g.Poll()
		must(t, err)
		if len(b.IDs) != 1 || len(b.Events) != want {
			t.Fatalf("watches %v received %d events, want one watch with %d", b.IDs, len(b.Events), want)
		}
	}
}

// TestWatchesOfSameSpan checks that watches in shared batches receive every event
// once and in order, also if some of them start later, lag, are removed early, or
// select slightly different events.
func TestWatchesOfSameSpan(t *testing.T) {
	depth.NoRace(t)
	var received, together atomic.Int64
	t.Cleanup(func() {
		if together.Load() < 100 {
			t.Errorf("only %d events and %d shared batches", received.Load(), together.Load())
		}
	})
	for seed := range uint64(depth.Share(10)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWatchWorld(t, seed)
			for range 300 {
				switch n := w.rnd.IntN(10); {
				case n < 3:
					w.addSimilar()
				case n < 4:
					w.remove()
				case n < 7:
					w.write()
				case n < 9:
					w.poll(w.rnd.IntN(len(w.groups)), w.rnd.IntN(4))
				default:
					w.pollAll()
				}
			}
			w.pollAll()
			received.Add(int64(w.events))
			together.Add(int64(w.sharedBatches))
			for _, g := range w.groups {
				g.Close()
			}
			must(t, w.s.Close())
		})
	}
}

// addSimilar adds some watches of one of two spans, starting at the current
// revision.
func (w *watchWorld) addSimilar() {
	group := w.rnd.IntN(len(w.groups))
	span := pick(w.rnd, WatchSpec{Key: []byte("a")}, WatchSpec{Key: []byte{0}, End: []byte{0}})
	for range 1 + w.rnd.IntN(4) {
		spec := span
		switch w.rnd.IntN(8) {
		case 0:
			spec.NoPut = true
		case 1:
			spec.NoDelete = true
		case 2:
			spec.PrevKV = true
		}
		w.ids++
		c := &modelWatch{id: w.ids, spec: spec}
		w.watches[group][c.id] = c
		w.add(group, c)
	}
}
