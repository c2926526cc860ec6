package replica

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// Release 0.4.0 reports no applied index, so the last report of a downgraded member would count for ever.
func TestDowngradedMemberMayLead(t *testing.T) {
	r, p := leading(), &peer{}
	r.peers.noteApplied(p, &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), Index: new(uint64(5))})
	r.peers.noteApplied(p, &raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum()})
	if p.apply != (applyProgress{}) {
		t.Errorf("the leader still assumes %+v", p.apply)
	}
}
