package sim

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
)

// This file has more scenarios that other systems have got wrong.

// TestJoinerBootstrapsItself: a join-only node never creates a cluster, however long it gets no response, and even if
// other nodes wait with it.
func TestJoinerBootstrapsItself(t *testing.T) {
	s := newScene(t, 30, 3)
	for range 3 {
		s.add(formation.JoinOnly, s.hosts()).start()
	}
	s.pass(50 * second)
	for _, p := range s.running() {
		if p.m.InCluster() {
			s.stop("%s has founded", p)
		}
	}
	s.formed()
	s.end()
}

// TestFirstAppendLostConnectionNotUp: the first messages to a new member are lost. It catches
// up with no further proposal.
func TestFirstAppendLostConnectionNotUp(t *testing.T) {
	s := newScene(t, 31, 3).formed()
	s.write(s.nodes[0])
	s.onMoment = func(at moment, _ *process) {
		if at == onAdded {
			s.onMoment = nil
			s.isolate(s.nodes[3])
		}
	}
	n := s.join()
	s.until("it was admitted", func() bool { return s.role(n) != 0 })
	at := s.checker.committed()
	s.pass(3 * second)
	s.net.repair()
	s.until("it has caught up", func() bool { return n.m() != nil && n.proc.view.Status.Applied >= at })
	if now := s.checker.committed(); now != at {
		s.stop("entries %d to %d were needed for it", at+1, now)
	}
	s.end()
}

// TestLogCompactedNeedsSnapshot: a member whose missing entries were compacted catches up from
// a snapshot.
func TestLogCompactedNeedsSnapshot(t *testing.T) {
	s := newScene(t, 32, 3)
	s.plan.snapshotBytes = 1500
	s.formed()
	n := s.nodes[1]
	n.kill()
	s.overtake(n)
	n.start()
	s.until("it has caught up", func() bool { return n.m() != nil && n.proc.view.Status.Applied == s.checker.committed() })
	if s.counters[snapshotInstalled] == 0 {
		s.stop("no image was installed")
	}
	s.end()
}

// overtake writes through other members until the entries that n lacks are compacted.
func (s *scene) overtake(n *node) {
	s.t.Helper()
	at := s.checker.committed()
	for range 200 {
		s.until("somebody leads", func() bool { return s.led() == "" })
		s.write(s.leader().node)
		if l := s.leader(); l.node != n && l.view.Status.First > at+1 {
			return
		}
	}
	s.stop("the logs still hold entry %d", at+1)
}

// TestSnapshotStreamCutOrReportLost: a snapshot arrives even if its transfer is interrupted or
// the result is not reported.
func TestSnapshotStreamCutOrReportLost(t *testing.T) {
	for seed := range uint64(6) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, 40+seed, 3)
			s.plan.snapshotBytes = 1500
			s.formed()
			n := s.nodes[2]
			n.kill()
			s.overtake(n)
			s.net.streams = 1
			n.start()
			s.until("one was cut", func() bool { return s.counters[streamCut]+s.counters[streamUnreported] > 0 })
			s.net.streams = 0
			s.end()
			if s.counters[snapshotInstalled] == 0 {
				s.stop("no image was installed")
			}
		})
	}
}

// TestTwoCoordinatorsRace: all founders coordinate at once, and responses are lost, delayed
// and repeated. They found one cluster.
func TestTwoCoordinatorsRace(t *testing.T) {
	for seed := range uint64(12) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, 50+seed, 3+int(seed%3))
			s.net.loss, s.net.twice, s.net.reorder, s.net.delay = 0.3, 0.3, 0.3, 300*millisecond
			s.startAll()
			s.pass(20 * second)
			s.end()
		})
	}
}

// TestLateNodeMeetsFormedCluster: a founder that comes late, or with an empty disk, meets a
// cluster and joins it.
func TestLateNodeMeetsFormedCluster(t *testing.T) {
	s := newScene(t, 33, 3).formed()
	late := s.add(formation.Static, s.hosts()[:3])
	late.start()
	s.until("it is a member", func() bool { return s.role(late) != 0 && late.m() != nil })
	n := s.nodes[0]
	n.wipe()
	n.start()
	s.until("it is a member again", func() bool { return s.role(n) == cluster.Voter && n.m() != nil })
	s.end()
}

// TestRolledBackOrClonedDisk: nodes on an old state or a copy of a disk are refused and
// stop. The original member continues.
func TestRolledBackOrClonedDisk(t *testing.T) {
	s := newScene(t, 34, 3).formed()
	n := s.nodes[1]
	s.backup(Fault{A: 1})
	for range 2 {
		n.kill()
		n.start()
		s.write(n)
		s.until("all have met it", func() bool { return s.settled() == "" })
	}
	s.clone(Fault{A: 1})
	if s.counters[diskCloned] == 0 {
		s.stop("nothing was copied")
	}
	twin := s.nodes[3]
	s.until("the copy has ended", func() bool { return twin.refused && !twin.up() })
	s.write(n)
	twin.start()
	s.until("all is well", func() bool { return s.settled() == "" })
	s.restore(Fault{A: 1})
	if s.counters[diskRestored] == 0 {
		s.stop("nothing was put back")
	}
	s.until("it has ended", func() bool { return n.refused && !n.up() })
	s.end()
	if s.counters[rolledBackAgain] == 0 {
		s.stop("nobody was refused at its next start")
	}
}

// TestRemovedNodeComesBack: a removed member that was away hears of it when it comes back, and
// disturbs nobody: the leader stays.
func TestRemovedNodeComesBack(t *testing.T) {
	s := newScene(t, 35, 5).formed()
	n := s.other(s.leader().node)
	n.kill()
	s.remove(n.inc.NodeID(), n.host)
	s.until("all is well", func() bool { return s.led() == "" && s.ops.waiting() == 0 })
	term := s.checker.term
	n.start()
	s.until("it knows", func() bool { return n.gone })
	s.pass(5 * second)
	if s.checker.term != term {
		s.stop("there was an election, term %d after %d", s.checker.term, term)
	}
	s.end()
}

// TestReplaceDeadFlapping: voters repeatedly fail and return at about the time when they are
// replaced. There are always three voters, and no return causes an election.
func TestReplaceDeadFlapping(t *testing.T) {
	for seed := range uint64(4) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, 60+seed, 3).formed()
			s.policy(map[string]string{"dead-after": "2s", "target-voters": "3"})
			s.join()
			s.join()
			s.until("two stand by", func() bool { return s.settled() == "" })
			for round := range 12 {
				n := s.nodes[round%5]
				n.kill()
				for end := s.now + instant(1500+round*150)*millisecond; s.now < end; {
					s.pass(50 * millisecond)
					if v := len(s.checker.latest.Voters()); v != 3 {
						s.stop("%d voters", v)
					}
				}
				n.start()
				s.pass(second)
			}
			if s.counters[deadReplaced] == 0 {
				s.stop("nobody was replaced")
			}
			s.end()
		})
	}
}

// The voters are spread over the zones, so a quorum remains when one zone goes down. The zone's return must not
// disturb the cluster.
func TestZoneGoesDown(t *testing.T) {
	for zone := range 3 {
		t.Run("", func(t *testing.T) {
			s := newScene(t, 70+uint64(zone), 3)
			s.plan.zones = 3
			for i, n := range s.nodes {
				n.zone = s.zoneOf(i / 2) // two founders in the first zone, none in the last
			}
			s.formed()
			for range 3 {
				s.join()
			}
			s.until("the votes are spread", func() bool { return s.settled() == "" })
			s.zoneDown(Fault{A: zone + 3})
			s.until("the others decide", func() bool { return s.led() == "" })
			s.write(s.leader().node)
			s.end()
		})
	}
}
