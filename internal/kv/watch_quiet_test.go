package kv

import (
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// addQuietWatch watches the prefix "q/". It then writes other keys and compacts, which the watch must survive.
func addQuietWatch(t *testing.T, d *driver) *Watches {
	t.Helper()
	g := d.NewWatches()
	t.Cleanup(g.Close)
	_, err := g.Add(1, WatchSpec{Key: []byte("q/"), End: []byte("q0")})
	must(t, err)
	for i := range 50 {
		d.put(fmt.Sprint("other/", i), "v")
	}
	must(t, d.compactAndPurge(51))
	return g
}

func wantEvents(t *testing.T, g *Watches, want string) {
	t.Helper()
	if got := pollAll(t, g); got != want || !g.Has(1) {
		t.Errorf("received%s, want%s; the watch still exists: %v", got, want, g.Has(1))
	}
}

// The compaction comes before the watch is polled, as it does for a slow reader or on a follower that catches up.
func TestQuietWatchOutlastsChangesOfOtherKeys(t *testing.T) {
	for name, limit := range map[string]func(*driver){
		"partial batches": func(d *driver) { d.applier().limits.firstBatch, d.applier().limits.laterBatches = 100, 100 },
		"a full queue":    func(d *driver) { d.hub().Limits.Queue = 1000 },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDriver(t)
			g := addQuietWatch(t, d)
			d.put("q/a", "1") // 52
			limit(d)
			d.do(&pb.DeleteRangeRequest{Key: []byte("other/"), RangeEnd: []byte("other0")})
			d.put("other/a", "v")
			must(t, d.compactAndPurge(54))
			d.put("q/a", "2")
			wantEvents(t, g, " q/a=1@52 q/a=2@55")
		})
	}
}

func TestQuietWatchFallsBehindFromItsFirstEvent(t *testing.T) {
	for name, prepare := range map[string]func(*driver){
		"its changes are skipped":    func(d *driver) { d.hub().Limits.Queue = 0 },
		"its changes leave the tail": func(d *driver) { d.hub().Limits.Tail = 0 },
		"too many revisions are due": func(d *driver) { d.hub().Limits.Due = 1 },
		"the database is replaced":   func(d *driver) { d.hub().Reset(51) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDriver(t)
			g := addQuietWatch(t, d)
			prepare(d)
			d.put("q/a", "1")
			d.put("q/b", "2")
			wantEvents(t, g, " q/a=1@52 q/b=2@53")
		})
	}
}

func TestEventsInMemoryOutlastCompaction(t *testing.T) {
	d := newDriver(t)
	g := addQuietWatch(t, d)
	d.hub().Limits.Due = 1
	for i := range 3 {
		d.put("q/a", fmt.Sprint(i))
	}
	must(t, d.compactAndPurge(54))
	wantEvents(t, g, " q/a=0@52 q/a=1@53 q/a=2@54")
}

// The hub learns of more changes while it is preparing a batch, which then doesn't fit into memory.
func TestBatchThatIsCutShortLosesNothing(t *testing.T) {
	for name, meanwhile := range map[string]func(*driver){
		"skipped changes": func(d *driver) { d.hub().Limits.Queue = 0; d.put("q/c", "3") },
		"a reset":         func(d *driver) { d.put("q/c", "3"); d.hub().Reset(54) },
	} {
		for _, room := range []int{0, WatchEventBytes * 3 / 2} {
			t.Run(fmt.Sprint(name, room), func(t *testing.T) {
				d := newDriver(t)
				g := addQuietWatch(t, d)
				d.put("q/a", "1")
				d.put("q/b", "2")
				b, _, err := g.PollWithin(func(bytes int) bool {
					if bytes > room {
						meanwhile(d)
					}
					return bytes <= room
				})
				must(t, err)
				g.Resume(b.IDs)
				wantEvents(t, g, []string{" q/a=1@52 q/b=2@53 q/c=3@54", " q/b=2@53 q/c=3@54"}[len(b.Events)])
			})
		}
	}
}

// The hub has seen the first keys of the delete before the watch exists.
func TestWatchAddedDuringLargeDelete(t *testing.T) {
	for _, first := range []bool{true, false} {
		d := newDriver(t)
		d.put("a", "v")
		for i := range 50 {
			d.put(fmt.Sprint("b", i), "v")
		}
		g := d.NewWatches()
		if !first {
			_, err := g.Add(2, WatchSpec{Key: []byte("other")})
			must(t, err)
		}
		d.applier().limits.firstBatch, d.applier().limits.laterBatches = 100, 100
		d.applier().limits.afterBatch = func(int) (err error) {
			if !g.Has(1) {
				_, err = g.Add(1, WatchSpec{Key: []byte("a")})
			}
			wantEvents(t, g, "")
			return err
		}
		d.do(&pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")})
		wantEvents(t, g, " a=@53")
		g.Close()
	}
}

// A watch that has read all its events is up to date, even if another key was written meanwhile. A compaction must not
// cancel it while its stream waits for a slow client.
func TestWatchThatHasCaughtUpNeedsNoHistory(t *testing.T) {
	d := newDriver(t)
	g := addQuietWatch(t, d)
	limit := d.hub().Limits.Queue
	d.hub().Limits.Queue = 0
	d.put("q/a", "1") // 52
	d.hub().Limits.Queue = limit
	write := sync.OnceFunc(func() { d.put("other/x", "v") })
	b, _, err := g.PollWithin(func(int) bool { write(); return true })
	if must(t, err); len(b.Events) != 1 {
		t.Fatalf("got %+v, want one event", b)
	}
	d.hub().Limits.Tail = 0
	for i := range 20 {
		d.put(fmt.Sprint("other/", i), "v")
	}
	must(t, d.compactAndPurge(73))
	d.put("q/a", "2")
	wantEvents(t, g, " q/a=2@74")
}

func TestWatchDoesNotFallBehindOnEventsThatItFiltersOut(t *testing.T) {
	d := newDriver(t)
	d.put("q/a", "1") // 2
	groups := [2]*Watches{d.NewWatches(), d.NewWatches()}
	for i, g := range groups {
		defer g.Close()
		_, err := g.Add(1, WatchSpec{Key: []byte("q/"), End: []byte("q0"), NoDelete: i == 0, NoPut: i == 1})
		must(t, err)
	}
	d.hub().Limits.Queue = 0
	remove := &pb.DeleteRangeRequest{Key: []byte("q/a")}
	d.do(remove)
	wantEvents(t, groups[1], " q/a=@3")
	d.put("other", "v")
	must(t, d.compactAndPurge(4))
	d.put("q/a", "2")
	wantEvents(t, groups[0], " q/a=2@5")
	d.put("other", "v")
	must(t, d.compactAndPurge(6))
	d.do(remove)
	wantEvents(t, groups[1], " q/a=@7")
}
