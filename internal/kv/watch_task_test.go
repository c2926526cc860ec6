package kv

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/watch"
)

// TestDueRevisionsAfterDividedRevision checks that a watch with previous versions
// that are too large for one batch receives the rest in order, followed by later
// events.
func TestDueRevisionsAfterDividedRevision(t *testing.T) {
	d := newDriver(t)
	d.hub().Limits = watch.Limits{Queue: 16 << 20, Tail: 16 << 20, Due: 64, Revisions: 1, Bytes: 3 * watch.EventBytes, Events: 1, Split: 1}
	d.put("k", "1")
	g := d.NewWatches()
	defer g.Close()
	_, err := g.Add(1, WatchSpec{Key: []byte("k"), PrevKV: true})
	must(t, err)
	for i := range 6 {
		d.put("k", fmt.Sprint(i+2))
	}
	var received []string
	for more := true; more; {
		var b *WatchBatch
		b, more, err = g.Poll()
		must(t, err)
		if b == nil {
			continue
		}
		if _, ok := g.Progress(1); ok && len(received) < 5 {
			t.Errorf("Poll returned more == false after %q", received)
		}
		for _, e := range b.Events {
			received = append(received, fmt.Sprintf("%d:%s>%s", e.Kv.ModRevision, e.PrevKv.Value, e.Kv.Value))
		}
		if len(received) == 2 {
			d.put("k", "last")
		}
	}
	if want := []string{"3:1>2", "4:2>3", "5:3>4", "6:4>5", "7:5>6", "8:6>7", "9:7>last"}; !slices.Equal(received, want) {
		t.Errorf("received %q, want %q", received, want)
	}
}

// TestDividedRevisionBoundsBatches checks that batches of a large delete with
// previous versions exceed the limit by at most one event.
func TestDividedRevisionBoundsBatches(t *testing.T) {
	for _, prev := range []bool{false, true} {
		d := newDriver(t)
		d.hub().Limits.Split = 2000
		for i := range 100 {
			d.put(fmt.Sprintf("k/%03d", i), fmt.Sprintf("%500d", i))
		}
		g := d.NewWatches()
		rev, err := g.Add(1, WatchSpec{Key: []byte("k/"), End: []byte("k0"), PrevKV: prev})
		must(t, err)
		d.applier().limits.firstBatch, d.applier().limits.laterBatches = 1000, 1000
		d.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")})
		n := 0
		for more := true; more; {
			var b *WatchBatch
			b, more, err = g.Poll()
			must(t, err)
			if b == nil {
				continue
			}
			size := 0
			for _, e := range b.Events {
				if want := fmt.Sprintf("k/%03d", n); string(e.Kv.Key) != want || e.Kv.ModRevision != rev+1 ||
					prev != (len(e.PrevKv.GetValue()) == 500) {
					t.Fatalf("event %d: %v", n, e)
				}
				size += len(e.Kv.Key) + watch.EventBytes + len(e.PrevKv.GetKey()) + len(e.PrevKv.GetValue())
				n++
			}
			if size > 2000+700 {
				t.Errorf("a batch of %d bytes", size)
			}
			if b.Partial != (n < 100) {
				t.Errorf("after %d events: partial is %v", n, b.Partial)
			}
		}
		if n != 100 {
			t.Errorf("%d events", n)
		}
		g.Close()
	}
}

// TestWriteDuringDividedRevision checks that events committed while a revision is
// delivered in parts are delivered afterwards.
func TestWriteDuringDividedRevision(t *testing.T) {
	d := newDriver(t)
	d.hub().Limits.Split, d.hub().Limits.Tail = 1, 1
	d.hub().Limits.Inline = 0 // Apply does not dispatch events
	g := d.NewWatches()
	defer g.Close()
	d.do(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("k/1", "a"), putOp("k/2", "b")}})
	_, err := g.Add(1, WatchSpec{Key: []byte("k/"), End: []byte("k0"), From: 2})
	must(t, err)
	_, err = g.Add(2, WatchSpec{Key: []byte("other")})
	must(t, err)
	b, more, err := g.Poll()
	must(t, err)
	if b == nil || !b.Partial || !more {
		t.Fatalf("batch %+v, more %v; want a part of the revision", b, more)
	}
	d.put("other", "c")
	if got := pollAll(t, g); got != " k/2=b@2 other=c@3" {
		t.Errorf("received%s", got)
	}
}
