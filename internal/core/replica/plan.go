package replica

import (
	"errors"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// planner passes the leader's view of the members to package membership, which plans membership changes.
type planner struct {
	*shared
	peers    *peers
	degraded *degraded

	stopping map[cluster.NodeID]uint64 // tick until which a peer counts as stopping, in any term
	why      membership.Why            // what the last plan waits for
	planned  uint64                    // number of changes that this leader has made without a request
}

func (pl *planner) startTerm() { pl.why, pl.planned = nil, 0 }

// plan asks [membership.Plan] for the next membership change, and starts it. The leader calls it periodically.
func (r *Replica) plan() {
	// Until the entries of earlier terms are applied, the membership may lack a committed change.
	if !r.LeadsUpToDate() {
		return
	}
	state := r.stateWithQueue()
	plan, why := membership.Plan(state, r.policy())
	r.planner.why = why
	// If the configuration is still joint with the whole log applied, raft has not proposed leaving it. Propose that
	// here, or all further membership changes would be blocked.
	if state.Joint && r.applied == r.last {
		r.leaveJoint()
	}
	if state.Pending || state.Joint {
		return
	}
	switch m := &r.membership; {
	case len(r.cfg.Policy.VoterZones) > 0 && len(m.Policy.VoterZones) == 0:
		// Copy the setting voter-zones from this member's configuration into the replicated policy. Otherwise a later
		// leader that was started without the setting would promote members in other zones. A recovery from a lost
		// quorum also needs the setting.
		c := r.planner.ownChange(membership.Change{}, "the leader's configuration")
		c.Policy = map[string]string{"voter-zones": r.cfg.Policy.Get("voter-zones")}
		r.changes.queue = append(r.changes.queue, change{c: c})
	case membership.InheritsRequest(m) != 0: // before the promotion, because a request is recorded only for a learner
		c := r.planner.ownChange(membership.Change{}, "the member that it replaces was added as a voter")
		c.Steps = []wire.Step{{Op: wire.OpWant, Member: cluster.Member{ID: membership.InheritsRequest(m), Wanted: cluster.Voter}}}
		r.changes.queue = append(r.changes.queue, change{c: c})
	case r.peers.lacksConfiguration(plan.Lead): // if that lasts, the planner sees ApplyBehind
	case plan.Lead != 0:
		if r.tick-r.transfers.startedAt > uint64(4*r.cfg.ElectionTicks) { // don't repeat it at once if it failed
			r.transfers.start(plan.Lead)
		}
	case !plan.Empty():
		r.changes.queue = append(r.changes.queue, change{c: r.planner.ownChange(plan, "roster")})
	}
}

// leaveJoint proposes leaving the joint configuration. Raft normally does this automatically, but not during a
// leadership transfer.
func (r *Replica) leaveJoint() {
	_ = r.propose(&raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum()}) // after an error plan tries again
}

// checkPolicy returns an error if [membership.CheckPolicy] refuses the edited policy. It ignores invalid edits.
func (s *shared) checkPolicy(edits map[string]string) error {
	edited, _ := s.membership.Policy.Edited(edits)
	return membership.CheckPolicy(s.membership.Members, s.effectivePolicy(), edited.Or(s.cfg.Policy))
}

// Forecast returns the membership changes that the leader would make in a hypothetical scenario; see
// [membership.Forecast]. Only the leader knows the state of all members, so the others return ErrNotLeader.
func (r *Replica) Forecast(suppose string) (event.Forecast, error) {
	if !r.LeadsUpToDate() {
		return event.Forecast{}, ErrNotLeader
	}
	return membership.Forecast(r.stateWithQueue(), r.effectivePolicy(), r.cfg.Tick, suppose)
}

// ErrNotLeader means that this member does not lead, or has not applied the entries of
// earlier terms yet.
var ErrNotLeader = errors.New("this member does not lead")

// stateWithQueue returns the planner's view of the cluster, with Pending set if a membership change is queued.
func (r *Replica) stateWithQueue() membership.State {
	state := r.planner.state()
	state.Pending = len(r.changes.queue) > 0
	return state
}

// state returns the cluster as this leader sees it. Pending is false, so that a queued membership change
// doesn't block its own planning.
func (pl *planner) state() membership.State {
	s := membership.State{
		Leader: pl.cfg.Self.ID, Joint: pl.joint(), LastIndex: pl.last, Paused: pl.membership.Policy.Paused,
		Size: pl.membership.Size, Restored: pl.cfg.Restored && pl.membership.Generation == 0,
	}
	for _, t := range pl.membership.Removed {
		s.Removed = append(s.Removed, t.ID)
	}
	progress := pl.peers.progress()
	for _, m := range pl.membership.Members {
		s.Members = append(s.Members, pl.memberState(m, progress[m.ID]))
	}
	return s
}

// memberState returns the state of a member as this leader sees it.
func (pl *planner) memberState(m cluster.Member, pr tracker.Progress) membership.MemberState {
	p, hangs := pl.peers.known[m.ID], pl.peers.logHangs(m.ID)
	ms := membership.MemberState{
		Member: m, Match: pr.Match, Snapshotting: pr.State == tracker.StateSnapshot,
		Stalled: pl.peers.logStalled(m.ID) > 0, ApplyStalled: pl.peers.applyStalled(m.ID),
		Wrong: pl.cfg.IsWrong != nil && pl.cfg.IsWrong(m.ID), Lacking: pl.degraded.status.Lacks(m.ID),
	}
	switch {
	case hangs > 0:
		// With asynchronous writes, a member responds to heartbeats while its disk hangs. It can't help to commit, so
		// the planner must not count it towards a quorum.
		ms.SilentTicks = int(hangs)
	case m.ID == pl.cfg.Self.ID:
		ms.Active, ms.CaughtUp, ms.ActiveTicks = true, true, int(pl.tick)
	case p.active(pl.tick, pl.cfg.ElectionTicks):
		ms.Active, ms.CaughtUp, ms.ActiveTicks = true, p.caughtUp, int(pl.tick-p.since)
		ms.Stopping = pl.tick < pl.stopping[m.ID]
		ms.ApplyBehind = p.apply.behind
	default:
		ms.SilentTicks, ms.Unseen = pl.peers.silence(m.ID)
	}
	// Treat a voter that responds but has stopped storing entries as inactive: it can't help to form a quorum. A stuck
	// learner needs no such rule, because it doesn't count as caught up.
	if stuck := pl.peers.stuckTicks(m.ID, pr.Match); stuck > 0 && m.Role == cluster.Voter && m.ID != pl.cfg.Self.ID {
		ms.Stuck, ms.Active = ms.Active, false
		ms.SilentTicks = max(ms.SilentTicks, stuck)
	}
	return ms
}

// tooEarlyToRefuse reports whether the reason for refusing a request may be wrong, so that the request should be
// retried. Just after an election or a lost message, the leader doesn't know which members are up. It also may not know
// yet whether a learner is ready to vote.
func (pl *planner) tooEarlyToRefuse(why *event.Reason) bool {
	switch why.Code {
	case reasoncode.NoQuorum, reasoncode.WouldLoseQuorum, reasoncode.NoCandidate:
		return pl.peers.awaitsResponses()
	case reasoncode.BelowFloor, reasoncode.LastVoter:
		return slices.ContainsFunc(pl.conf.GetLearners(), func(id uint64) bool { return pl.mayBeReadySoon(cluster.NodeID(id)) })
	}
	return false
}

// mayBeReadySoon reports whether the leader has observed a learner too briefly to judge it. That is common in a
// replacement: the new member has just joined or caught up, or the removed leader has just transferred its leadership.
func (pl *planner) mayBeReadySoon(id cluster.NodeID) bool {
	p, election := pl.peers.known[id], uint64(pl.cfg.ElectionTicks)
	if pl.tick-pl.peers.began <= 2*election {
		return true
	}
	return p.active(pl.tick, pl.cfg.ElectionTicks) && (pl.tick-p.since <= 2*election || !p.caughtUp && pl.tick-p.began < election)
}
