package replica

import (
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// ledByOne returns a cluster whose leader is node 1.
func ledByOne(t *testing.T, voters int) *world {
	w := newWorld(t, 1, voters, voters)
	w.elect(1)
	w.settle()
	for _, id := range w.ids[1:] {
		w.nodes[id].rep.LinkChanged(1, wire.PeerConnected)
	}
	return w
}

// seeCrash cuts node 1 off, and shows the nodes evidence that it has crashed.
func (w *world) seeCrash(ids ...cluster.NodeID) {
	w.isolate(1)
	for _, id := range ids {
		w.nodes[id].rep.LinkChanged(1, wire.PeerHungUp)
		w.nodes[id].rep.LinkChanged(1, wire.DialRefused)
	}
}

// step advances the failovers of the nodes by one step, and delivers nothing.
func (w *world) step(ids ...cluster.NodeID) {
	for _, id := range ids {
		w.nodes[id].rep.FailoverTick()
		w.nodes[id].drain()
	}
}

// steps advances all failovers. No tick passes, so raft starts no election by itself.
func (w *world) steps(count int) {
	for range count {
		w.step(w.ids...)
		w.settle()
	}
}

func (w *world) wantLeader(id cluster.NodeID, term uint64) {
	w.t.Helper()
	if l := w.leader(); l.self.ID != id || l.rep.basic.GetTerm() != term {
		w.t.Fatalf("want leader %d in term %d:\n%s", id, term, w)
	}
}

// firstTerm is the term of the leader of ledByOne.
const firstTerm = genesis + 1

func TestFailoverWaitsForTheEvidenceToLast(t *testing.T) {
	w := ledByOne(t, 3)
	w.seeCrash(2, 3)
	w.steps(waitSteps)
	w.wantLeader(1, firstTerm)
	w.steps(1)
	w.wantLeader(2, firstTerm+1)
	if w.nodes[2].rep.FailingOver() || w.nodes[3].rep.FailingOver() {
		t.Error("the failover goes on after the election")
	}
}

func TestFailoverNeedsAllOfTheEvidence(t *testing.T) {
	for name, events := range map[string][]wire.LinkEvent{
		"the leader's connection is open": {wire.DialRefused},
		"no dial was refused":             {wire.PeerHungUp},
		"the connection timed out":        {wire.PeerTimedOut, wire.DialRefused},
		"a newer connection is open":      {wire.PeerConnected, wire.PeerHungUp, wire.DialRefused},
		"the leader has connected again":  {wire.PeerHungUp, wire.DialRefused, wire.PeerConnected},
		"the leader has answered again":   {wire.PeerHungUp, wire.DialRefused, wire.DialAnswered},
	} {
		t.Run(name, func(t *testing.T) {
			w := ledByOne(t, 3)
			w.seeCrash(2)
			for _, e := range events {
				w.nodes[3].rep.LinkChanged(1, e)
			}
			w.steps(stepsPerTimeout + 1)
			w.wantLeader(1, firstTerm)
			if w.nodes[2].rep.FailingOver() {
				t.Error("the failover goes on after an election timeout")
			}
		})
	}
}

// Raft has forgotten the leader by then, and would grant the pre-vote.
func TestRefutedEvidenceGrantsNoPreVote(t *testing.T) {
	w := ledByOne(t, 3)
	w.seeCrash(3)
	w.steps(waitSteps + 2)
	w.nodes[3].rep.LinkChanged(1, wire.PeerConnected)
	w.seeCrash(2)
	w.steps(2 * waitSteps)
	w.wantLeader(1, firstTerm)
}

func TestFailoverElectsTheLongerLog(t *testing.T) {
	w := ledByOne(t, 3)
	w.isolate(2)
	w.nodes[1].proposeBytes([]byte("x"))
	w.settle()
	w.heal()
	w.seeCrash(2, 3)
	w.steps(waitSteps + 2)
	w.wantLeader(3, firstTerm+1)
}

func TestFailoverPrefersTheLeaderZones(t *testing.T) {
	w := ledByOne(t, 3)
	for _, n := range w.nodes {
		m, _ := n.rep.membership.Member(3)
		m.Zone = "near"
		n.rep.membership.Put(m)
		n.rep.cfg.Policy.LeaderZones = []string{"near"}
	}
	w.seeCrash(2, 3)
	w.steps(waitSteps + 1)
	w.wantLeader(3, firstTerm+1)
}

func TestCrossingCampaignsDoNotSplitTheVote(t *testing.T) {
	w := ledByOne(t, 3)
	w.seeCrash(2, 3)
	w.steps(waitSteps)
	w.step(2, 3, 3) // both have their turn before a message arrives
	w.settle()
	w.wantLeader(2, firstTerm+1)
}

func TestFailoverRecoversFromASplitVote(t *testing.T) {
	w := ledByOne(t, 3)
	w.seeCrash(2, 3)
	w.steps(waitSteps)
	for _, id := range []cluster.NodeID{2, 3} { // makes a candidate without a pre-vote
		n := w.nodes[id]
		n.rep.Step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(1)), Term: new(uint64(firstTerm))})
		n.drain()
	}
	w.settle()
	if w.nodes[2].rep.basic.RaftState != raft.StateCandidate || w.nodes[3].rep.basic.RaftState != raft.StateCandidate {
		t.Fatalf("the vote is not split:\n%s", w)
	}
	w.steps(retrySteps + 1)
	if l := w.leader(); l.rep.basic.GetTerm() != firstTerm+2 {
		t.Fatalf("no new leader:\n%s", w)
	}
}

func TestStalledMemberDoesNotCampaignEarly(t *testing.T) {
	w := ledByOne(t, 3)
	w.nodes[2].rep.workers.log.stalled = true
	w.seeCrash(2, 3)
	w.steps(waitSteps + 2)
	w.wantLeader(3, firstTerm+1)
}

func TestRestartedLeaderIsGivenUpAtOnce(t *testing.T) {
	w := ledByOne(t, 3)
	w.nodes[1].crash()
	w.nodes[1].start()
	w.nodes[2].rep.PeerRestarted(1)
	w.nodes[2].rep.LinkChanged(1, wire.PeerConnected)
	w.steps(2)
	w.wantLeader(2, firstTerm+1)
}

// The new leader drops the follower's first request, which arrives before it has committed
// an entry. The read must not wait for the retry timer.
func TestReadGoesOnWithTheNewLeader(t *testing.T) {
	w := ledByOne(t, 3)
	w.seeCrash(2, 3)
	read := w.nodes[3].read()
	w.steps(waitSteps + 1)
	if _, done := w.nodes[3].seen.reads[read]; !done {
		t.Errorf("the read still waits:\n%s", w)
	}
}
