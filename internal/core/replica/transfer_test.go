package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
)

// A leader accepts no writes during a transfer, so it must not wait for raft's timeout.
func TestLostTransferIsRepeatedAtTheNextTick(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader := w.elect(1)
	w.ticks(2)
	w.lose = lost(raftpb.MsgTimeoutNow)
	leader.rep.transfers.request(2)
	leader.drain()
	w.settle()
	w.heal()
	w.ticks(1)
	if w.leader() != w.nodes[2] {
		t.Errorf("member 2 doesn't lead\n%s", w)
	}
}

// A target that lacks entries would depose the leader, and then lose the election.
func TestTransferWaitsUntilTheTargetHasTheLog(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader := w.elect(1)
	w.ticks(2)
	w.lose = func(_, to cluster.NodeID, m *raftpb.Message) bool { return to == 2 && m.GetType() == raftpb.MsgApp }
	leader.proposeBytes([]byte("x"))
	if why := leader.rep.transfers.request(2); why != nil {
		t.Fatal(why.Text)
	}
	w.ticks(2)
	if w.leader() != leader {
		t.Errorf("the leader was deposed\n%s", w)
	}
}
