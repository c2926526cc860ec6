package membership

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// anything is a cluster in any state; its leader has a quorum, as leaders do.
func anything(r *rand.Rand) (State, Policy) {
	for {
		s, zones := State{LastIndex: 1000}, 1+r.IntN(5)
		for i := range 1 + r.IntN(9) {
			s.Members = append(s.Members, anybody(r, cluster.NodeID(i+1), zones))
		}
		pairs(r, s.Members)
		if r.IntN(2) == 0 {
			s.Removed = []cluster.NodeID{99}
		}
		s.Size = r.IntN(6)
		var voters []MemberState
		for _, m := range s.Members {
			if m.Member.Role == cluster.Voter && m.Active {
				voters = append(voters, m)
			}
		}
		if len(voters) == 0 {
			continue
		}
		s.Leader = voters[r.IntN(len(voters))].Member.ID
		if v := newView(s, Policy{}); countActive(v.voters) < majority(len(v.voters)) {
			continue
		}
		return s, anyPolicy(r)
	}
}

// anybody is a member in any state, in one of so many zones, or in none.
func anybody(r *rand.Rand, id cluster.NodeID, zones int) MemberState {
	m := MemberState{
		Member: cluster.Member{ID: id, Role: cluster.Learner, Zone: []string{"", "a", "b", "c", "d"}[r.IntN(zones)]},
		Match:  uint64(r.IntN(1001)), Active: r.IntN(4) > 0, CaughtUp: r.IntN(4) > 0, Snapshotting: r.IntN(8) == 0,
		Stopping: r.IntN(10) == 0,
	}
	if m.Active {
		m.ActiveTicks = r.IntN(40)
	} else {
		m.SilentTicks, m.Unseen = r.IntN(200), r.IntN(3) == 0
	}
	if r.IntN(2) == 0 {
		m.Member.Role, m.Unseen = cluster.Voter, false
		m.Stuck = !m.Active && r.IntN(4) == 0
	} else if r.IntN(6) == 0 {
		m.Member.Wanted = cluster.Learner
	}
	if m.Member.Wanted == 0 && r.IntN(12) == 0 {
		m.Member.Wanted = cluster.Voter
	}
	return m
}

// pairs makes some the successors of others. At most one of two votes, and of
// several successors at most one does.
func pairs(r *rand.Rand, ms []MemberState) {
	for range r.IntN(3) {
		a, b := &ms[r.IntN(len(ms))], &ms[r.IntN(len(ms))]
		taken := slices.ContainsFunc(ms, func(o MemberState) bool {
			return o.Member.Replaces == b.Member.ID && o.Member.Role == cluster.Voter
		})
		if !taken && !follows(ms, b.Member.ID, a.Member.ID) && (a.Member.Role == cluster.Learner || b.Member.Role == cluster.Learner) {
			a.Member.Replaces = b.Member.ID
			if r.IntN(4) > 0 {
				a.Member.Zone = b.Member.Zone
			}
			if r.IntN(2) == 0 {
				a.Member.PeerAddr = fmt.Sprint("elsewhere", uint64(a.Member.ID))
			}
		}
	}
}

// follows says whether id is the other one or comes instead of it, or of one
// that does.
func follows(ms []MemberState, id, other cluster.NodeID) bool {
	for id != other && id != 0 {
		m, _ := find(ms, id)
		id = m.Member.Replaces
	}
	return id == other
}

func anyPolicy(r *rand.Rand) Policy {
	p := Policy{TargetVoters: r.IntN(8), StabilityTicks: r.IntN(20), LearnerExpiryTicks: 100 * r.IntN(2),
		DeadTicks: 30 * r.IntN(3), RemoveTicks: 90 * r.IntN(3)}
	if r.IntN(2) == 0 {
		p.MinVoters = r.IntN(7)
	}
	if r.IntN(3) == 0 {
		p.LeaderZones = []string{"b", "a"}[:1+r.IntN(2)]
	}
	if r.IntN(4) == 0 {
		p.MinCopies = min(r.IntN(4), Target(9, p))
	}
	p.AllVote = r.IntN(4) == 0
	return p
}

// apply is the cluster after a change.
func apply(s State, c Change) State {
	s.Members = slices.DeleteFunc(slices.Clone(s.Members), func(m MemberState) bool { return slices.Contains(c.Remove, m.Member.ID) })
	s.Removed = slices.Concat(s.Removed, c.Remove)
	if c.Lead != 0 {
		s.Leader = c.Lead
	}
	for i := range s.Members {
		m := &s.Members[i].Member
		switch {
		case slices.Contains(c.Promote, m.ID):
			m.Role = cluster.Voter
		case slices.Contains(c.Demote, m.ID):
			m.Role = cluster.Learner
		}
	}
	return s
}

// described is a world as the stories write it.
func described(s State, p Policy) string {
	out := fmt.Sprintf("size=%d removed=%d %+v\n", s.Size, len(s.Removed), p)
	for _, m := range s.Members {
		out += fmt.Sprintf("n%d %s", m.Member.ID, m.Member.Role)
		for _, x := range []struct {
			ok   bool
			word string
		}{
			{m.Member.ID == s.Leader, "leader"}, {!m.Active, fmt.Sprint("down=", m.SilentTicks)},
			{m.Active, fmt.Sprint("ticks=", m.ActiveTicks)},
			{!m.CaughtUp, "behind"}, {true, fmt.Sprint("match=", m.Match)}, {m.Snapshotting, "snapshot"},
			{m.Member.NodeRole != cluster.DataNode, m.Member.NodeRole.String()}, {m.Unseen, "unseen"}, {m.Stopping, "stopping"},
			{m.Member.Wanted == cluster.Learner, "announced"}, {m.Member.Wanted == cluster.Voter, "wanted"},
			{m.Member.PeerAddr != "", "addr=" + m.Member.PeerAddr},
			{m.Member.Zone != "", "zone=" + m.Member.Zone}, {m.Member.Replaces != 0, fmt.Sprint("replaces=", uint64(m.Member.Replaces))},
		} {
			if x.ok {
				out += " " + x.word
			}
		}
		out += "\n"
	}
	return out
}

// wrong says what a change breaks, "" if nothing; asked: somebody asked for it.
func wrong(s State, p Policy, c Change, asked bool) string {
	before, after := newView(s, p), newView(apply(s, c), p)
	all := slices.Concat(c.Promote, c.Demote, c.Remove)
	slices.Sort(all)
	switch {
	case len(slices.Compact(all)) != len(c.Promote)+len(c.Demote)+len(c.Remove):
		return "a member is in the change twice"
	case !slices.IsSorted(c.Promote) || !slices.IsSorted(c.Demote) || !slices.IsSorted(c.Remove):
		return "a list isn't sorted"
	case len(after.voters) == 0:
		return "no voter is left"
	case len(after.voters)%2 == 0 && len(after.voters) != len(before.voters) && !(asked && len(c.Promote) == 0) &&
		!promotesRequested(s, p, c) && !needsCopy(before) && !dueForRemoval(before, c):
		return "an even number of voters"
	case fewerCopies(s, p, c):
		return "writes are stored on fewer disks, and nobody asked for that"
	case len(c.Remove) == 0 && len(where(after.voters, hasData)) < min(p.MinCopies, len(where(before.voters, hasData))):
		return "too few voters with data for min-copies"
	case slices.Contains(c.Demote, s.Leader) && !(asked && len(before.voters) == 1):
		return "the leader is demoted"
	case len(after.voters) < min(len(before.voters), floorOf(s, p)) && !asked:
		return "fewer voters than the floor"
	case bothVote(s) == 0 && bothVote(apply(s, c)) > 0:
		return "both of a pair vote"
	case c.Lead != 0 && (len(all) > 0 || !slices.ContainsFunc(before.voters, func(m MemberState) bool {
		return m.Member.ID == c.Lead && m.Active
	})):
		return "leadership goes to nobody that could lead, or not alone"
	}
	second := (promotesRequested(s, p, c) || needsCopy(before)) && len(before.voters) == 1 && len(after.voters) == 2 // as in etcd
	if bad := losesQuorum(after, c); bad != "" && !second && !(asked && len(before.voters) == 2 && countActive(after.voters) == 2) {
		return bad
	}
	for _, m := range s.Members {
		if slices.Contains(c.Promote, m.Member.ID) &&
			(m.Member.Role == cluster.Voter || !m.Active || !m.CaughtUp || m.Snapshotting || m.Stopping ||
				m.ActiveTicks < p.StabilityTicks && !vacancy(before, m) && !before.votesAtOnce(m)) {
			return "one that isn't ready is promoted"
		}
		if slices.Contains(c.Promote, m.Member.ID) && m.Member.Wanted == cluster.Learner {
			return "one that was announced as a learner is promoted"
		}
		if slices.Contains(c.Remove, m.Member.ID) && !asked {
			if bad := tooEarly(before, m); bad != "" {
				return bad
			}
		}
	}
	if asked {
		return ""
	}
	return senseless(before, after, c)
}

// fewerCopies reports whether a change lowers the number of voters by more than the removal
// or the policy calls for.
func fewerCopies(s State, p Policy, c Change) bool {
	before, after := newView(s, p), newView(apply(s, c), p)
	old, now := len(before.voters), len(after.voters)
	switch {
	case now >= old:
		return false
	case len(c.Remove) > 0:
		return len(c.Demote) > 0
	case now >= (before.policy.TargetVoters-1)|1:
		return false
	case s.Size == 0 && len(before.Removed) == 0 && old%2 == 0 && old > 2 && now == old-1:
		return false // founded with an even number
	}
	stays := func(m MemberState) bool { return m.Active && !m.Stopping }
	return now < askedFor(s, p) || len(where(after.voters, stays)) < len(where(before.voters, stays))
}

// askedFor returns the number of voters that the operator has asked for.
func askedFor(s State, p Policy) int {
	if v := newView(s, p); p.MinVoters == 0 && p.TargetVoters == 0 {
		return max(foundedWith(s, p), min(len(v.voters), v.requested)|1)
	}
	return foundedWith(s, p)
}

// foundedWith is like askedFor, but leaves out the requested voters.
func foundedWith(s State, p Policy) int {
	voters := len(where(s.Members, func(m MemberState) bool { return m.Member.Role == cluster.Voter }))
	return cmp.Or(p.MinVoters, p.TargetVoters, max(3, cmp.Or(s.Size, voters|1)))
}

// promotesRequested reports whether c promotes a member that the operator has asked to vote, within target-voters.
func promotesRequested(s State, p Policy, c Change) bool {
	v := newView(s, p)
	fits := p.TargetVoters == 0 || len(newView(apply(s, c), p).voters) <= p.TargetVoters
	return fits && slices.ContainsFunc(s.Members, func(m MemberState) bool {
		return slices.Contains(c.Promote, m.Member.ID) && (p.AllVote || m.Member.Wanted == cluster.Voter || v.lacksFounder())
	})
}

func needsCopy(v view) bool { return len(where(v.voters, hasData)) < v.policy.MinCopies }

// dueForRemoval reports whether c only demotes voters that have been silent for remove-after, and leaves four or more.
func dueForRemoval(v view, c Change) bool {
	due := where(v.voters, func(m MemberState) bool { return slices.Contains(c.Demote, m.Member.ID) && v.silentTooLong(m) })
	return len(c.Promote) == 0 && len(due) == len(c.Demote) && len(v.voters)-len(due) >= 4
}

// vacancy reports whether the vote of m is missing: the voters are an even number, or m
// replaces a silent one.
func vacancy(v view, m MemberState) bool {
	old, ok := find(v.voters, m.Member.Replaces)
	return len(v.voters)%2 == 0 || ok && !old.Active
}

// hasNewDisk reports whether a member with m's name responds at m's address.
func hasNewDisk(ms []MemberState, m MemberState) bool {
	return slices.ContainsFunc(ms, func(o MemberState) bool {
		return o.Active && o.Member.Replaces == m.Member.ID && o.Member.PeerAddr == m.Member.PeerAddr
	})
}

// tooEarly says why the planner may not remove a member by itself, yet.
func tooEarly(v view, m MemberState) string {
	expired := m.Unseen && v.policy.LearnerExpiryTicks > 0 && m.SilentTicks >= v.policy.LearnerExpiryTicks
	replaced := hasNewDisk(v.Members, m)
	switch {
	case m.Active || m.Member.Role == cluster.Voter:
		return "one that votes or answers is removed"
	case expired || replaced:
		return ""
	case m.SilentTicks < v.policy.RemoveTicks || v.policy.RemoveTicks == 0:
		return "one is removed that may come back"
	case needsCopy(v) || countActive(v.voters) < len(v.voters):
		return "one is removed that isn't replaced"
	}
	return ""
}

// losesQuorum says whether the newcomers' death would cost the quorum.
func losesQuorum(after view, c Change) string {
	kept := slices.DeleteFunc(slices.Clone(after.voters), func(m MemberState) bool { return slices.Contains(c.Promote, m.Member.ID) })
	lost := len(c.Promote) // how many newcomers die
	switch len(kept) {
	case 0:
		lost = 0
	case 1:
		lost = min(1, lost)
	}
	if countActive(kept)+len(c.Promote)-lost < majority(len(after.voters)) {
		return "no quorum if the newcomers die"
	}
	return ""
}

// senseless says what a change of the planner's own takes for nothing.
func senseless(before, after view, c Change) string {
	surplus, better := len(before.voters) > before.target, squares(after) < squares(before)
	for _, m := range before.voters {
		dead := !m.Active && before.policy.DeadTicks > 0 && m.SilentTicks >= before.policy.DeadTicks
		wiped := !m.Active && hasNewDisk(before.learners, m)
		if !dead && !wiped && slices.ContainsFunc(after.voters, func(o MemberState) bool { return replaces(o, m) }) {
			return "a namesake takes a vote before dead-after"
		}
		forRequest := m.Member.Wanted != cluster.Voter && squares(after) == squares(before) &&
			promotesRequested(before.State, before.policy, c)
		if slices.Contains(c.Demote, m.Member.ID) && !dead && !wiped && !surplus && !better && !forRequest {
			return "a vote is taken for nothing"
		}
	}
	switch {
	case len(c.Demote) > len(c.Promote) && !surplus && before.policy.MinVoters == 0 && before.Size == 1:
		return "silence shrinks a cluster whose size is unknown"
	case countActive(after.voters) < countActive(before.voters) && !surplus:
		return "fewer voters answer than before"
	}
	return ""
}

func squares(v view) int {
	zones, sum := map[string]int{}, 0
	for _, m := range v.voters {
		z := m.Member.Zone
		if z == "" {
			z = "of " + m.Member.ID.String()
		}
		sum += 2*zones[z] + 1
		zones[z]++
	}
	return sum
}

func floorOf(s State, p Policy) int {
	if p.MinVoters > 0 {
		return p.MinVoters
	}
	n := len(s.Members)
	for _, m := range s.Members {
		if m.Member.Wanted == cluster.Learner {
			n--
			continue
		}
		if m.Member.Role == cluster.Learner && slices.ContainsFunc(s.Members, func(o MemberState) bool {
			return o.Member.ID == m.Member.Replaces || o.Member.Replaces == m.Member.ID && o.Member.Role == cluster.Voter
		}) {
			n--
		}
	}
	return min(Target(n, p), foundedWith(s, p))
}

// bothVote counts the pairs of which both vote.
func bothVote(s State) int {
	n := 0
	for _, m := range s.Members {
		for _, o := range s.Members {
			if o.Member.ID == m.Member.Replaces && m.Member.Role == cluster.Voter && o.Member.Role == cluster.Voter {
				n++
			}
		}
	}
	return n
}
