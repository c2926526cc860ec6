package membership

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestAdviceEndsShortWaits follows the advice of reasons that a running cluster shows only for
// a moment, or only to a member that is stopping. Members are written as in [TestStories].
func TestAdviceEndsShortWaits(t *testing.T) {
	// Each request returns its reasons. The ID is that of the member that it concerns.
	type request func(State, cluster.NodeID) Why
	refusal := func(_ Change, r *event.Reason) Why {
		if r == nil {
			return nil
		}
		return Why{*r}
	}
	plan := func(s State, _ cluster.NodeID) Why { _, why := Plan(s, Policy{}); return why }
	remove := func(s State, id cluster.NodeID) Why { return refusal(PlanRemove(s, Policy{}, id, true)) }
	standDown := func(s State, id cluster.NodeID) Why {
		s.Paused = "for maintenance" // otherwise a standby would replace a voter that is down
		return refusal(PlanStandDown(s, Policy{}, id))
	}
	const voters = "n1 voter leader,n2 voter,n3 voter"
	for _, c := range []struct {
		request       request
		advice        string
		before, after string // the members; without after, the planner's own changes end the wait
	}{
		{plan, "run `muster plan`", "n1 voter leader,n2 learner,n3 learner,n4 learner,n5 learner", ""},
		{plan, "start it again when it has stopped", "n1 voter leader,n2 learner,n3 learner stopping",
			"n1 voter leader,n2 learner,n3 learner"},
		{plan, "with new disks take the places of n3", voters + " down,n4 learner,n5 learner,n6 learner replaces=3 behind",
			voters + " down,n4 learner,n5 learner,n6 learner replaces=3"},
		{remove, "start the voters that are down", "n1 voter leader,n2 voter down", "n1 voter leader,n2 voter"},
		{remove, "wait until a leader is elected", "n1 voter,n2 voter,n3 voter", voters},
		{standDown, "add a member first", voters, voters + ",n4 learner"},
		{standDown, "start the voters that are down first", voters + " down,n4 learner", voters + ",n4 learner"},
		{standDown, "transfer leadership first", "n1 voter,n2 voter leader,n3 voter,n4 learner", voters + ",n4 learner"},
	} {
		advised := func(r event.Reason) bool { return strings.Contains(r.WayOut, c.advice) }
		s := stateOf(t, c.before)
		if why := c.request(s, 2); !slices.ContainsFunc(why, advised) {
			t.Errorf("%s: got %v, want the advice %q", c.before, why, c.advice)
		}
		if c.after != "" {
			s = stateOf(t, c.after)
		}
		for range 10 {
			change, _ := Plan(s, Policy{})
			s = apply(s, change)
		}
		if why := c.request(s, 2); len(why) > 0 {
			t.Errorf("after the step %q: %v", c.advice, why)
		}
	}
	for _, pending := range []bool{true, false} {
		s := stateOf(t, voters)
		s.Pending = pending
		if why := remove(s, 2); pending != (len(why) > 0) || pending && why[0].Code != reasoncode.ChangePending {
			t.Errorf("another change is pending: %v; the removal gets %v", pending, why)
		}
	}
}

func stateOf(t *testing.T, members string) State {
	s, _ := parse(t, &datadriven.TestData{Input: strings.ReplaceAll(members, ",", "\n")})
	return s
}

// TestAdvisedRemovalIsAccepted: in any cluster, the removal of an absent member is accepted if
// the operator follows the advice.
func TestAdvisedRemovalIsAccepted(t *testing.T) {
	followed := 0
	for seed := range uint64(depth.Seeds(20000)) {
		s, p := anything(rand.New(rand.NewPCG(seed, 7)))
		_, why := Plan(s, p)
		for _, r := range why {
			if !strings.Contains(r.WayOut, "if it is gone for good") {
				continue
			}
			followed++
			if _, smaller, ok := strings.Cut(r.WayOut, "target-voters="); ok {
				shrunk, policy := s, p
				policy.TargetVoters = int(smaller[0] - '0')
				for c, _ := Plan(shrunk, policy); !c.Empty(); c, _ = Plan(shrunk, policy) {
					shrunk = apply(shrunk, c)
				}
				if v := newView(shrunk, policy); countActive(v.voters) < len(v.voters) {
					t.Fatalf("seed %d: %s: %s\nleaves a silent voter\n%s", seed, r.Text, r.WayOut, described(s, p))
				}
			}
			after := s
			if strings.Contains(r.WayOut, "add a member") {
				after.Members = slices.Concat(s.Members, stateOf(t, "n99 learner ticks=100000").Members)
			}
			if _, refused := PlanRemove(after, p, r.Peer, false); refused != nil {
				t.Fatalf("seed %d: %s: %s\nwas refused: %s\n%s", seed, r.Text, r.WayOut, refused.Text, described(s, p))
			}
		}
	}
	if followed < 100 {
		t.Errorf("a removal was advised only %d times", followed)
	}
}
