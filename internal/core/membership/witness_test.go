package membership

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// withRoles makes some members of s witnesses or read replicas, as far as a cluster can have them.
func withRoles(r *rand.Rand, s State) State {
	witnessVotes := false
	for i := range s.Members {
		switch m := &s.Members[i].Member; {
		case m.ID == s.Leader || r.IntN(2) == 0:
		case m.Role == cluster.Learner:
			m.NodeRole = []cluster.NodeRole{cluster.Witness, cluster.ReadReplica}[r.IntN(2)]
		case !witnessVotes:
			m.NodeRole, witnessVotes = cluster.Witness, true
		}
	}
	return s
}

// breaksRoles returns which rule about witnesses and read replicas a change breaks, or "".
func breaksRoles(s State, c Change) string {
	voters := map[cluster.NodeRole]int{}
	after := newView(apply(s, c), Policy{})
	for _, m := range after.voters {
		voters[m.Member.NodeRole]++
	}
	switch leader, _ := find(s.Members, after.Leader); {
	case hasNoData(leader):
		return "a witness leads"
	case voters[cluster.DataNode] == 0:
		return "no voter has the data"
	case voters[cluster.Witness] > 1:
		return "two witnesses vote"
	case voters[cluster.ReadReplica] > 0:
		return "a read replica votes"
	}
	return ""
}

func TestPlansRespectNodeRolesAndEnd(t *testing.T) {
	for seed := range uint64(depth.Seeds(20000)) {
		r := rand.New(rand.NewPCG(seed, 9))
		s, p := anything(r)
		s = withRoles(r, s)
		start, story := s, ""
		for steps := 0; ; steps++ {
			c, why := Plan(s, p)
			if checkReasons(t, seed, s, c, why); c.Empty() {
				break
			}
			story += c.words() + "\n"
			bad := breaksRoles(s, c)
			if second := (newView(s, p).requested > 0 || p.MinCopies > 1) && len(newView(s, p).voters) == 1; bad == "" && !second {
				bad = losesQuorum(newView(apply(s, c), p), c)
			}
			if bad != "" || steps > maxChanges {
				t.Fatalf("seed %d: %s after %d changes:\n%s%s", seed, bad, steps, story, described(start, p))
			}
			s = apply(s, c)
		}
	}
}

func TestRequestsRespectNodeRoles(t *testing.T) {
	for seed := range uint64(depth.Seeds(20000)) {
		r := rand.New(rand.NewPCG(seed, 10))
		s, p := anything(r)
		s = withRoles(r, s)
		id := s.Members[r.IntN(len(s.Members))].Member.ID
		remove, _ := PlanRemove(s, p, id, true)
		standDown, _ := PlanStandDown(s, p, id)
		promote, _ := PlanPromote(s, p, id)
		lead, _ := PlanLead(s, p, id)
		if slices.Contains(lead.Promote, id) {
			lead.Lead = id
		}
		for _, c := range []Change{remove, standDown, promote, lead} {
			if bad := breaksRoles(s, c); bad != "" {
				t.Fatalf("seed %d: %s: %s\n%s", seed, c.words(), bad, described(s, p))
			}
		}
	}
}
