package watch

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// TestEventsAreNotKeptWithoutWatches checks that changes are kept in memory only
// while there are watches.
func TestEventsAreNotKeptWithoutWatches(t *testing.T) {
	d := newTestStore(t)
	for range 3 {
		g := d.NewGroup()
		_, err := g.Add(1, Spec{Key: []byte("a")})
		must(t, err)
		d.put("a", "x")
		if len(d.queue.commits)+len(d.tail.commits) != 1 {
			t.Error("a watched change is not in memory")
		}
		g.Close()
		d.put("a", "y")
		if d.queue.commits != nil || d.tail.commits != nil || len(d.groups) > 0 {
			t.Error("changes are kept in memory without watches")
		}
	}
}

// TestApplyWakesFewWatches checks that Apply wakes a group before it returns. Only
// if there are many watches, or the lock is held, it leaves that to the goroutine.
func TestApplyWakesFewWatches(t *testing.T) {
	d := newTestStore(t)
	g := d.NewGroup()
	defer g.Close()
	_, err := g.Add(1, Spec{Key: []byte("a")})
	must(t, err)
	d.Limits.Inline = 1
	d.put("a", "1")
	if len(g.wake) != 1 || len(d.queued) != 0 {
		t.Errorf("one watch: woken %d times by Apply, left to the goroutine %d times", len(g.wake), len(d.queued))
	}
	if got := pollAll(t, g); got != " a=1@2" {
		t.Errorf("received%s", got)
	}
	<-g.wake
	d.mu.Lock()
	d.put("a", "2")
	d.mu.Unlock()
	if len(g.wake) != 0 || len(d.queued) != 1 {
		t.Errorf("lock held: woken %d times by Apply, left to the goroutine %d times", len(g.wake), len(d.queued))
	}
	<-d.queued
	d.Limits.Inline = 0
	d.put("a", "3")
	if len(g.wake) != 0 || len(d.queued) != 1 {
		t.Errorf("many watches: woken %d times by Apply, left to the goroutine %d times", len(g.wake), len(d.queued))
	}
	if got := pollAll(t, g); got != " a=2@3 a=3@4" {
		t.Errorf("received%s", got)
	}
}

// watchPrefixes returns a group that watches the prefixes "0/", "1/" and so on.
func watchPrefixes(d *testStore, n int) *Group {
	g := d.NewGroup()
	for i := range n {
		_, err := g.Add(int64(i), Spec{Key: fmt.Append(nil, i, "/"), End: fmt.Append(nil, i, "0"), PrevKV: true})
		must(d, err)
	}
	return g
}

func TestApplyWakesOneOfManyWatches(t *testing.T) {
	d := newTestStore(t)
	g := watchPrefixes(d, d.Limits.Inline+1)
	defer g.Close()
	d.put("7/a", "1")
	if len(g.wake) != 1 || len(d.queued) != 0 {
		t.Errorf("woken %d times by Apply, left to the goroutine %d times", len(g.wake), len(d.queued))
	}
}

func TestTailGrowsOnlyWhileManyWatchesWait(t *testing.T) {
	const watches = 1000
	d := newTestStore(t)
	g := watchPrefixes(d, watches)
	for i := range watches {
		d.put(fmt.Sprint(i, "/a"), strings.Repeat("v", 2<<10))
	}
	g.Remove(0)
	if got := strings.Count(pollAll(t, g), "@"); got != watches-1 || d.history.reads != 0 {
		t.Errorf("received %d events, with %d reads of the event log", got, d.history.reads)
	}
	if d.put("1/b", "v"); d.tail.bytes > d.Limits.Tail {
		t.Errorf("the tail still has %d bytes", d.tail.bytes)
	}
	if g.Close(); d.ready != 0 {
		t.Errorf("%d watches still count as ready", d.ready)
	}
}

// The event of a delete is small, but caches the deleted value.
func TestTailCountsLargePreviousValues(t *testing.T) {
	const keys = 20
	d := newTestStore(t)
	d.Limits.Tail = 64 << 10
	for i := range keys {
		d.put(fmt.Sprint("0/", i), strings.Repeat("v", d.Limits.Tail/4))
	}
	g := watchPrefixes(d, 1)
	defer g.Close()
	for i := range keys {
		d.write(mvcc.Change{Key: fmt.Append(nil, "0/", i)})
		pollAll(t, g)
	}
	if n := len(d.tail.commits); n > 4 {
		t.Errorf("the tail keeps %d previous values", n)
	}
}

// TestWatchIndex checks that the index finds all watches of a key while watches are
// added and removed.
func TestWatchIndex(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 7))
	key := func() []byte {
		const letters = "ab\x00\x01\x02\xff"
		k := make([]byte, 1+r.IntN(3))
		for i := range k {
			k[i] = letters[r.IntN(len(letters))]
		}
		return k
	}
	end := func() []byte { return [][]byte{nil, {0}, key(), key()}[r.IntN(4)] }
	x := newIndex()
	var all []*watcher
	for range 4000 {
		if len(all) > 0 && r.IntN(5) < 2 {
			i := r.IntN(len(all))
			x.remove(all[i])
			all = slices.Delete(all, i, i+1)
		} else {
			w := &watcher{id: int64(len(all)), Spec: Spec{Key: key(), End: end()}}
			if keyrange.Of(w.Key, w.End).Empty() {
				continue
			}
			x.add(w)
			all = append(all, w)
		}
		k := key()
		got, want := map[*watcher]int{}, 0
		x.forKey(k, func(set *watchSet) {
			for _, w := range set.watchers {
				got[w]++
			}
		})
		for _, w := range all {
			if keyrange.Of(w.Key, w.End).Contains(k) {
				want++
				if got[w] != 1 {
					t.Fatalf("%v is found %d times for key %q", w, got[w], k)
				}
			}
		}
		if len(got) != want {
			t.Fatalf("%d watches of key %q, want %d", len(got), k, want)
		}
	}
	for _, w := range all {
		x.remove(w)
	}
	if x.ranges != nil || len(x.single) > 0 || len(x.all) > 0 {
		t.Error("the index has spans of removed watches")
	}
}
