package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// withStandby returns three voters and a standby, and a node of each role.
func withStandby(t *testing.T, deadAfter cluster.Duration) (*scene, map[string]*node) {
	s := newScene(t, 1, 3)
	s.plan.policy.DeadAfter = deadAfter
	standby := s.formed().join()
	s.until("the fourth is on standby", func() bool { return s.role(standby) == cluster.Learner && s.settled() == "" })
	s.pass(2 * second)
	return s, map[string]*node{"leader": s.leader().node, "voter": s.otherVoter(), "standby": standby}
}

// otherVoter returns a voter that doesn't lead, and is not one of the given nodes.
func (s *scene) otherVoter(not ...*node) *node {
	return s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool {
		return s.role(n) == cluster.Voter && n != s.leader().node && !slices.Contains(not, n)
	})]
}

func (s *scene) leaderSays(code string) bool {
	l := s.leader()
	return l != nil && slices.ContainsFunc(l.view.Why, func(r event.Reason) bool { return r.Code == code })
}

// A partly unreachable member loses its vote. The cluster must then survive as many failures as the leader claims.
func TestPartlyReachableMemberDoesNotVote(t *testing.T) {
	for _, role := range []string{"leader", "voter", "standby"} {
		for _, fault := range []string{"inbound", "outbound", "appends"} {
			if role == "leader" && fault == "appends" {
				continue // a leader receives none
			}
			t.Run(role+","+fault, func(t *testing.T) {
				s, nodes := withStandby(t, cluster.Duration(15*time.Second))
				bad, survives := nodes[role], 0
				if role == "standby" {
					survives = 1
				}
				if fault == "appends" {
					s.net.noAppends[bad.host] = true
					s.ops.transfer(s.leader(), s.otherVoter(bad).inc.NodeID(), "a leader that has to probe")
				} else {
					s.firewall(bad, fault == "inbound")
				}
				s.pass(6 * second)
				for range 50 {
					s.pass(100 * millisecond)
					if f, err := s.leader().m.Forecast(""); err != nil || f.Before.Survives != survives {
						s.stop("the plan says %+v, %v; want that %d may fail", f.Before, err, survives)
					}
				}
				s.pass(10 * second)
				if s.role(bad) != cluster.Learner || len(s.checker.latest.Voters()) != 3 {
					s.stop("%s was not replaced", bad.host)
				}
				s.leader().node.kill()
				s.until("another leads", func() bool { return s.led() == "" })
				s.write(s.leader().node)
				s.end()
			})
		}
	}
}

// An operator goes on to the next member as soon as the replacement has the data.
func TestReplacementVotesOnceItHasCaughtUp(t *testing.T) {
	for _, how := range []string{"removed", "wiped"} {
		t.Run(how, func(t *testing.T) {
			s := newScene(t, 1, 3)
			s.plan.policy.Stability = cluster.Duration(time.Hour)
			n := s.formed().otherVoter()
			if how == "removed" {
				s.remove(n.inc.NodeID(), n.name)
			}
			n.wipe()
			n.start()
			s.until("the replacement votes", func() bool { return s.role(n) == cluster.Voter })
			s.pass(second)
			s.leader().node.kill()
			s.until("another leads", func() bool { return s.led() == "" })
			s.write(s.leader().node)
			s.end()
		})
	}
}

// The next leader doesn't know at first that the standby is ready, and must not refuse.
func TestLeaderLeavesWithStandby(t *testing.T) {
	s, nodes := withStandby(t, 0)
	l := s.leader()
	s.ops.remove(l, l.self.NodeID, "itself")
	s.until("the standby votes in its place", func() bool { return s.role(l.node) == 0 && s.role(nodes["standby"]) == cluster.Voter })
	s.end()
}

// A node that has a member's name is reported, and may join only once that member counts as dead. The member never
// loses its data.
func TestNamesakeWaitsForDeadAfter(t *testing.T) {
	for _, role := range []string{"voter", "standby"} {
		for _, deadAfter := range []cluster.Duration{cluster.Duration(30 * time.Second), cluster.Never} {
			t.Run(fmt.Sprint(role, ",", deadAfter), func(t *testing.T) {
				s, nodes := withStandby(t, deadAfter)
				first := nodes[role]
				was, other := s.role(first), s.namesake(first)
				s.until("the leader reports it", func() bool { return s.leaderSays("name_conflict") })
				first.kill()
				s.pass(29 * second)
				if s.role(first) != was || s.role(other) != 0 || !s.leaderSays("name_conflict") {
					s.stop("the namesake has not been kept out and reported")
				}
				s.pass(16 * second)
				if joined := s.role(other) != 0; joined == (deadAfter == cluster.Never) || joined == s.leaderSays("name_conflict") {
					s.stop("the namesake has joined: %v", joined)
				}
				first.start()
				if s.role(other) != 0 {
					s.until("the leader reports both", func() bool { return s.leaderSays("replaces_living") })
					s.remove(other.inc.NodeID(), "the namesake")
				}
				other.kill()
				s.until("the conflict ends", func() bool { return !s.leaderSays("name_conflict") && !s.leaderSays("replaces_living") })
				s.write(first)
				s.end()
			})
		}
	}
}

// A container without a volume comes back with an empty disk and a new address each time.
func TestWipedAtNewAddresses(t *testing.T) {
	s := newScene(t, 1, 3).formed()
	n := s.otherVoter()
	for i := range 3 {
		n.wipe()
		n.host = fmt.Sprint("new-address-", i)
		n.start()
		s.until("it votes again", func() bool { return s.role(n) == cluster.Voter })
	}
	if n := len(s.checker.latest.Members); n != 4 {
		s.stop("%d members, want three and the last predecessor", n)
	}
	s.end()
}

// With dead-after=never, the removal that the leader advises lets the node in.
func TestRemovalEndsNameConflict(t *testing.T) {
	s, nodes := withStandby(t, cluster.Never)
	old := nodes["voter"]
	old.kill()
	n := s.namesake(old)
	s.until("the leader reports it", func() bool { return s.leaderSays("name_conflict") })
	s.remove(old.inc.NodeID(), old.name)
	s.until("it joins", func() bool { return s.role(n) != 0 && !s.leaderSays("name_conflict") })
	s.end()
}

func TestRepairEndsVoterStuck(t *testing.T) {
	s := newScene(t, 1, 3).formed()
	bad := s.otherVoter()
	s.net.noAppends[bad.host] = true
	s.ops.transfer(s.leader(), s.otherVoter(bad).inc.NodeID(), "a leader that has to probe")
	s.until("the leader reports it", func() bool { return s.leaderSays("voter_stuck") })
	s.net.repair()
	s.until("nothing is reported", func() bool { return len(s.leader().view.Why) == 0 })
	s.end()
}
