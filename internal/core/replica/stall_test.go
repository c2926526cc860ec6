package replica

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
)

// follower returns a node that doesn't lead.
func (w *world) follower(not ...*node) *node {
	for _, id := range w.ids {
		if n := w.nodes[id]; n.up() && n != w.leader() && !slices.Contains(not, n) {
			return n
		}
	}
	return nil
}

// TestLeaderWithStalledDisk: the leader's heartbeats don't wait for its disk, so
// only the leader itself can end its leadership when the disk hangs.
func TestLeaderWithStalledDisk(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	old := w.elect(1)
	old.hung = true
	client := w.follower()
	for range 5 {
		client.proposeBytes([]byte("x"))
		w.ticks(1)
	}
	began := old.rep.tick
	w.until("a write succeeds under another leader", func() bool {
		id := client.proposeBytes([]byte("x"))
		w.settle()
		return w.leader() != old && w.truth.requests[id] > 0 && client.rep.applied >= w.truth.requests[id]
	})
	if took := old.rep.tick - began; took > 20 {
		t.Errorf("the handover took %d ticks, want at most two seconds' 20", took)
	}
	next := w.leader()

	// It gets no leadership, whoever asks for it, and disturbs nobody.
	term := next.rep.basic.GetTerm()
	if why := next.rep.transfers.request(old.self.ID); why != nil && why.Code != "no_candidate" {
		t.Error(why)
	}
	w.ticks(100)
	if l := w.leader(); l != next || l.rep.basic.GetTerm() != term {
		t.Errorf("%s leads in term %d, want %s in term %d", l.self.Name, l.rep.basic.GetTerm(), next.self.Name, term)
	}

	old.hung = false
	w.ticks(recoveryLimits*10 + 10)
	if old.rep.workers.log.stalled {
		t.Error("the disk still counts as stalled although it works")
	}
	if old.rep.applied != next.rep.applied {
		t.Errorf("the member has applied %d of %d entries", old.rep.applied, next.rep.applied)
	}
	var told []event.Event
	for _, e := range old.seen.events {
		if _, ok := e.(event.DiskStalled); ok {
			told = append(told, e)
		}
	}
	if len(told) != 2 {
		t.Errorf("events %v, want that the disk hangs and that it works again", told)
	}
	w.elect(old.self.ID) // and it can lead again
}

// TestStalledLeaderNobodyCanReplace: where the others are no quorum, an election
// can't succeed without the vote that the leader can't store. Reads go on.
func TestStalledLeaderNobodyCanReplace(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	l := w.elect(1)
	w.nodes[w.ids[2]].crash()
	l.hung = true
	l.proposeBytes([]byte("x"))
	w.ticks(50)
	if w.leader() != l {
		t.Fatalf("nobody else can lead:\n%s", w)
	}
	token := w.nodes[w.ids[1]].read()
	w.until("a read is answered", func() bool { return w.nodes[w.ids[1]].seen.reads[token] > 0 })

	w.nodes[w.ids[2]].start() // now they are a quorum
	w.until("another member leads", func() bool { return w.leader() != l })
}

// TestAllDisksStall: where all members are on one storage system that pauses, an
// election would not help.
func TestAllDisksStall(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	l := w.elect(1)
	offered, term := l.rep.transfers.startedAt, l.rep.basic.GetTerm()
	for _, id := range w.ids {
		w.nodes[id].hung = true
	}
	l.proposeBytes([]byte("x"))
	w.ticks(50)
	for _, id := range w.ids {
		w.nodes[id].hung = false
	}
	w.ticks(5)
	if w.leader() != l || l.rep.basic.GetTerm() != term || l.rep.transfers.startedAt != offered {
		t.Errorf("the leader of term %d offered leadership at tick %d:\n%s", term, l.rep.transfers.startedAt, w)
	}
	if l.rep.applied != l.rep.last {
		t.Errorf("the write isn't applied:\n%s", w)
	}
}

// TestStalledVoterIsReplaced: a voter that stores nothing is no help to a quorum,
// although it answers heartbeats. Members of protocol version 1 don't report that
// their disk has stalled; the leader notices that they acknowledge nothing.
func TestStalledVoterIsReplaced(t *testing.T) {
	t.Run("reported", func(t *testing.T) { replaceStalled(t, false) })
	t.Run("noticed", func(t *testing.T) { replaceStalled(t, true) })
}

func replaceStalled(t *testing.T, old bool) {
	w := newWorld(t, 1, 3, 3)
	w.old = old
	w.policy.DeadAfter = cluster.Duration(5 * time.Second)
	for _, id := range w.ids {
		w.nodes[id].crash()
		w.nodes[id].start()
	}
	l := w.elect(1)
	spare := w.join(4)
	w.until("the standby is ready", func() bool {
		return slices.ContainsFunc(l.rep.planner.state().Members, func(m membership.MemberState) bool {
			return m.Member.ID == spare.self.ID && m.CaughtUp
		})
	})
	bad := w.follower(spare)
	bad.hung = true
	role := func(n *node) cluster.Role { m, _ := l.rep.membership.Member(n.self.ID); return m.Role }
	w.until("the standby votes in its place", func() bool {
		if l.rep.tick%10 == 0 {
			l.proposeBytes([]byte("x"))
		}
		return role(bad) == cluster.Learner && role(spare) == cluster.Voter
	})
}

// TestSlowMemberLeavesCampaignToOthers: after the leader's death a member whose disk
// stalled a moment ago votes, and lets the other one lead.
func TestSlowMemberLeavesCampaignToOthers(t *testing.T) {
	for seed := range uint64(20) {
		t.Run("", func(t *testing.T) {
			w := newWorld(t, seed, 3, 3)
			l := w.elect(1)
			slow := w.follower()
			slow.hung = true
			l.proposeBytes([]byte("x"))
			w.ticks(15)
			slow.hung = false
			w.ticks(2)
			if !slow.rep.workers.log.stalled || slow.rep.applied != l.rep.applied {
				t.Fatalf("want a member that has caught up and isn't trusted yet:\n%s", w)
			}
			l.crash()
			w.until("another leads", func() bool { return w.leader() != nil })
			if w.leader() == slow {
				t.Error("the member with the slow disk leads")
			}
		})
	}
}

// TestSlowMemberCampaignsIfNobodyElseDoes: a slow leader is better than none.
func TestSlowMemberCampaignsIfNobodyElseDoes(t *testing.T) {
	w := newWorld(t, 1, 2, 3)
	l := w.elect(1)
	slow := w.follower()
	slow.hung = true
	l.proposeBytes([]byte("x"))
	w.ticks(15)
	slow.hung = false
	w.ticks(2)
	w.lose = func(from, _ cluster.NodeID, m *raftpb.Message) bool { // the other one only votes
		return from == l.self.ID && m.GetType() != raftpb.MsgPreVoteResp && m.GetType() != raftpb.MsgVoteResp &&
			m.GetType() != raftpb.MsgAppResp
	}
	w.until("the slow member leads", func() bool { return w.leader() == slow })
}

// TestLeaderWithStalledApplier: a leader whose state machine doesn't finish hands
// leadership over, unless all others are busy as well: then a command takes that long.
func TestLeaderWithStalledApplier(t *testing.T) {
	for _, all := range []bool{false, true} {
		w := newWorld(t, 1, 3, 3)
		l := w.elect(1)
		for _, id := range w.ids {
			w.nodes[id].busy = all || w.nodes[id] == l
		}
		l.proposeBytes([]byte("x"))
		w.ticks(200)
		if stayed := w.leader() == l; stayed != all {
			t.Errorf("all are busy: %v; the leader stayed: %v", all, stayed)
		}
		if !l.rep.peers.applyStalled(l.self.ID) {
			t.Error("the leader doesn't know that its applier has stalled")
		}
	}
}

// TestStalledApplierInLeaderZone: the policy doesn't hand leadership back to a member
// whose state machine hangs, which would give it away again. Another member of the
// zone leads, if there is one.
func TestStalledApplierInLeaderZone(t *testing.T) {
	for _, last := range []string{"a", "b"} {
		w := newWorld(t, 1, 3, 3)
		w.policy.LeaderZones = []string{"a"}
		for i, zone := range []string{"a", "b", last} {
			w.nodes[w.ids[i]].self.Zone = zone
		}
		w.restart()
		l := w.elect(w.ids[0])
		w.until("all know the zones", func() bool {
			m, _ := l.rep.membership.Member(w.ids[2])
			return m.Zone == last
		})
		w.ticks(20)
		l.busy = true
		l.proposeBytes([]byte("x"))
		w.until("another leads", func() bool { return w.leader() != l })
		w.ticks(60) // leadership may go on to the other member of the zone
		next := w.leader()
		if m := next.self; next == l || last == "a" && m.Zone != "a" {
			t.Errorf("%s in zone %s leads:\n%s", m.Name, m.Zone, w)
		}
		for range 200 {
			w.ticks(1)
			if w.leader() != next {
				t.Fatalf("leadership went from %s to %s", next.self.Name, w.leader().self.Name)
			}
		}
		if last == "b" {
			l.busy = false
			w.ticks(recoveryLimits * applyLimits * 10)
			w.until("the member in the preferred zone leads again", func() bool { return w.leader() == l })
		}
	}
}

// TestStalledLeaderAndApplierNobodyCanReplace: a full disk stops the log writer and the
// applier. An election can't succeed without the vote that the leader can't store.
func TestStalledLeaderAndApplierNobodyCanReplace(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	l := w.elect(1)
	w.nodes[w.ids[2]].crash()
	l.busy = true
	l.proposeBytes([]byte("x"))
	w.settle()
	l.hung = true
	l.proposeBytes([]byte("x"))
	for range 250 {
		w.ticks(1)
		if w.leader() != l || l.rep.transfers.active() {
			t.Fatalf("nobody else can lead:\n%s", w)
		}
	}
}
