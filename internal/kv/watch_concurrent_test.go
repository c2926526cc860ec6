package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestWatchDuringWrites checks that fast and slow readers in their own goroutines
// receive every revision once, while the store is written to, flushed and restored.
func TestWatchDuringWrites(t *testing.T) {
	d := newDriver(t)
	d.hub().Limits.Queue, d.hub().Limits.Tail, d.hub().Limits.Due = 4<<10, 2<<10, 4
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const last = 900
	var readers sync.WaitGroup
	for n := range 8 {
		readers.Go(func() {
			if err := readAll(ctx, d.Store, last, n%4 == 0); err != nil {
				t.Errorf("reader %d: %v", n, err)
			}
		})
	}
	rnd := newRand(6)
	for i := int64(2); i <= last; i++ {
		d.randomBatchLimits(rnd)
		d.do(&pb.TxnRequest{
			Success: []*pb.RequestOp{deleteOp("c", "d"), putOp("c", ""), putOp("a", fmt.Sprint(i)), putOp("b", fmt.Sprint(i))},
		})
		if i%200 == 0 {
			dir := fmt.Sprint("image-", i)
			must(t, d.opt.FS.MkdirAll(dir, 0o755))
			must(t, d.Checkpoint(dir))
			must(t, d.Restore(dir, d.index))
		}
	}
	late := time.AfterFunc(time.Minute, cancel) // started after the writes, which may take long
	defer late.Stop()
	readers.Wait()
}

// readAll watches from the first revision on, in a group with another watch that
// has no events.
func readAll(ctx context.Context, s *Store, last int64, slow bool) error {
	g := s.NewWatches()
	defer g.Close()
	if _, err := g.Add(1, WatchSpec{Key: []byte("a"), End: []byte("c"), From: 2, PrevKV: slow}); err != nil {
		return err
	}
	if _, err := g.Add(2, WatchSpec{Key: []byte("never")}); err != nil {
		return err
	}
	for next := int64(2); next <= last; {
		b, err := g.Next(ctx)
		if err != nil {
			return err
		}
		for i, e := range b.Events {
			rev, key := next+int64(i/2), string("ab"[i%2])
			if b.IDs[0] != 1 || e.Kv.ModRevision != rev || string(e.Kv.Key) != key || string(e.Kv.Value) != fmt.Sprint(rev) {
				return fmt.Errorf("watch %d, event %d after revision %d: %v", b.IDs[0], i, next-1, e)
			}
		}
		if next += int64(len(b.Events) / 2); len(b.Events)%2 != 0 {
			return fmt.Errorf("a revision was divided: %v", b.Events)
		}
		if slow {
			time.Sleep(time.Millisecond)
		}
	}
	return nil
}

// TestWatchAfterClose checks that waiting readers return when the store is closed,
// with and without watches.
func TestWatchAfterClose(t *testing.T) {
	d := newDriver(t)
	with, without := d.NewWatches(), d.NewWatches()
	_, err := with.Add(1, WatchSpec{Key: []byte("a")})
	must(t, err)
	ended := make(chan error)
	for _, g := range []*Watches{with, without} {
		go func() { _, err := g.Next(t.Context()); g.Close(); ended <- err }()
	}
	must(t, d.Close())
	for range 2 {
		if err := <-ended; !errors.Is(err, ErrClosed) {
			t.Errorf("Next after Close: %v", err)
		}
	}
	if _, err := d.NewWatches().Add(1, WatchSpec{}); !errors.Is(err, ErrClosed) {
		t.Errorf("Add after Close: %v", err)
	}
}

// TestProgressFollowsEvents checks that the progress of a watch does not pass
// events that it has not received.
func TestProgressFollowsEvents(t *testing.T) {
	d := newDriver(t)
	g := d.NewWatches()
	defer g.Close()
	_, err := g.Add(1, WatchSpec{Key: []byte("a")})
	must(t, err)
	_, err = g.Add(2, WatchSpec{Key: []byte("b")})
	must(t, err)
	d.put("a", "x")
	if rev, ok := g.Progress(1); ok {
		t.Errorf("progress at %d before the event", rev)
	}
	if rev, ok := g.Progress(2); !ok || rev != 2 {
		t.Errorf("progress of another watch: %d, %v", rev, ok)
	}
	if rev, ok := g.ProgressAll(); ok {
		t.Errorf("progress of all at %d before the event", rev)
	}
	b, more, err := g.Poll()
	if err != nil || b == nil || b.IDs[0] != 1 || b.Revision != 2 || more {
		t.Fatalf("poll: %+v, %v, %v", b, more, err)
	}
	if rev, ok := g.ProgressAll(); !ok || rev != 2 {
		t.Errorf("progress of all after the event: %d, %v", rev, ok)
	}
}

// pollAll returns a text with all available events of a group.
func pollAll(t *testing.T, g *Watches) (out string) {
	t.Helper()
	for more := true; more; {
		var b *WatchBatch
		var err error
		b, more, err = g.Poll()
		must(t, err)
		if b == nil {
			continue
		}
		for _, e := range b.Events {
			out += fmt.Sprintf(" %s=%s@%d", e.Kv.Key, e.Kv.Value, e.Kv.ModRevision)
		}
	}
	return out
}

// TestSlowWatchGetsAllEvents checks that a watch that was not polled for a while
// receives all events later.
func TestSlowWatchGetsAllEvents(t *testing.T) {
	d := newDriver(t)
	d.hub().Limits.Due = 2
	g := d.NewWatches()
	defer g.Close()
	for id, key := range []string{"a", "b"} {
		_, err := g.Add(int64(id), WatchSpec{Key: []byte(key)})
		must(t, err)
	}
	for _, v := range []string{"1", "2", "3", "4"} {
		d.put("a", v)
		if v == "2" {
			d.put("b", v)
		}
	}
	if st := d.WatchStats(); st.Groups != 1 || st.Watches != 2 || st.Behind != 2 {
		t.Errorf("stats while both watches are behind: %+v", st)
	}
	if got := pollAll(t, g); got != " a=1@2 a=2@3 b=2@4 a=3@5 a=4@6" {
		t.Error("received" + got)
	}
	if st := d.WatchStats(); st.Behind != 0 {
		t.Errorf("stats after all events were received: %+v", st)
	}
}

// TestWatchSeesRestoredSnapshot checks that watches receive the changes that a
// restored snapshot contains.
func TestWatchSeesRestoredSnapshot(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.put("b", "2")
	must(t, d.opt.FS.MkdirAll("image", 0o755))
	must(t, d.Checkpoint("image"))
	s := New(d.opt)
	must(t, d.opt.FS.MkdirAll("other", 0o755))
	_, err := s.Open("other")
	must(t, err)
	g := s.NewWatches()
	_, err = g.Add(1, WatchSpec{Key: []byte("a"), End: []byte("c")})
	must(t, err)
	must(t, s.Restore("image", d.index))
	if got := pollAll(t, g); got != " a=1@2 b=2@3" {
		t.Error("received" + got)
	}
	g.Close()
	must(t, s.Close())
}
