package membership

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestRemoveIsSafe: what a removal takes with it is safe, or it is refused; and
// it leaves no fewer voters than the floor unless it is told to.
func TestRemoveIsSafe(t *testing.T) {
	refused, done, below := 0, 0, 0
	for seed := range uint64(depth.Seeds(30000)) {
		r := rand.New(rand.NewPCG(seed, 3))
		s, p := anything(r)
		id, anyhow := s.Members[r.IntN(len(s.Members))].Member.ID, r.IntN(2) == 0
		c, why := PlanRemove(s, p, id, anyhow)
		if why != nil {
			refused++
			if !c.Empty() || why.Code == "" || why.WayOut == "" {
				t.Fatalf("seed %d: refused and done: %+v %+v", seed, c, why)
			}
			if more, _ := PlanRemove(s, p, id, true); why.Code == reasoncode.BelowFloor && (anyhow || more.Empty()) {
				t.Fatalf("seed %d: the floor has nothing to do with it: %+v", seed, why)
			}
			continue
		}
		done++
		if !slices.Equal(c.Remove, []cluster.NodeID{id}) {
			t.Fatalf("seed %d: n%d is not removed: %s", seed, id, c.words())
		}
		before, after := newView(s, p), newView(apply(s, c), p)
		if len(after.voters) < min(len(before.voters), floorOf(s, p)) {
			if below++; !anyhow {
				t.Fatalf("seed %d: remove n%d: %s: below the floor\n%+v %+v", seed, id, c.words(), s, p)
			}
		}
		if bad := wrong(s, p, c, true); bad != "" && slices.Contains(ids(before.voters), id) {
			t.Fatalf("seed %d: remove n%d: %s: %s\n%+v", seed, id, c.words(), bad, s)
		}
	}
	if refused == 0 || done == 0 || below == 0 {
		t.Fatalf("%d refused, %d done, %d below the floor: the test tries too little", refused, done, below)
	}
}

// TestStandDownIsSafe checks the change for a stopping voter. Its vote or that of a silent voter goes to a learner that
// has caught up, or its vote ends in a cluster that is larger than its size.
func TestStandDownIsSafe(t *testing.T) {
	refused, done := 0, 0
	for seed := range uint64(depth.Seeds(30000)) {
		r := rand.New(rand.NewPCG(seed, 5))
		s, p := anything(r)
		m := &s.Members[r.IntN(len(s.Members))]
		id := m.Member.ID
		m.Stopping = true
		c, why := PlanStandDown(s, p, id)
		p.StabilityTicks = -1
		if why != nil {
			refused++
			if !c.Empty() || why.Code == "" || why.WayOut == "" {
				t.Fatalf("seed %d: refused and done: %+v %+v", seed, c, why)
			}
			continue
		}
		done++
		if m.Member.Role != cluster.Voter || len(c.Promote) > 1 || len(c.Demote) != 1 || len(c.Remove) > 0 || c.Lead != 0 {
			t.Fatalf("seed %d: n%d stands down: %s", seed, id, c.words())
		}
		out, _ := find(s.Members, c.Demote[0])
		if out.Member.ID != id && out.Active || len(c.Promote) == 0 && (out.Member.ID != id || len(newView(s, p).voters) <= 3) {
			t.Fatalf("seed %d: n%d stands down: %s\n%s", seed, id, c.words(), described(s, p))
		}
		if bad := wrong(s, p, c, true); bad != "" || squares(newView(apply(s, c), p)) > fewest(s, p, out.Member.ID) {
			t.Fatalf("seed %d: n%d stands down: %s: %s\n%+v", seed, id, c.words(), bad, s)
		}
	}
	if refused == 0 || done == 0 {
		t.Fatalf("%d refused, %d done: the test tries too little", refused, done)
	}
}

// TestPromoteIsSafe: one whose promotion is asked for is promoted as the planner
// would have done it, or goes on standby, or it is said why not.
func TestPromoteIsSafe(t *testing.T) {
	refused, done, standby := 0, 0, 0
	for seed := range uint64(depth.Seeds(30000)) {
		r := rand.New(rand.NewPCG(seed, 7))
		s, p := anything(r)
		m := &s.Members[r.IntN(len(s.Members))]
		id, was := m.Member.ID, m.Member.Wanted
		c, why := PlanPromote(s, p, id)
		if m.Member.Wanted != was {
			t.Fatalf("seed %d: what was seen was changed", seed)
		}
		m.Member.Wanted = cluster.Voter
		ready := newView(s, p)
		switch bad := wrong(s, p, c, false); {
		case why != nil:
			refused++
			if !c.Empty() || why.Code == "" || why.WayOut == "" || why.Code == reasoncode.AnnouncedLearner {
				t.Fatalf("seed %d: refused and done: %+v %+v", seed, c, why)
			}
		case ready.promotionBlocker(*m) != "" || m.Member.Role == cluster.Voter:
			t.Fatalf("seed %d: n%d isn't ready or votes, and is let through\n%s", seed, id, described(s, p))
		case c.Empty():
			standby++
		case bad != "" || !slices.Contains(c.Promote, id):
			t.Fatalf("seed %d: promote n%d: %s: %s\n%s", seed, id, c.words(), bad, described(s, p))
		default:
			done++
		}
	}
	if refused == 0 || done == 0 || standby == 0 {
		t.Fatalf("%d refused, %d done, %d on standby: the test tries too little", refused, done, standby)
	}
}

// fewest is the smallest sum of squares that a learner in place of id gives.
func fewest(s State, p Policy, id cluster.NodeID) int {
	best, v := 1<<30, newView(s, p)
	for _, m := range v.standbys {
		best = min(best, squares(newView(apply(s, Change{Promote: []cluster.NodeID{m.Member.ID}, Demote: []cluster.NodeID{id}}), p)))
	}
	return best
}

// TestRemovalCostsAtMostOneVote removes the members of a healthy cluster one by one. Neither
// the removal nor the changes that follow it take the vote of a member that the policy wants.
func TestRemovalCostsAtMostOneVote(t *testing.T) {
	for _, target := range []int{3, 5, 7} {
		for floor := range target + 1 {
			s, p := State{Leader: 1}, Policy{TargetVoters: target, MinVoters: floor}
			for i := range 9 {
				m := cluster.Member{ID: cluster.NodeID(i + 1), Role: cluster.Learner}
				if i < target {
					m.Role = cluster.Voter
				}
				s.Members = append(s.Members, MemberState{Member: m, Active: true, ActiveTicks: 100, CaughtUp: true})
			}
			for len(s.Members) > 1 {
				c, why := PlanRemove(s, p, s.Members[1].Member.ID, true)
				if why != nil {
					t.Fatalf("%s\n%s", why.Text, described(s, p))
				}
				for ; !c.Empty(); c, _ = Plan(s, p) {
					s = apply(s, c)
					if got, want := len(newView(s, p).voters), min(target, len(s.Members)); got != want {
						t.Fatalf("%s leaves %d voters, want %d\n%s", c.words(), got, want, described(s, p))
					}
				}
			}
		}
	}
}

// TestLeadIsSafe checks that a standby gets its vote only if it is ready and a quorum would survive
// its failure, and that the planner then leaves the new leader its vote.
func TestLeadIsSafe(t *testing.T) {
	done := 0
	for seed := range uint64(depth.Seeds(30000)) {
		r := rand.New(rand.NewPCG(seed, 8))
		s, p := anything(r)
		m := &s.Members[r.IntN(len(s.Members))].Member
		m.Wanted = cluster.Voter
		c, why := PlanLead(s, p, m.ID)
		if why != nil {
			if !c.Empty() || why.WayOut == "" {
				t.Fatalf("seed %d: refused and done: %+v %+v", seed, c, why)
			}
			continue
		}
		done++
		before, after := newView(s, p), newView(apply(s, c), p)
		_, ready := find(before.standbys, m.ID)
		switch {
		case !ready, !slices.Equal(c.Promote, []cluster.NodeID{m.ID}), slices.Contains(c.Demote, s.Leader),
			len(after.voters) < len(before.voters), bothVote(after.State) > bothVote(s),
			len(before.voters) > 1 && losesQuorum(after, c) != "":
			t.Fatalf("seed %d: n%d is to lead: %s\n%s", seed, m.ID, c.words(), described(s, p))
		case after.hasSurplus() && !before.hasSurplus():
			t.Fatalf("seed %d: the planner would undo %s\n%s", seed, c.words(), described(s, p))
		}
	}
	if done == 0 {
		t.Fatal("no standby was promoted: the test tries too little")
	}
}
