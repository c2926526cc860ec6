package sim

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// These values of wire.Change.Why show who has requested a membership change.
const (
	whyRoster     = "roster"
	whyAsked      = "asked for"
	whyBelowFloor = "asked for, below the floor"
	whyStops      = "it stops"
)

// changeIn returns the membership change in a committed entry, if there is one.
func changeIn(e *raftpb.Entry) (c wire.Change, ok bool) {
	var err error
	switch data := e.GetData(); {
	case e.GetType() == raftpb.EntryConfChangeV2:
		cc := &raftpb.ConfChangeV2{}
		if err = proto.Unmarshal(data, cc); err == nil && cc.LeaveJoint() {
			return c, false
		}
		if err == nil {
			c, err = wire.DecodeChange(cc.GetContext())
		}
	case len(data) > 0 && wire.EntryKind(data[0]) == wire.EntryUpdate:
		c, err = wire.DecodeUpdate(data)
	default:
		return c, false
	}
	return c, err == nil
}

// between returns the membership change committed in the index range (t.latestAt, at]. It returns false unless there is
// exactly one.
func (t *checker) between(at uint64) (one wire.Change, ok bool) {
	n := 0
	for i := t.latestAt + 1; i <= at; i++ {
		if c, is := t.changes[i]; is {
			one = c
			n++
			delete(t.changes, i)
		}
	}
	return one, n == 1
}

// checkChange checks that the membership change c, committed at the given log index, obeys
// the rules for adding, promoting and removing members.
func (t *checker) checkChange(p *process, c wire.Change, at uint64, before, after *replicated.Membership) {
	w := p.node.w
	old, now := len(before.Voters()), len(after.Voters())
	own := c.Why == whyRoster
	w.checkRegions(c.Why, at, before, after)
	if slices.Equal(before.Voters(), after.Voters()) && len(before.Members) == len(after.Members) {
		t.countEdit(w, c)
		return
	}
	if now < old {
		w.checkFewerVoters(c, at, before, now)
	}
	// An automatic change may turn an odd number of voters into an even number only to satisfy the setting min-copies,
	// for a member that was added as a voter, or as the step before the removal of a dead voter.
	policy := before.Policy.Or(w.plan.policy)
	forCopies, forRemoval := now > old && policy.MinCopies > 1, now < old && now >= 4 && policy.RemoveAfter != cluster.Never
	forMove := old == 1 && votersOutside(before) == 1 // the only voter can hand over only to a second one
	promoted, _ := before.Member(c.Steps[0].Member.ID)
	only, _ := before.Member(before.Voters()[0])
	requested := promoted.Wanted == cluster.Voter || old == 1 && only.Wanted == cluster.Voter
	forRequest := now == old+1 && requested && now <= cmp.Or(policy.TargetVoters, now)
	if own && now%2 == 0 && old%2 == 1 && !forCopies && !forRequest && !forRemoval && !forMove {
		w.fail("the change at index %d makes %d voters of %d: an even number", at, now, old)
	}
	if floor := w.floorOf(before); now < old && now < floor && (own || c.Why == whyAsked) {
		w.fail("the change at index %d (%s) leaves %d of %d voters, below the floor of %d", at, c.Why, now, old, floor)
	}
	if own && before.Policy.Paused != "" {
		w.fail("the roster changed the membership at index %d, while it was paused: %+v", at, c.Steps)
	}
	for _, s := range c.Steps {
		if s.Op == wire.OpRemove && own {
			w.checkRemoval(s.Member.ID, at, before)
		}
		if s.Op == wire.OpPromote {
			t.checkPromotion(w, s.Member.ID, at)
			t.checkAskedFor(w, s.Member.ID, at, before)
		}
	}
	if own {
		t.countChange(p, c, before)
	}
	if now < old && c.Why == whyBelowFloor && now < w.floorOf(before) {
		w.saw(belowFloor)
	}
}

// checkFewerVoters checks that c is allowed to reduce the number of voters to the given count. An automatic change must
// respect the configured cluster size, and any other demotion needs an operator's request.
func (w *World) checkFewerVoters(c wire.Change, at uint64, before *replicated.Membership, now int) {
	old, policy := len(before.Voters()), before.Policy.Or(w.plan.policy)
	if c.Why == whyRoster || c.Why == whyStops {
		foundedEven := len(before.Removed) == 0 && before.Size == 0 && old == 4 && now == 3
		demoted, _ := before.Member(c.Steps[0].Member.ID)
		loneWitness := old == 2 && demoted.IsWitness()
		if size := w.sizeOf(before); now < size && !foundedEven && !loneWitness && !w.replacesOnlyVoter(c, before) {
			w.fail("the change at index %d leaves %d of %d voters, and the operator wants %d", at, now, old, size)
		}
		if c.Why == whyStops && old > 2 {
			w.saw(shrankAtStop)
		}
		if c.Why == whyRoster && before.Size == 1 && policy.Floor+policy.TargetVoters == 0 && !loneWitness {
			w.fail("the change at index %d shrinks a cluster whose size is unknown", at)
		}
		return
	}
	for _, s := range c.Steps {
		if m, _ := before.Member(s.Member.ID); s.Op == wire.OpDemote && !w.ops.askedFor(wire.OpRemove, m) {
			w.fail("the change at index %d (%s) takes the vote of %s, which nobody has asked to remove", at, c.Why, m.Name)
		}
	}
}

// checkNames checks that no two members have the same name. A wiped member and its
// replacement may share a name, but must not both be voters.
func (t *checker) checkNames(w *World, at uint64, m *replicated.Membership) {
	for _, a := range m.Members {
		b, ok := m.Member(a.Replaces)
		if ok && a.Role == cluster.Voter && b.Role == cluster.Voter {
			w.fail("at index %d two voters are named %s: %s, and %s which it replaces", at, a.Name, a.ID, b.ID)
		}
		for _, o := range m.Members {
			if o.Name == a.Name && o.ID != a.ID && o.Replaces != a.ID && a.Replaces != o.ID {
				w.fail("at index %d two members have the name %s: %s and %s", at, a.Name, a.ID, o.ID)
			}
		}
	}
}

// checkPromotion checks that a promoted member has the log entry that added it.
func (t *checker) checkPromotion(w *World, id cluster.NodeID, at uint64) {
	m, _ := t.latest.Member(id)
	n := t.owners[m.Incarnation]
	if n == nil || !n.up() || n.inc != m.Incarnation || n.stale || n.proc.view == nil || !n.proc.alive() {
		return
	}
	if last := n.proc.log.LastIndex(); last < t.added[id] {
		w.fail("%s is promoted at index %d, and its log ends at %d, before it was added at %d", n.host, at, last, t.added[id])
	}
}

// replacesOnlyVoter reports whether the membership change c completes the replacement of a cluster's only voter. Such a
// replacement first promotes the new voter, and then demotes the old voter.
func (w *World) replacesOnlyVoter(c wire.Change, before *replicated.Membership) bool {
	return c.Why == whyStops && len(before.Voters()) == 2 && slices.ContainsFunc(w.stops, func(s *stop) bool {
		return s.wasOnlyVoter && s.p.self.NodeID == c.Steps[0].Member.ID
	})
}

// sizeOf returns the number of voters that the operator has asked for.
func (w *World) sizeOf(m *replicated.Membership) int {
	p := m.Policy.Or(w.plan.policy)
	return cmp.Or(p.Floor, p.TargetVoters, max(3, cmp.Or(m.Size, len(m.Voters())|1)))
}

// floorOf returns the minimum number of voters that the policy allows.
func (w *World) floorOf(m *replicated.Membership) int {
	return cmp.Or(m.Policy.Or(w.plan.policy).Floor, min(w.sizeOf(m), w.targetOf(m)))
}

// targetOf returns the number of voters that the cluster's policy aims for.
func (w *World) targetOf(m *replicated.Membership) int {
	return membership.Target(eligible(m), membership.Policy{TargetVoters: m.Policy.Or(w.plan.policy).TargetVoters})
}

// eligible returns the largest number of voters that m could have.
func eligible(m *replicated.Membership) int {
	heads := map[cluster.NodeRole]int{}
	for _, x := range m.Members {
		if _, pair := m.Member(x.Replaces); !pair && x.Wanted != cluster.Learner && m.Policy.VotesIn(x.Zone) {
			heads[x.NodeRole]++
		}
	}
	return heads[cluster.DataNode] + min(heads[cluster.Witness], 1)
}

// countChange updates the simulation's event counters for a membership change that the leader has made by itself.
func (t *checker) countChange(p *process, c wire.Change, before *replicated.Membership) {
	w := p.node.w
	var in, out cluster.Member
	for _, s := range c.Steps {
		m, _ := before.Member(s.Member.ID)
		switch s.Op {
		case wire.OpPromote:
			in = m
		case wire.OpDemote:
			out = m
		case wire.OpRemove:
			w.saw(cleanedUp)
		}
	}
	n := t.owners[out.Incarnation]
	switch {
	case in.ID == 0 || out.ID == 0:
	case in.Replaces == out.ID:
		w.saw(wipedSwapped)
		w.reached(onSwap, p)
	case n == nil || !n.up() || n.inc != out.Incarnation:
		w.saw(deadReplaced)
	case in.Zone != out.Zone:
		w.saw(votesSpread)
	}
}

// countEdit updates the simulation's event counters if c changes the cluster's policy, or the role that an operator
// wants for a member.
func (t *checker) countEdit(w *World, c wire.Change) {
	paused, said := c.Policy["paused"]
	switch {
	case len(c.Steps) == 1 && c.Steps[0].Op == wire.OpWant:
		w.saw(promotedByName)
	case said && paused != "":
		w.saw(changesPaused)
	case said:
		w.saw(changesResumed)
	case len(c.Policy) > 0:
		w.saw(policyChanged)
	}
}
