package replica

import (
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
)

// Follower says which entries a leader still has to send to a member.
type Follower struct {
	ID    cluster.NodeID
	After uint64 // the member needs the entries above this index, once it has the snapshot that is being sent

	Receiving   bool // a snapshot is being sent to it
	Replicating bool // it has accepted entries since it last needed a snapshot or was unreachable
	Advancing   bool // it responds, and has stored entries lately
	SilentTicks uint64
}

// Followers returns the other members, except witnesses, which need nothing from the log.
// It returns nil unless this member leads.
func (r *Replica) Followers() (out []Follower) {
	if r.termStart == 0 {
		return nil
	}
	progress := r.peers.progress()
	for _, m := range r.membership.Members {
		pr, ok := progress[m.ID]
		if !ok || m.ID == r.cfg.Self.ID || !m.NodeRole.StoresData() {
			continue
		}
		silence, _ := r.peers.silence(m.ID)
		f := Follower{
			ID:          m.ID,
			After:       pr.Next - 1,
			Receiving:   pr.State == tracker.StateSnapshot,
			Replicating: pr.State == tracker.StateReplicate,
			Advancing:   r.peers.responds(m.ID) && r.peers.stuckTicks(m.ID, pr.Match) == 0,
			SilentTicks: uint64(silence),
		}
		if f.Replicating {
			f.After = pr.Match // the entries in flight may be lost
		}
		out = append(out, f)
	}
	return out
}

// rejectsMatched reports whether m rejects an append at or below its sender's match index. Either m is outdated, or the
// sender has lost entries and will learn that from the next heartbeat. Raft must not get m: it never probes below the
// match index, and would repeat the same append in a tight loop.
func (ps *peers) rejectsMatched(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgAppResp && m.GetReject() && ps.termStart > 0 && m.GetTerm() == ps.basic.GetTerm() &&
		m.GetIndex() <= ps.progress()[cluster.NodeID(m.GetFrom())].Match
}
