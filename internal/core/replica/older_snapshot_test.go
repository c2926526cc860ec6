package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// The first snapshot of a cluster is empty. A member would apply the whole log on top of its stale state.
func TestStaleMachineDeclinesAnOlderSnapshot(t *testing.T) {
	for _, stale := range []bool{false, true} {
		r, m := newReplica(Config{StaleMachine: stale}), &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum()}
		if r.markUnlisted(m); decodeAcceptsUnlisted(m) == stale {
			t.Errorf("with StaleMachine %t: got the response %v", stale, m)
		}
	}
}
