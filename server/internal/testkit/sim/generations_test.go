package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestGenerationsOfMachines replaces all machines three times under new names, as an autoscaling group does. After
// each generation the cluster must survive as many failures as its living members allow, and list no dead member.
func TestGenerationsOfMachines(t *testing.T) {
	for seed := range uint64(depth.Seeds(240)) {
		r := rand.New(rand.NewPCG(seed, 11))
		size := []int{1, 3, 3, 3, 3, 5}[seed%6]
		founders := size
		if size == 3 && r.IntN(3) == 0 {
			founders = 1
		}
		surge, gap := 1+r.IntN(size), []instant{0, 30, 250, 3000}[r.IntN(4)]*millisecond
		target := []int{0, 0, size}[r.IntN(3)]
		if size == 1 {
			target = 0
		}
		t.Run(fmt.Sprintf("%d,size=%d,founders=%d,target=%d,surge=%d,gap=%v", seed, size, founders, target, surge, gap), func(t *testing.T) {
			s := newScene(t, seed, founders)
			s.plan.zones = r.IntN(4)
			s.plan.policy.TargetVoters = target
			s.plan.policy.DeadAfter, s.plan.policy.RemoveAfter = cluster.Duration(5*time.Second), cluster.Duration(10*time.Second)
			living := slices.Concat(s.formed().nodes[:founders], s.joinAll(size-founders))
			for range 3 {
				old := living
				r.Shuffle(len(old), func(i, j int) { old[i], old[j] = old[j], old[i] })
				living = nil
				for batch := range slices.Chunk(old, surge) {
					living = append(living, s.joinAll(len(batch))...)
					s.pass(instant(r.IntN(3)) * 700 * millisecond)
					s.terminate(batch, gap)
					s.until("a member leads", func() bool { return s.led() == "" })
					s.write(s.leader().node)
				}
				if f, err := s.awaitForecast(); err != nil || f != size/2 {
					s.stop("%d voters may fail, want %d: %v", f, size/2, err)
				}
				s.until("the dead have disappeared", func() bool { return len(s.checker.latest.Members) == size && s.settled() == "" })
			}
			s.end()
		})
	}
}

// The only voter waits for a learner that is catching up, and then passes its vote on in two changes. If it stopped
// between them, the new member would be left without a quorum.
func TestOnlyVoterStopsWhileALearnerCatchesUp(t *testing.T) {
	for delay := range instant(300) {
		t.Run(fmt.Sprint(int(delay), "ms"), func(t *testing.T) {
			s := newScene(t, uint64(delay), 1)
			s.plan.policy.TargetVoters = 0
			old := s.formed().nodes[0]
			joiner := s.add(formation.JoinOnly, s.hosts())
			joiner.start()
			s.until("the node has joined", func() bool { return joiner.up() && joiner.proc.m.InCluster() })
			s.pass(delay * millisecond)
			s.terminate([]*node{old}, 0)
			if voters := s.checker.latest.Voters(); !slices.Equal(voters, []cluster.NodeID{joiner.inc.NodeID()}) {
				s.stop("the voters are %v, want only %s", voters, joiner.inc.NodeID())
			}
		})
	}
}

// An operator who removes one of five members wants four. No dead voter may fill the fifth place.
func TestRemovalLowersTheSize(t *testing.T) {
	s := newScene(t, 1, 5)
	s.plan.policy.TargetVoters = 0
	gone := s.formed().otherVoter()
	s.remove(gone.inc.NodeID(), gone.name)
	old := slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return n == gone })
	s.joinAll(len(old))
	s.terminate(old, 0)
	if survives, err := s.awaitForecast(); err != nil || survives != 1 || len(s.checker.latest.Voters()) != 4 {
		s.stop("%d of %d voters may fail, want 1 of 4: %v", survives, len(s.checker.latest.Voters()), err)
	}
}

// joinAll starts n more machines, and waits until they have the data.
func (s *scene) joinAll(n int) (joined []*node) {
	s.t.Helper()
	for range n {
		joined = append(joined, s.add(formation.JoinOnly, s.hosts()))
		joined[len(joined)-1].start()
	}
	s.until("the new machines have the data", func() bool {
		l := s.leader()
		return l != nil && !slices.ContainsFunc(joined, func(n *node) bool { return s.unsettled(n, l) != "" })
	})
	return joined
}

// terminate tells the machines to stop, one after the other with the given gap, and never starts them again.
func (s *scene) terminate(machines []*node, gap instant) {
	s.t.Helper()
	for _, n := range machines {
		s.World.stop(Fault{A: slices.Index(s.nodes, n)})
		s.pass(gap)
	}
	s.until("the old machines have stopped", func() bool { return !slices.ContainsFunc(machines, (*node).up) })
	for _, n := range machines {
		n.gone = true
	}
}

// awaitForecast returns how many voters may fail, once the leader knows which members respond. The leader knows that
// long before it declares a silent member dead.
func (s *scene) awaitForecast() (int, error) {
	s.pass(2 * second)
	f, err := s.leader().m.Forecast("")
	return f.Before.Survives, err
}

// A partition never takes a cluster below the size with which it was founded. Nor does it shrink a cluster whose size
// nobody has stated.
func TestPartitionKeepsTheSize(t *testing.T) {
	for founders, want := range map[int]int{1: 5, 3: 3, 5: 5} {
		t.Run(fmt.Sprint(founders), func(t *testing.T) {
			s := newScene(t, 1, founders)
			s.plan.policy.TargetVoters, s.plan.policy.DeadAfter = 0, cluster.Duration(2*time.Second)
			s.formed().joinAll(5 - founders)
			s.until("five vote", func() bool { return len(s.checker.latest.Voters()) == 5 && s.settled() == "" })
			s.split(Fault{N: 0b11})
			s.pass(20 * second)
			if got := len(s.checker.latest.Voters()); got != want {
				s.stop("%d members vote, want %d", got, want)
			}
			s.end()
		})
	}
}
