package replica

import (
	"errors"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
)

// plan runs regularly on a leader, and starts the next change that package membership
// plans.
func (r *Replica) plan() {
	// Until the entries of earlier terms are applied, the membership may lack a committed change.
	if !r.LeadsUpToDate() {
		return
	}
	state := r.clusterState()
	plan, why := membership.Plan(state, r.policy())
	r.peers.why = why
	// With the whole log applied, no entry that leaves the joint configuration is on its way. Without one, no further
	// change could ever be made.
	if state.Joint && r.applied == r.last {
		r.leaveJoint()
	}
	if state.Pending || state.Joint {
		return
	}
	switch m := &r.membership; {
	case len(r.cfg.Policy.VoterZones) > 0 && len(m.Policy.VoterZones) == 0 && m.Features.Has(wire.FeatureVoterZones):
		// Unlike the other settings of the configuration, this one is stored. A leader without it would move votes,
		// and a recovery must know it.
		c := r.ownChange(membership.Change{}, "the leader's configuration")
		c.Policy = map[string]string{"voter-zones": r.cfg.Policy.Get("voter-zones")}
		r.changes.queue = append(r.changes.queue, change{c: c})
	case r.lacksConfiguration(plan.Lead): // if that lasts, the planner sees ApplyBehind
	case plan.Lead != 0:
		if r.tick-r.peers.handOverAt > uint64(4*r.cfg.ElectionTicks) { // don't repeat it at once if it failed
			r.transferTo(plan.Lead)
		}
	case !plan.Empty():
		r.changes.queue = append(r.changes.queue, change{c: r.ownChange(plan, "roster")})
	}
}

// leaveJoint leaves a joint configuration that is still in use. Normally raft leaves it
// when it applies an entry, but not while leadership is being transferred.
func (r *Replica) leaveJoint() {
	_ = r.propose(&raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum()}) // after an error plan tries again
}

// effectivePolicy returns the cluster's policy. Settings that the cluster has not
// changed come from this member's configuration.
func (r *Replica) effectivePolicy() cluster.Policy { return r.membership.Policy.Or(r.cfg.Policy) }

// CheckPolicy returns an error if the cluster could not follow its policy after the edits. It ignores invalid edits.
func (r *Replica) CheckPolicy(edits map[string]string) error {
	edited, _ := r.membership.Policy.Edited(edits)
	return membership.CheckPolicy(r.membership.Members, r.effectivePolicy(), edited.Or(r.cfg.Policy))
}

func (r *Replica) policy() membership.Policy {
	return membership.PolicyOf(r.effectivePolicy(), r.cfg.Tick)
}

// Forecast returns what the leader would do if something were different; see
// [membership.Forecast]. Other members return ErrNotLeader, because only the leader
// knows the state of all members.
func (r *Replica) Forecast(suppose string) (event.Forecast, error) {
	if !r.LeadsUpToDate() {
		return event.Forecast{}, ErrNotLeader
	}
	return membership.Forecast(r.clusterState(), r.effectivePolicy(), r.cfg.Tick, suppose)
}

// ErrNotLeader means that this member does not lead, or has not applied the entries of
// earlier terms yet.
var ErrNotLeader = errors.New("this member does not lead")

// plannerState returns the result of clusterState with Pending cleared, so that a
// queued change doesn't block its own planning.
func (r *Replica) plannerState() membership.State {
	state := r.clusterState()
	state.Pending = false
	return state
}

func (r *Replica) clusterState() membership.State {
	s := membership.State{
		Leader: r.cfg.Self.ID, Joint: r.joint(), LastIndex: r.last, Paused: r.membership.Policy.Paused,
		Pending: len(r.changes.queue) > 0, Size: r.membership.Size,
	}
	for _, t := range r.membership.Removed {
		s.Removed = append(s.Removed, t.ID)
	}
	progress := r.progress()
	for _, m := range r.membership.Members {
		s.Members = append(s.Members, r.memberState(m, progress[m.ID]))
	}
	return s
}

// memberState returns the state of a member as this leader sees it.
func (r *Replica) memberState(m cluster.Member, pr tracker.Progress) membership.MemberState {
	p, hangs := r.peers.known[m.ID], r.logHangs(m.ID)
	ms := membership.MemberState{
		Member: m, Match: pr.Match, Snapshotting: pr.State == tracker.StateSnapshot,
		Stalled: r.logStalled(m.ID) > 0, ApplyStalled: r.applyStalled(m.ID),
		Wrong: r.cfg.IsWrong != nil && r.cfg.IsWrong(m.ID), Lacking: r.degraded.status.Lacks(m.ID),
	}
	switch {
	case hangs > 0:
		// With asynchronous writes, a member responds to heartbeats while its disk hangs. It can't help to commit, so
		// the planner must not count it towards a quorum.
		ms.SilentTicks = int(hangs)
	case m.ID == r.cfg.Self.ID:
		ms.Active, ms.CaughtUp, ms.ActiveTicks = true, true, int(r.tick)
	case p.active(r.tick, r.cfg.ElectionTicks):
		ms.Active, ms.CaughtUp, ms.ActiveTicks = true, p.caughtUp, int(r.tick-p.since)
		ms.Stopping = r.tick < r.stopping[m.ID]
		ms.ApplyBehind = p.apply.behind
	default:
		ms.SilentTicks, ms.Unseen = r.peers.silence(m.ID, r.tick)
	}
	// A voter that stores no entries doesn't count towards a quorum, even if it responds. A learner needs no such
	// rule, because it then doesn't count as caught up.
	if stuck := r.stuckTicks(m.ID, pr.Match); stuck > 0 && m.Role == cluster.Voter && m.ID != r.cfg.Self.ID {
		ms.Stuck, ms.Active = ms.Active, false
		ms.SilentTicks = max(ms.SilentTicks, stuck)
	}
	return ms
}

// tooEarlyToRefuse reports whether a removal may have been refused only because this leader
// is new, and doesn't know yet which members respond and which learners are ready. That is
// the usual case when the previous leader is removed.
func (r *Replica) tooEarlyToRefuse(why *event.Reason) bool {
	if r.tick-r.peers.began > uint64(2*r.cfg.ElectionTicks) {
		return false
	}
	switch why.Code {
	case event.CodeNoQuorum, event.CodeWouldLoseQuorum:
		return len(r.peers.known) < len(r.membership.Members)-1
	case event.CodeBelowFloor, event.CodeLastVoter:
		return len(r.conf.GetLearners()) > 0
	}
	return false
}

// progress returns raft's view of all members. It is empty unless this member leads.
func (r *Replica) progress() map[cluster.NodeID]tracker.Progress {
	out := make(map[cluster.NodeID]tracker.Progress, len(r.membership.Members))
	r.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if f := r.witnesses.feeds[cluster.NodeID(id)]; f != nil {
			pr.State = f.state() // raft's own messages are never sent
		}
		pr.Match = max(pr.Match, r.copies.stored[cluster.NodeID(id)]) // raft may have got only a part
		out[cluster.NodeID(id)] = pr
	})
	return out
}
