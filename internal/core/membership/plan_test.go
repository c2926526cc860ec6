package membership

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// maxChanges is how many changes lead from anything to rest, at most.
const maxChanges = 12

// TestPlanIsSafe: each change that is planned is safe by itself, and they come
// to rest; a role is not given and taken back.
func TestPlanIsSafe(t *testing.T) {
	kinds := map[string]int{}
	for seed := range uint64(depth.Seeds(40000)) {
		s, p := anything(rand.New(rand.NewPCG(seed, 2)))
		start, story := s, ""
		touched := map[cluster.NodeID]bool{}
		for steps := 0; ; steps++ {
			c, why := Plan(s, p)
			again, whyAgain := Plan(s, p)
			if !reflect.DeepEqual(c, again) || !reflect.DeepEqual(why, whyAgain) {
				t.Fatalf("seed %d: two answers to one question", seed)
			}
			story += c.words() + "\n"
			checkReasons(t, seed, s, c, why)
			for _, r := range why {
				kinds[r.Code]++
			}
			if c.Empty() {
				if bad := restless(s, p, why); bad != "" {
					t.Fatalf("seed %d: at rest, %s:\n%s%s", seed, bad, story, described(s, p))
				}
				break
			}
			bad := wrong(s, p, c, false)
			for _, id := range slices.Concat(c.Promote, c.Demote) {
				// A request may move a vote that another rule has just moved. maxChanges still proves that the plan ends.
				isWanted := func(m MemberState) bool { return m.Member.Wanted == cluster.Voter }
				if touched[id] && !slices.ContainsFunc(s.Members, isWanted) {
					bad = fmt.Sprintf("n%d goes back and forth", id)
				}
				touched[id] = true
			}
			if bad != "" || steps > maxChanges {
				t.Fatalf("seed %d: %s after %d changes:\n%s%s", seed, bad, steps, story, described(start, p))
			}
			s = apply(s, c)
		}
	}
	for _, code := range []string{"promoting", "demoting", "demoting_dead", "replacing_dead",
		"swapping_wiped", "spreading_zones", "removing_wiped", "removing_dead",
		"voter_stuck", "learner_expired", "leader_zone", "kept_for_floor", "zone_has_half",
		"spread_would_lose_quorum", reasoncode.ReplacesLiving, reasoncode.RemovalWaits, "leader_zone_waits",
		"leader_zone_empty"} {
		if kinds[code] == 0 {
			t.Errorf("%s never came: the test tries too little", code)
		}
	}
}

// checkReasons: each member that isn't what it should be has a reason, and where
// it isn't the change itself, with a way out.
func checkReasons(t *testing.T, seed uint64, s State, c Change, why Why) {
	for _, m := range s.Members {
		at := slices.IndexFunc(why, func(r event.Reason) bool { return r.Peer == m.Member.ID })
		odd := m.Member.Role == cluster.Learner || m.Member.ID != s.Leader && !m.Active
		if (odd || c.affects(m.Member.ID)) && (at < 0 || strings.TrimSpace(why[at].Text) == "") {
			t.Fatalf("seed %d: no reason for n%d: %+v\n%+v", seed, m.Member.ID, why, s)
		}
		if odd && !c.affects(m.Member.ID) && why[at].WayOut == "" {
			t.Fatalf("seed %d: no way out for n%d: %+v\n%+v", seed, m.Member.ID, why, s)
		}
	}
}

// restless says what is still to be done, "" if nothing.
func restless(s State, p Policy, why Why) string {
	v := newView(s, p)
	spare := v.standbys
	for _, m := range v.voters {
		dead := !m.Active && p.DeadTicks > 0 && m.SilentTicks >= p.DeadTicks
		switch {
		case dead && len(spare) > 0:
			return fmt.Sprintf("n%d is dead, and isn't replaced by n%d", m.Member.ID, spare[0].Member.ID)
		case v.replacementReady(m):
			return fmt.Sprintf("n%d is wiped, and its successor is ready", m.Member.ID)
		case m.Active && m.CaughtUp && !m.Snapshotting && !m.Stopping && m.ActiveTicks >= v.policy.StabilityTicks &&
			v.zoneRank(m) < v.zoneRank(v.leader()):
			return fmt.Sprintf("n%d should lead", m.Member.ID)
		}
	}
	switch n := len(v.voters); {
	case n < v.target && len(spare) >= 1+n%2 && keepsQuorum(v.voters, 1+n%2):
		return "voters are missing, and learners are ready"
	case slices.ContainsFunc(spare, v.votesAtOnce) && (n == 1 || keepsQuorum(v.voters, 1)):
		return "a requested voter is ready"
	case n > v.requested|1 && n > 2 && n > v.target &&
		n-1-n%2 >= v.minVoters && (s.Size == 0 && len(s.Removed) == 0 && countMembers(s.Members) == n || n >= v.policy.TargetVoters):
		return "there are too many voters"
	case needsCopy(v) && len(spare) > 0 && (n == 1 || keepsQuorum(v.voters, 1)):
		return "min-copies needs a voter, and a learner is ready"
	case countActive(v.voters) == n && !needsCopy(v) && slices.ContainsFunc(v.learners, v.silentTooLong):
		return "a dead learner stays"
	case (p.MinVoters > 0 || s.Size > 1) && len(v.dead()) >= 2 && n-2 >= max(askedFor(s, p), p.MinCopies):
		return "two dead count against the quorum"
	}
	return lopsided(v, why)
}

// lopsided says that a zone has half of the votes although another choice of
// members that are ready, with the same leader, would avoid it.
func lopsided(v view, why Why) string {
	coming := slices.ContainsFunc(v.learners, func(m MemberState) bool { return m.Active && v.promotionBlocker(m) != "" })
	n := len(v.voters)
	if n < 3 || !half(v.voters) || n < v.target && coming {
		return ""
	}
	if countActive(v.voters)-1 < majority(n) && slices.ContainsFunc(why, func(r event.Reason) bool {
		return r.Code == "spread_would_lose_quorum" || r.Code == reasoncode.WouldLoseQuorum
	}) {
		return ""
	}
	pool := slices.Concat(v.voters, v.standbys)
	for set := range 1 << len(pool) {
		var chosen []MemberState
		for i, m := range pool {
			if set>>i&1 == 1 {
				chosen = append(chosen, m)
			}
		}
		if _, leads := find(chosen, v.Leader); leads && len(chosen) == n && !half(chosen) {
			return fmt.Sprintf("a zone has half of the votes, and needn't: %v", ids(chosen))
		}
	}
	return ""
}

func half(voters []MemberState) bool {
	for _, m := range voters {
		n := 0
		for _, o := range voters {
			if m.Member.Zone != "" && o.Member.Zone == m.Member.Zone {
				n++
			}
		}
		if 2*n >= len(voters) {
			return true
		}
	}
	return false
}

// TestPaused: nothing is done while it is paused, whatever there is to do, and
// who would be touched is told so.
func TestPaused(t *testing.T) {
	for seed := range uint64(depth.Seeds(5000)) {
		s, p := anything(rand.New(rand.NewPCG(seed, 4)))
		would, _ := Plan(s, p)
		s.Paused = "for lunch"
		c, why := Plan(s, p)
		if !c.Empty() {
			t.Fatalf("seed %d: %s", seed, c.words())
		}
		checkReasons(t, seed, s, c, why)
		for _, m := range s.Members {
			told := slices.ContainsFunc(why, func(r event.Reason) bool { return r.Peer == m.Member.ID && r.Code == "held_by_pause" })
			if told != would.affects(m.Member.ID) {
				t.Fatalf("seed %d: n%d: told %v of %s", seed, m.Member.ID, told, would.words())
			}
		}
	}
}

// A leader is never demoted. If it counted as one of two dead voters, four would be left.
func TestStalledLeaderDoesNotCountAsDead(t *testing.T) {
	s := State{Leader: 1}
	for id := cluster.NodeID(1); id <= 5; id++ {
		m := MemberState{Member: cluster.Member{ID: id, Name: fmt.Sprint("n", id), Role: cluster.Voter}, Active: true}
		if id <= 2 {
			m.Active, m.Stalled, m.SilentTicks = false, true, 100
		}
		s.Members = append(s.Members, m)
	}
	if c, _ := Plan(s, Policy{TargetVoters: 5, MinVoters: 3, DeadTicks: 10}); !c.Empty() {
		t.Errorf("planned %+v, want no change", c)
	}
}
