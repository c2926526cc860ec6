package membership

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// State is the state of the cluster as its leader sees it.
type State struct {
	Leader    cluster.NodeID // 0 if this node doesn't lead; then nothing is planned
	Members   []MemberState  // sorted by ID, no duplicates
	Removed   []cluster.NodeID
	Size      int    // see [replicated.Membership.Size]
	Restored  bool   // the cluster began with the data of another one, and was not re-formed since
	Joint     bool   // a joint configuration is in use
	Pending   bool   // another change is in flight
	Paused    string // why an operator paused automatic changes, or ""; requested changes are still made
	LastIndex uint64 // last index of the leader's log
}

// MemberState is the state of one member as the leader sees it.
type MemberState struct {
	Member       cluster.Member
	Match        uint64 // highest log index known to be on the member's disk
	Active       bool   // the member has responded within an election timeout; see also Stalled and Stuck
	ActiveTicks  int    // how long it has responded without interruption
	SilentTicks  int    // how long it has not responded, as far as this leader knows; 0 if Active
	CaughtUp     bool   // its last catch-up round took less than an election timeout
	Snapshotting bool   // the leader is sending it a snapshot
	Unseen       bool   // it is certain that the member has not responded since it was added
	Stopping     bool   // the member has announced that it will stop; it is not promoted
	Lacking      bool   // the voter lacks acknowledged writes, and can't lead; see [cluster.Degraded]

	// Stalled is set if a disk write on the member is hanging or hung recently. Such a member is neither promoted nor
	// made leader. While the write hangs, Active is false even though the member responds, and SilentTicks is how long
	// it has hung.
	Stalled bool
	// ApplyStalled is set if the member's state machine is stalled or was recently. Such a member is not made leader.
	ApplyStalled bool
	// ApplyBehind is set if the member's state machine is an election timeout or more
	// behind its log. The planner then doesn't make the member the leader.
	ApplyBehind bool
	// Wrong is set if the member's data differs from that of a majority. Such a member
	// gives up leadership at once.
	Wrong bool
	// Stuck is set if a voter responds, but its log is behind and has not advanced for a long time. It can't help to
	// commit an entry, so Active is false, and SilentTicks is the time without progress.
	Stuck bool
}

// view combines a State and a Policy, and caches values derived from them.
type view struct {
	State
	policy       Policy
	voters       []MemberState // sorted by ID
	learners     []MemberState // sorted by ID
	standbys     []MemberState // learners that can replace any voter, sorted by ID
	outside      []MemberState // voters outside the voter zones, sorted by ID
	statedSize   int           // the setting floor or target-voters, or else minSize
	memberCount  int           // result of countLiving
	target       int           // desired number of voters
	size         int           // no automatic change leaves fewer voters; see size.go
	minVoters    int           // no removal leaves fewer voters, unless it is forced
	requestLimit int           // see Policy.requestLimit
	requested    int           // see Policy.requestedVoters
}

func newView(s State, p Policy) view {
	v := view{State: s, policy: p, statedSize: cmp.Or(p.MinVoters, p.TargetVoters, minSize)}
	v.policy.TargetVoters = p.voterLimit()
	v.policy.StabilityTicks = cmp.Or(p.StabilityTicks, defaultStabilityTicks)
	for _, m := range s.Members {
		m.Active = m.Active || m.Member.ID == s.Leader && !m.Stalled
		if m.Member.Role == cluster.Voter {
			v.voters = append(v.voters, m)
		} else {
			v.learners = append(v.learners, m)
		}
	}
	v.memberCount = v.countLiving(s.Members)
	v.target = Target(v.memberCount, p)
	if v.outside = where(v.voters, func(m MemberState) bool { return !p.inZones(m) }); v.moving() {
		v.target = len(v.voters) // only moveVotes may add or drop healthy voters
	}
	counted := where(s.Members, p.counts)
	v.requested, v.requestLimit = p.requestedVoters(s.Size, counted), p.requestLimit()
	v.size = size(s.Size, len(v.voters), len(counted), v.requested, p)
	// The minimum number of voters defaults to the size without the requested voters, which the operator may remove
	// again, or less if there are too few members. Unresponsive members count here, so that failures never lower it.
	v.minVoters = cmp.Or(p.MinVoters, min(size(s.Size, len(v.voters), len(counted), 0, p), Target(countMembers(counted), p)))
	v.standbys = v.substitutes(MemberState{})
	return v
}

// countLiving returns the member count from which the target number of voters is derived. Dead learners are excluded:
// otherwise the cluster would wait for more voters, and never remove those learners. Dead voters are included, so that
// one voter's failure doesn't get another voter demoted.
func (v *view) countLiving(ms []MemberState) int {
	return countMembers(where(ms, func(m MemberState) bool {
		return m.Member.Role == cluster.Voter || v.policy.inZones(m) && !v.isDead(m) && !v.silentTooLong(m)
	}))
}

// countMembers returns the number of voters plus the number of learners eligible for promotion. A node listed twice,
// with its old and its new disk, counts once. At most one member without data is counted.
func countMembers(ms []MemberState) int {
	return len(atMostOneWithoutData(where(ms, func(m MemberState) bool {
		eligible := m.Member.Wanted != cluster.Learner && m.Member.NodeRole.MayVote()
		return m.Member.Role == cluster.Voter || !blockedByPair(ms, m, 0) && eligible
	})))
}

// promotionBlocker returns a reason code if learner m can't be promoted yet, and "" otherwise. It checks only m's own
// readiness.
func (v *view) promotionBlocker(m MemberState) string {
	switch {
	case !m.Active:
		return reasoncode.NotActive
	case !m.Member.NodeRole.MayVote():
		return reasoncode.ReadReplica
	case m.Stopping:
		return reasoncode.Stopping
	case m.Snapshotting:
		return reasoncode.ReceivingSnapshot
	// Don't promote a lagging learner: commits that need its acknowledgement would stall until it caught up.
	case !m.CaughtUp:
		return reasoncode.CatchingUp
	case m.Stalled, m.ActiveTicks < v.policy.StabilityTicks && !v.fillsVacancy(m) && !v.votesAtOnce(m):
		// Don't promote a learner whose disk has stalled, or that hasn't been responding for long enough. If it keeps
		// failing, it would raise the quorum without helping to reach it.
		return reasoncode.NotStable
	case m.Member.Wanted == cluster.Learner:
		return reasoncode.AnnouncedLearner
	}
	return ""
}

// keepsQuorum reports whether it is safe to promote newVoters learners, given the existing voters that are kept. The
// cluster must still have a quorum if all the new voters fail. That is impossible with fewer than two kept voters, so
// the test assumes just one failure if one voter is kept, and no failures if none are.
func keepsQuorum(kept []MemberState, newVoters int) bool {
	have := countActive(kept)
	switch {
	case len(kept) == 0:
		have = newVoters
	case len(kept) == 1 && newVoters > 1:
		have += newVoters - 1
	}
	return have >= majority(len(kept)+newVoters)
}

func majority(voters int) int { return voters/2 + 1 }

func countActive(ms []MemberState) int {
	return len(where(ms, func(m MemberState) bool { return m.Active }))
}

func (v *view) leader() MemberState {
	m, _ := find(v.Members, v.Leader)
	return m
}

func find(ms []MemberState, id cluster.NodeID) (MemberState, bool) {
	return first(ms, func(m MemberState) bool { return m.Member.ID == id })
}

func first(ms []MemberState, ok func(MemberState) bool) (MemberState, bool) {
	i := slices.IndexFunc(ms, ok)
	if i < 0 {
		return MemberState{}, false
	}
	return ms[i], true
}

func where(ms []MemberState, ok func(MemberState) bool) []MemberState {
	var out []MemberState
	for _, m := range ms {
		if ok(m) {
			out = append(out, m)
		}
	}
	return out
}

func without(ms, gone []MemberState) []MemberState {
	return where(ms, func(m MemberState) bool {
		_, ok := find(gone, m.Member.ID)
		return !ok
	})
}

func ids(ms []MemberState) []cluster.NodeID {
	var out []cluster.NodeID
	for _, m := range ms {
		out = append(out, m.Member.ID)
	}
	slices.Sort(out)
	return out
}
