package watch

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestBatchesWithinALimitHoldAllEvents compares a group that gets little memory with one that
// gets any amount. They read from memory and from disk, and some revisions are divided.
func TestBatchesWithinALimitHoldAllEvents(t *testing.T) {
	depth.NoRace(t)
	for seed := range uint64(30) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		s := newTestStore(t)
		s.Limits.Tail, s.Limits.Split, s.Limits.Due = 1<<rnd.IntN(18), 3000<<rnd.IntN(4), 2<<rnd.IntN(5)
		free, limited := &recorder{Group: s.NewGroup()}, &recorder{Group: s.NewGroup()}
		all := Spec{Key: []byte("a"), End: []byte("z")}
		for id, spec := range []Spec{
			all, all, {Key: all.Key, End: all.End, PrevKV: true}, {Key: []byte("c"), PrevKV: true}, {Key: []byte("d")},
		} {
			for _, g := range []*recorder{free, limited} {
				_, err := g.Add(int64(id), spec)
				must(t, err)
			}
		}
		for range 60 {
			var changes []mvcc.Change
			for _, k := range rnd.Perm(12)[:1+rnd.IntN(1+rnd.IntN(12))] {
				changes = append(changes, mvcc.Change{
					Key: []byte{'a' + byte(k)}, Value: make([]byte, rnd.IntN(900)), Meta: mvcc.Meta{Create: 1, Version: 1},
				})
			}
			s.write(changes...)
			for range rnd.IntN(8) {
				limited.poll(t, rnd.IntN(6000))
			}
		}
		for free.poll(t, 1<<30) {
		}
		for limited.poll(t, rnd.IntN(6000)) {
		}
		for id := range free.events {
			if !slices.Equal(limited.events[id], free.events[id]) {
				t.Fatalf("seed %d, watch %d:\ngot  %v\nwant %v", seed, id, limited.events[id], free.events[id])
			}
		}
		if _, ok := limited.ProgressAll(); !ok || limited.refusals == 0 {
			t.Errorf("seed %d: up to date: %v, after %d refusals", seed, ok, limited.refusals)
		}
	}
}

// recorder collects the events of five watches.
type recorder struct {
	*Group
	events   [5][]string
	complete [5]int64 // the last revision that each watch has got completely
	refusals int
}

// poll gets one batch, and raises the limit if not even one revision fits.
func (r *recorder) poll(t *testing.T, limit int) (more bool) {
	t.Helper()
	b, more, err := r.PollWithin(func(n int) bool { return n <= limit })
	must(t, err)
	if b == nil {
		return more
	}
	if b.Needs > 0 {
		if r.refusals++; b.Needs <= limit || len(b.Events) > 0 {
			t.Fatalf("with a limit of %d: %+v", limit, b)
		}
		if !b.Partial {
			r.poll(t, limit) // another watch may go on meanwhile
			r.Resume(b.IDs)
		}
		r.poll(t, b.Needs)
		return true
	}
	size := 0
	for _, e := range b.Events {
		size += EventBytes + len(e.Kv.Value) + len(e.GetPrevKv().GetValue())
	}
	if size > limit {
		t.Fatalf("a batch of %d bytes with a limit of %d", size, limit)
	}
	for _, id := range b.IDs {
		if b.Events[0].Kv.ModRevision <= r.complete[id] {
			t.Fatalf("watch %d: revision %d is divided without notice", id, r.complete[id])
		}
		for _, e := range b.Events {
			r.events[id] = append(r.events[id], fmt.Sprintf("%s@%d<%d", e.Kv.Key, e.Kv.ModRevision, e.GetPrevKv().GetModRevision()))
		}
		if !b.Partial {
			r.complete[id] = b.Events[len(b.Events)-1].Kv.ModRevision
		}
	}
	return more
}
