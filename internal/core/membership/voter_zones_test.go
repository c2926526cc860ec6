package membership

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// anyRegions returns a cluster in any state whose voter zones are a, or a and b. If healthy is set, all members work.
func anyRegions(r *rand.Rand, healthy bool) (State, Policy) {
	s, p := anything(r)
	p.VoterZones = []string{"a", "b"}[:1+r.IntN(2)]
	witnessVotes := false
	for i := range s.Members {
		m := &s.Members[i]
		if healthy || r.IntN(2) == 0 {
			*m = MemberState{Member: cluster.Member{ID: m.Member.ID, Role: m.Member.Role}, Active: true, ActiveTicks: 99, CaughtUp: true}
		}
		m.Member.Zone = []string{"", "a", "a", "a", "b", "c"}[r.IntN(6)]
		if votes := m.Member.Role == cluster.Voter; m.Member.ID != s.Leader && (!votes || !witnessVotes) && r.IntN(8) == 0 {
			m.Member.NodeRole, witnessVotes = cluster.Witness, witnessVotes || votes
		}
	}
	return s, p
}

// moveMeasure returns the numbers with which the package documentation shows that a move ends.
func moveMeasure(v view) []int {
	lost := where(v.voters, func(m MemberState) bool { return v.isDead(m) || !m.Active && hasNewDisk(v.Members, m) })
	leaders := where(v.outside, func(m MemberState) bool { return m.Member.ID == v.Leader })
	return []int{len(v.Members), len(v.outside), len(lost), len(v.learners), len(leaders)}
}

// wrongInRegions returns the rule that a change breaks, or "".
func wrongInRegions(s State, p Policy, c Change) string {
	before, after := newView(s, p), newView(apply(s, c), p)
	working := where(s.Members, func(m MemberState) bool {
		return p.inZones(m) && m.Active && (m.CaughtUp || m.Member.Role == cluster.Voter)
	})
	heals := len(after.outside) <= len(before.outside) && countActive(without(before.outside, after.outside)) == 0
	for _, m := range s.Members {
		_, replaced := first(s.Members, func(o MemberState) bool { return replaces(o, m) })
		switch id := m.Member.ID; {
		case p.inZones(m):
		case slices.Contains(c.Promote, id) && !heals || c.Lead == id:
			return "a member outside the zones gets a vote or leads"
		case slices.Contains(c.Remove, id) && !m.Unseen && !replaced:
			return "a standby is removed"
		case slices.Contains(c.Demote, id) && m.Active && len(working) < min(3, askedFor(s, p)):
			return "a vote moves to zones that would not survive a failure"
		}
	}
	switch {
	case before.moving() && slices.Compare(moveMeasure(after), moveMeasure(before)) >= 0:
		return "the change makes no progress"
	case slices.Contains(c.Demote, s.Leader):
		return "the leader is demoted"
	case len(after.voters) < min(len(before.voters), p.MinVoters):
		return "fewer voters than the floor"
	case before.moving() && len(before.voters) > 2 && len(after.voters) == 2 && before.requested == 0 && p.MinCopies < 2:
		return "a move leaves two voters"
	case len(where(after.voters, hasNoData)) > 1 || bothVote(after.State) > bothVote(s):
		return "two witnesses or both disks of a node vote"
	case len(before.voters) == 1:
		return ""
	}
	return losesQuorum(after, c)
}

func TestMovesAreSafeAndEnd(t *testing.T) {
	moved := 0
	for seed := range uint64(depth.Seeds(40000)) {
		healthy := seed%2 == 0
		s, p := anyRegions(rand.New(rand.NewPCG(seed, 11)), healthy)
		start, story, transfers := newView(s, p), "", 0
		fail := func(cause string) { t.Fatalf("seed %d: %s:\n%s%s", seed, cause, story, described(start.State, p)) }
		for steps := 0; ; steps++ {
			c, why := Plan(s, p)
			if checkReasons(t, seed, s, c, why); c.Empty() {
				break
			}
			story += c.words() + "\n"
			if cause := wrongInRegions(s, p, c); cause != "" {
				fail(cause)
			}
			if c.Lead != 0 {
				transfers++
			}
			if steps > 2*maxChanges || transfers > 1 && len(p.LeaderZones) == 0 {
				fail("too many changes")
			}
			s = apply(s, c)
		}
		end, inside := newView(s, p), atMostOneWithoutData(where(s.Members, p.inZones))
		enough := len(inside) >= max(3, p.MinVoters, p.TargetVoters) && len(where(inside, hasData)) >= p.MinCopies
		if healthy && enough && end.moving() {
			fail("the move doesn't finish")
		}
		if start.moving() && !end.moving() {
			moved++
		}
	}
	if moved < 100 {
		t.Errorf("only %d moves", moved)
	}
}
