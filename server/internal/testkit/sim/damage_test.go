package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// bareQuorum commits a write that only a bare quorum stores, and cuts the power of all nodes. The leader is
// the first of the holders.
func bareQuorum(t *testing.T, voters int) (s *scene, holders, others []*node) {
	s = newScene(t, uint64(voters), voters).formed()
	holders = []*node{s.leader().node}
	for _, n := range s.nodes {
		if n != holders[0] && len(holders) <= voters/2 {
			holders = append(holders, n)
		} else if n != holders[0] {
			others = append(others, n)
			s.isolate(n)
		}
	}
	s.write(holders[0])
	for _, n := range s.nodes {
		n.crash(crashfs.None, 1)
	}
	s.net.reconnect()
	return s, holders, others
}

func (s *scene) damage(n *node, damage tailDamage, random uint64) {
	s.t.Helper()
	if !n.damageTail(damage, random) {
		s.stop("the log of %s could not be damaged", n.host)
	}
}

// tear appends the beginning of a record, as a crash during a write does.
func tear(segment []byte, records []int, _ uint64) []byte {
	at := (records[len(records)-1] + 15) / 8 * 8
	segment = append(segment, make([]byte, 64)...)
	copy(segment[at+8:], "torn")
	return segment
}

func startNodes(nodes ...*node) {
	for _, n := range nodes {
		n.start()
	}
}

// waitsInDoubt checks that no leader is elected, and that each running member reports a possibly incomplete log as
// the reason.
func (s *scene) waitsInDoubt(words string) {
	s.t.Helper()
	term := s.checker.term
	s.pass(10 * second)
	for _, p := range s.running() {
		explained := slices.ContainsFunc(p.view.Why, func(r event.Reason) bool {
			return r.Code == reasoncode.LogInDoubt && strings.Contains(r.WayOut, words)
		})
		if !explained || p.view.Status.Term > term {
			s.stop("%s is in term %d, was in %d, and should say %q", p, p.view.Status.Term, term, words)
		}
	}
}

func (s *scene) doubtsEnd() {
	s.t.Helper()
	s.until("all doubts have ended", func() bool {
		return !slices.ContainsFunc(s.running(), func(p *process) bool { return p.log.Doubt() != raftlog.Doubt{} })
	})
}

func TestDamagedVoterElectsNoLeaderWithoutTheWrite(t *testing.T) {
	for _, voters := range []int{3, 5} {
		for kind, damage := range tailDamages {
			for victim := range 2 { // the leader, and a follower
				t.Run(fmt.Sprintf("%d voters/damage %d/holder %d", voters, kind, victim), func(t *testing.T) {
					s, holders, others := bareQuorum(t, voters)
					s.damage(holders[victim], damage, 600)
					for range 2 { // the doubt survives a power failure
						holders[victim].crash(crashfs.None, 1)
						startNodes(append(others, holders[victim])...)
						s.waitsInDoubt("nothing is lost then")
					}
					startNodes(holders...)
					s.doubtsEnd()
					s.end()
				})
			}
		}
	}
}

func TestAllTornLogsElectALeader(t *testing.T) {
	for _, voters := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(voters), func(t *testing.T) {
			s, _, _ := bareQuorum(t, voters)
			for _, n := range s.nodes {
				s.damage(n, tear, 0)
				if n.start(); n.proc.log.Doubt() == (raftlog.Doubt{}) {
					s.stop("%s has no doubt", n.host)
				}
			}
			s.doubtsEnd()
			s.end()
		})
	}
}

func TestDamageOfAllCopiesStopsTheCluster(t *testing.T) {
	for _, voters := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(voters), func(t *testing.T) {
			s, holders, _ := bareQuorum(t, voters)
			for _, n := range holders {
				s.damage(n, flipBit, 600)
			}
			s.startAll()
			s.waitsInDoubt("muster recover quorum")
		})
	}
}

// A member is gone for good, but the rest can prove that no write is lost.
func TestDamagedVoterElectsALeaderWithTheWrite(t *testing.T) {
	for _, c := range []struct {
		name   string
		voters int
		damage tailDamage
	}{
		{"the dropped entry is known", 3, flipBit},
		{"the dropped entry is known to five", 5, flipBit},
		{"each quorum has a sure voter", 2, zeroRecords},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, holders, _ := bareQuorum(t, c.voters)
			s.damage(holders[0], c.damage, 600)
			startNodes(holders...)
			s.doubtsEnd()
			s.end()
		})
	}
}

// A member that has dropped the end of its log must regain its full vote once it has caught up. Otherwise its vote
// would not count when the leader fails, however much later that is.
func TestDoubtEndsUnderTheSameLeader(t *testing.T) {
	s := newScene(t, 1, 3).formed()
	leader, term := s.leader().node, s.checker.term
	n := s.nodes[(slices.Index(s.nodes, leader)+1)%3]
	n.crash(crashfs.None, 1)
	s.damage(n, tear, 0)
	n.start()
	s.doubtsEnd()
	if s.checker.term != term {
		s.stop("the leader has changed")
	}
	s.pass(2 * heartbeatTime)
	leader.crash(crashfs.None, 1)
	s.until("another member leads", func() bool { return s.leader() != nil })
	s.end()
}

// The log of the undamaged voter ends with the promotion of a third member. The damaged voter and that member may have
// committed further entries, so the undamaged voter must not be elected.
func TestDamagedOneOfTwoVotersWaitsDuringAPromotion(t *testing.T) {
	s := newScene(t, 1, 2).formed()
	leader := s.leader().node
	s.join()
	for end := s.now + sceneTime; len(s.checker.latest.Voters()) < 3 && s.now < end; {
		s.pass(millisecond / 100) // stop before the follower learns of the commit
	}
	for _, n := range s.nodes {
		n.crash(crashfs.None, 1)
	}
	s.damage(leader, func(segment []byte, records []int, n uint64) []byte {
		return flipBit(flipBit(segment, records, n), records, n+16) // with two wrong bytes, the lost entry is unknown
	}, 600)
	s.startAll()
	s.pass(10 * second)
	if _, says := reason(leader, reasoncode.LogInDoubt); !says || s.leader() != nil {
		s.stop("the voters don't wait for an operator")
	}
	s.end()
}
