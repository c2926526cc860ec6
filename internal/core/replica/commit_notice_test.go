package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

func TestFollowerAcknowledgesAWriteOnce(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	w.elect(1)
	w.ticks(5)
	for _, at := range []cluster.NodeID{1, 2} {
		acks := 0
		w.onSend = func(_ cluster.NodeID, b *wire.Batch) {
			for _, m := range b.Raft {
				if m.GetType() == raftpb.MsgAppResp {
					acks++
				}
			}
		}
		w.nodes[at].proposeBytes([]byte("x"))
		w.settle()
		if acks != 2 {
			t.Errorf("write at %d: two followers sent %d acknowledgements", at, acks)
		}
		for id, n := range w.nodes {
			if applied, _ := n.rep.Indexes(); applied != w.leader().rep.last {
				t.Errorf("write at %d: member %d has applied %d of %d entries", at, id, applied, w.leader().rep.last)
			}
		}
	}
}

func TestLostAcknowledgementIsRepeatedAfterAHeartbeat(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader := w.elect(1)
	w.ticks(5)
	w.lose = func(from, _ cluster.NodeID, _ *raftpb.Message) bool { return from == 3 }
	leader.proposeBytes([]byte("x"))
	w.settle()
	w.heal()
	w.ticks(1)
	if match := leader.rep.raft.Status().Progress[3].Match; match != leader.rep.last {
		t.Errorf("the leader knows that member 3 has %d of %d entries", match, leader.rep.last)
	}
}
