package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// Status returns what this member knows about itself and the others. It is too slow to
// be called for each request.
func (r *Replica) Status() cluster.Status {
	self := r.cfg.Self
	if m, ok := r.membership.Member(self.ID); ok {
		self.Role, self.Alias, self.Wanted = m.Role, m.Alias, m.Wanted
	}
	s := cluster.Status{
		Self: self, Cluster: r.membership.Cluster, ClusterID: r.membership.ID,
		Leader: cluster.NodeID(r.basic.Lead), Term: r.basic.GetTerm(),
		State:     stateName(r.basic.RaftState),
		Committed: r.basic.GetCommit(), Applied: r.applied,
		First: r.storage.log.FirstIndex(), Last: r.last,
		Joint: r.joint(), Policy: r.membership.Policy, Announced: slices.Clone(r.membership.Announced),
		Degraded: r.degraded.status, Size: membership.Size(&r.membership, r.policy()), AvoidWrites: r.AvoidsWrites(),
		Transferring: r.election.electsSuccessor(), MinCopies: cmp.Or(r.membership.Policy.MinCopies, r.cfg.Policy.MinCopies),
	}
	progress, due := r.peers.progress(), r.planner.dueToVote()
	for _, m := range r.membership.Members {
		ms := cluster.MemberStatus{Member: m, DueToVote: slices.Contains(due, m.ID)}
		if r.termStart > 0 {
			pr := progress[m.ID]
			ms.Match, ms.Progress = pr.Match, strings.ToLower(strings.TrimPrefix(pr.State.String(), "State"))
			state := r.planner.memberState(m, pr)
			if ms.Active = m.ID == self.ID || state.Active; !ms.Active {
				ms.Inactive = r.millis(uint64(state.SilentTicks))
			}
		}
		if m.ID == self.ID {
			ms.Applied = r.applied
		}
		ms.DiskStalled, ms.ApplyStalled = r.millis(r.peers.logStalled(m.ID)), r.millis(r.peers.applyHangs(m.ID))
		s.Members = append(s.Members, ms)
	}
	return s
}

func stateName(s raft.StateType) string {
	switch s {
	case raft.StateLeader:
		return "leader"
	case raft.StateFollower:
		return "follower"
	}
	return "candidate"
}

// Indexes returns the applied index and the commit index.
func (r *Replica) Indexes() (applied, committed uint64) { return r.applied, r.basic.GetCommit() }

// LastIndex returns the index of the last log entry, which may not be on disk yet.
func (r *Replica) LastIndex() uint64 { return r.last }

// Leader returns the leader that this member knows, or 0, and the term.
func (r *Replica) Leader() (cluster.NodeID, uint64) {
	return cluster.NodeID(r.basic.Lead), r.basic.GetTerm()
}

// Why returns explanations for the operator. A leader says what its membership changes wait for, and whether writes are
// on fewer disks than usual. Other members say whether missing log entries prevent an election.
func (r *Replica) Why() []event.Reason {
	return slices.Concat(r.witnessCheck.whyAhead(), r.doubts.why(), r.degraded.why(r.copies.blocked()),
		r.joinQueue.why(r.changes.queue), r.namesakes.why(), r.whyAnnounced(), r.peers.addDetails(r.planner.why))
}

func (r *Replica) whyAnnounced() []event.Reason {
	if r.termStart == 0 {
		return nil
	}
	var out []event.Reason
	for _, a := range r.membership.Announced {
		role := "member"
		if a.Learner {
			role = "learner"
		}
		out = append(out, diagnose.About(a.ID, a.Addrs()[0], diagnose.Announced(role, strings.Join(a.Addrs(), " or "), a.ID)))
	}
	return out
}

// updateOwnEntry asks the leader to correct this member's entry in the membership, if it
// was restarted with another name, address or zone.
func (r *Replica) updateOwnEntry() {
	have, ok := r.membership.Member(r.cfg.Self.ID)
	if r.Unlisted() {
		have, ok = r.cfg.Admitted, r.cfg.Admitted.ID == r.cfg.Self.ID
	}
	want := r.membership.Renewal(have, r.cfg.Self)
	if !ok || have == want {
		return
	}
	r.out.OwnChanges = append(r.out.OwnChanges, wire.Change{
		Request: fmt.Sprintf("update-%s-%d", want.ID, r.cfg.FirstSeq),
		Steps:   []wire.Step{{Op: wire.OpUpdate, Member: want}},
		Why:     "the member was restarted with other addresses",
	})
}
