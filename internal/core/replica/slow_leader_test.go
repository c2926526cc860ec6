package replica

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// busy has a client write at each tick, for so many ticks, and counts the changes
// of leader.
func (w *world) busy(client *node, ticks int) (changes int) {
	was := w.leader()
	for range ticks {
		client.proposeBytes([]byte("x"))
		w.ticks(1)
		if l := w.leader(); l != was {
			was = l
			changes++
		}
	}
	return changes
}

// TestSlowLeader: a leader whose disk is slower than the others', though it has not
// stalled, hands leadership over once. Nobody hands it back.
func TestSlowLeader(t *testing.T) {
	for seed := range uint64(depth.Share(10)) {
		w := newWorld(t, seed, 3, 3)
		slow := w.elect(1)
		slow.slow = 5
		if n := w.busy(w.follower(), 500); n != 1 {
			t.Errorf("%d changes of leader, want 1:\n%s", n, w)
		}
		if w.leader() == slow {
			t.Error("the member with the slow disk leads")
		}
		if !slices.ContainsFunc(slow.seen.events, func(e event.Event) bool { return e.Kind() == "leader_slow" }) {
			t.Error("no event tells why")
		}
	}
}

// Even if all disks are equally fast, the leader's can finish last many times in a row by chance. A leadership transfer
// would then only pause the writes.
func TestSlowLeaderStaysIfAllDisksVary(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader, client := w.elect(1), w.follower()
	random := rand.New(rand.NewPCG(1, 1))
	for range 5000 {
		for _, id := range w.ids {
			if n := w.nodes[id]; n.writing == 0 {
				n.slow = 3 + random.IntN(2)
			}
		}
		if applied, _ := client.rep.Indexes(); applied == leader.rep.last {
			client.proposeBytes([]byte("x"))
			w.settle()
		}
		if w.ticks(1); w.leader() != leader {
			t.Fatalf("the leader has changed:\n%s", w)
		}
	}
}

// TestSlowLeaderStays where the next leader would do no better, or is not to lead.
func TestSlowLeaderStays(t *testing.T) {
	for _, c := range []struct {
		name string
		make func(*world)
	}{
		{"another disk is as slow, and a quorum needs it", func(w *world) { w.follower().slow = 5 }},
		{"a single slow write", func(w *world) {
			l := w.leader()
			w.busy(l, 4)
			l.slow = 0
		}},
		{"changes are paused", func(w *world) {
			w.leader().change(setPolicy("p", "paused", "because"))
			w.until("changes are paused", func() bool { return w.leader().rep.membership.Policy.Paused != "" })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, 3, 3)
			l := w.elect(1)
			l.slow = 5
			c.make(w)
			if n := w.busy(l, 300); n != 0 {
				t.Errorf("%d changes of leader, want none", n)
			}
		})
	}
}

// TestSlowLeaderInItsZone: leadership doesn't leave the zone that the policy wants it
// in, from where it would come back at once.
func TestSlowLeaderInItsZone(t *testing.T) {
	for _, elsewhere := range []string{"a", "b"} {
		w := newWorld(t, 1, 3, 3)
		w.policy.LeaderZones = []string{"a"}
		for i, id := range w.ids {
			n := w.nodes[id]
			n.crash()
			n.self.Zone = "a"
			if i > 0 {
				n.self.Zone = elsewhere
			}
			n.start()
		}
		l := w.elect(w.ids[0])
		w.until("all know the zones", func() bool {
			m, _ := l.rep.membership.Member(w.ids[2])
			return m.Zone == elsewhere
		})
		l.slow = 5
		if n, want := w.busy(l, 400), map[string]int{"a": 1, "b": 0}[elsewhere]; n != want {
			t.Errorf("the others are in zone %s: %d changes of leader, want %d", elsewhere, n, want)
		}
	}
}

// TestElectionWithSlowDisks: a candidate's request for votes waits for a write of its own,
// and each vote for a write of the voter. An election must succeed even if each of these
// writes takes longer than the election timeout.
func TestElectionWithSlowDisks(t *testing.T) {
	for _, slow := range []int{4, 8, 20, 50} {
		for seed := range uint64(depth.Share(10)) {
			w := newWorld(t, seed, 3, 3)
			l := w.elect(1)
			for _, id := range w.ids {
				w.nodes[id].slow = slow
			}
			l.crash()
			ticks := 0
			for ; w.leader() == nil && ticks < 1000; ticks++ {
				w.ticks(1)
			}
			if ticks > 40+5*slow {
				t.Errorf("seed %d: the election took %d ticks, a write takes %d", seed, ticks, slow)
			}
		}
	}
}

// TestElectionAfterAStall: the disks stalled while the members voted, and work again. If
// the new leader fails then, the others elect the next one as soon as usual.
func TestElectionAfterAStall(t *testing.T) {
	for seed := range uint64(5) {
		w := newWorld(t, seed, 3, 3)
		w.elect(1)
		w.restart()
		for _, id := range w.ids {
			w.nodes[id].slow = 600
		}
		for ticks := 0; w.leader() == nil && ticks < 10_000; ticks++ {
			w.ticks(1)
		}
		for _, id := range w.ids {
			w.nodes[id].slow = 0
		}
		w.ticks(20)
		l := w.leader()
		if l == nil {
			t.Fatalf("seed %d: no leader", seed)
		}
		l.crash()
		ticks := 0
		for ; w.leader() == nil && ticks < 1000; ticks++ {
			w.ticks(1)
		}
		if ticks > 80 {
			t.Errorf("seed %d: the election took %d ticks", seed, ticks)
		}
	}
}
