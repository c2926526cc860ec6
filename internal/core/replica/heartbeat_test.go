package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

func TestLeaderOmitsHeartbeatsOnlyWhileAFollowerAcknowledgesEntries(t *testing.T) {
	const ticks = 20
	for _, c := range []struct {
		name                string
		write, read, noAcks bool
		want                int
	}{
		{name: "idle", want: ticks},
		{name: "writes", write: true, want: ticks / 2}, // one in each half of an election timeout of five ticks
		{name: "writes whose acknowledgements are lost", write: true, noAcks: true, want: ticks},
		{name: "writes and reads", write: true, read: true, want: 2 * ticks},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 1, 3, 3)
			leader := w.elect(1)
			w.ticks(5)
			w.lose = func(from, _ cluster.NodeID, m *raftpb.Message) bool { return c.noAcks && from == 2 && isAck(m) }
			heartbeats := 0
			w.onSend = func(_ cluster.NodeID, b *wire.Batch) {
				for _, m := range b.Raft {
					if m.GetType() == raftpb.MsgHeartbeat && m.GetTo() == 2 {
						heartbeats++
					}
				}
			}
			for range ticks {
				if c.write {
					leader.proposeBytes([]byte("x"))
					w.settle()
				}
				if c.read {
					leader.read()
					w.settle()
				}
				w.ticks(1)
			}
			if heartbeats != c.want {
				t.Errorf("%d heartbeats in %d ticks, want %d", heartbeats, ticks, c.want)
			}
			if w.leader() != leader {
				t.Error("the leader has changed")
			}
		})
	}
}
