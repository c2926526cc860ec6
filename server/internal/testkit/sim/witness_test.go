package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/history"
)

// pair is a running cluster of two members with data and a witness.
type pair struct {
	*scene
	first, second, witness *node // first is the leader at the start
}

// newWitnessScene returns a running cluster whose third founder is a witness, with the founders in three zones.
func newWitnessScene(t *testing.T, seed uint64, founders int) *scene {
	s := newScene(t, seed, founders)
	s.plan.roles[2], s.plan.zones = cluster.Witness, 3
	for i, n := range s.nodes {
		n.role, n.zone = s.plan.roles[i], s.zoneOf(i)
	}
	s.formed().pass(3*second + s.jitter(heartbeatTime))
	return s
}

// eachPair runs a test on clusters of two members with data and a witness, with up to the given number of random
// seeds.
func eachPair(t *testing.T, seeds int, test func(s pair)) {
	for seed := range uint64(depth.Share(seeds)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := newWitnessScene(t, seed, 3)
			p := pair{s, s.nodes[0], s.nodes[1], s.nodes[2]}
			if p.second.proc.leads() {
				p.first, p.second = p.second, p.first
			}
			test(p)
			s.end()
		})
	}
}

// timed returns how long a request at a node takes.
func (s *scene) timed(n *node, kind history.Kind) instant {
	s.t.Helper()
	began, a := s.now, s.begin(n, kind)
	s.until("a request at "+n.host+" has ended", func() bool { return a.over })
	if a.op.Fate != history.Happened {
		s.stop("the request has failed: %v", a.op.Fate)
	}
	return s.now - began
}

// reason returns the diagnosis with the given code that `muster why` would show on n.
func reason(n *node, code string) (r event.Reason, ok bool) {
	i := slices.IndexFunc(n.proc.view.Why, func(r event.Reason) bool { return r.Code == code })
	if i < 0 {
		return r, false
	}
	return n.proc.view.Why[i], true
}

func TestWritesResumeWithoutAnyOneOfThree(t *testing.T) {
	faults := []struct {
		name   string
		strike func(*node)
		limit  instant
	}{
		{"crash", (*node).kill, 500 * millisecond},
		{"power cut", func(n *node) { n.w.isolate(n); n.crash(crashfs.Mode(0), 1) }, 3 * second},
	}
	for _, f := range faults {
		for i, victim := range []string{"leader", "follower", "witness"} {
			t.Run(f.name+" of the "+victim, func(t *testing.T) {
				eachPair(t, 20, func(s pair) {
					lost, survivor := []*node{s.first, s.second, s.witness}[i], s.first
					if lost == s.first {
						survivor = s.second
					}
					s.write(s.first)
					s.begin(s.first, history.Put) // the logs may differ when the fault strikes
					s.pass(s.jitter(5 * millisecond))
					f.strike(lost)
					if took := s.timed(survivor, history.Put) + s.timed(survivor, history.Get); took > f.limit {
						s.stop("requests paused for %d ms", took/millisecond)
					}
					s.pass(2 * heartbeatTime)
					if _, says := reason(survivor, "degraded"); says != (lost != s.witness) {
						s.stop("the survivor says that writes have one copy: %v", says)
					}
				})
			})
		}
	}
}

// If the witness confirmed a write that the follower lacks, the follower could not be elected after the leader's crash.
func TestWitnessIsNeverAheadOfAWorkingFollower(t *testing.T) {
	eachPair(t, 10, func(s pair) {
		s.second.disk.slow = 300 * millisecond
		for range 20 {
			s.begin(s.first, history.Put)
			s.pass(s.jitter(heartbeatTime))
			s.witness.proc.m.Read() // it asks for the latest entries
			s.witness.proc.m.Drive()
			s.pass(20 * millisecond)
			if w, f := s.witness.proc.log.LastIndex(), s.second.proc.log.LastIndex(); max(w, s.checker.committed()) > f {
				s.stop("the follower has stored %d, the witness %d, and %d is committed", f, w, s.checker.committed())
			}
		}
		s.first.kill()
		s.write(s.second)
	})
}

func TestDistantWitnessDelaysNothing(t *testing.T) {
	eachPair(t, 5, func(s pair) {
		s.net.distant = map[string]instant{s.witness.host: 150 * millisecond}
		for range 30 {
			for _, n := range []*node{s.first, s.second} {
				if took := max(s.timed(n, history.Put), s.timed(n, history.Get)); took > 50*millisecond {
					s.stop("a request at %s took %d ms", n.host, took/millisecond)
				}
			}
			s.pass(s.jitter(second))
		}
		s.first.kill()
		if took := s.timed(s.second, history.Put); took > 2*second {
			s.stop("writes paused for %d ms", took/millisecond)
		}
	})
}

func TestWitnessGetsRareBatches(t *testing.T) {
	eachPair(t, 1, func(s pair) {
		appends := 0
		s.onMessage = func(_, to string, m *raftpb.Message) {
			if to == s.witness.host && m.GetType() == raftpb.MsgApp {
				appends++
			}
		}
		for end := s.now + 30*second; s.now < end; s.pass(heartbeatTime) {
			s.write(s.first)
		}
		if appends < 2 || appends > 4 {
			s.stop("the witness got %d appends in 30 s", appends)
		}
	})
}

func TestMemberThatMissedWritesNeverLeads(t *testing.T) {
	eachPair(t, 10, func(s pair) {
		s.write(s.first)
		s.pass(second)
		s.second.kill()
		missed := s.checker.committed() + 1
		s.write(s.first)
		s.write(s.first)
		s.first.kill()
		s.second.start()
		term := s.checker.term
		s.pass(10 * election)
		if s.checker.term != term {
			s.stop("a leader was elected without the only current copy")
		}
		r, _ := reason(s.second, reasoncode.WitnessAhead)
		if want := fmt.Sprintf("entries %d to %d", missed, missed+1); !strings.Contains(r.Text, want) || !strings.Contains(r.WayOut, "muster.Recover") {
			s.stop("the reason doesn't name the %s and the recovery: %+v", want, r)
		}
	})
}

// If the leader crashed before it stored an entry that the witness has, the witness would refuse every candidate.
func TestWitnessGetsOnlyWhatTheLeaderHasStored(t *testing.T) {
	eachPair(t, 5, func(s pair) {
		s.second.kill()
		s.write(s.first)
		s.first.disk.slow = 500 * millisecond
		s.begin(s.first, history.Put)
		s.pass(50 * millisecond)
		s.first.crash(crashfs.Mode(0), 1)
	})
}

func TestMinCopiesRefusesWritesAndServesReads(t *testing.T) {
	eachPair(t, 10, func(s pair) {
		s.ops.set(s.first.proc, map[string]string{"min-copies": "2"})
		s.until("the policy is set", func() bool { return s.ops.waiting() == 0 })
		lost, survivor := s.first, s.second
		if s.seed%2 == 0 {
			lost, survivor = survivor, lost
		}
		lost.kill()
		inFlight := s.begin(survivor, history.Put)
		s.pass(2 * election)
		later := s.begin(survivor, history.Put)
		s.pass(heartbeatTime)
		if !inFlight.over || inFlight.op.Fate == history.Happened || !later.over || later.op.Fate != history.DidNot {
			s.stop("the writes have ended with %v and %v", inFlight.op.Fate, later.op.Fate)
		}
		if _, ok := reason(survivor, reasoncode.WritesRefused); !ok {
			s.stop("the leader doesn't say that it refuses writes")
		}
		s.timed(survivor, history.Get)
		lost.start()
		s.until("writes are accepted again", func() bool { return s.settled() == "" && lost.proc.m.Degraded() == nil })
		s.write(lost)
	})
}

func TestTwoZonesAndAWitnessSurviveAnyZone(t *testing.T) {
	for zone := range 3 {
		for seed := range uint64(depth.Share(5)) {
			t.Run(fmt.Sprintf("zone %d, seed %d", zone, seed), func(t *testing.T) {
				s := newWitnessScene(t, seed, 5)
				survivor := s.nodes[0]
				if zone == 0 {
					survivor = s.nodes[1]
				}
				s.write(survivor)
				s.zoneCut(Fault{A: zone})
				if took := s.timed(survivor, history.Put); took > 3*second {
					s.stop("writes paused for %d ms", took/millisecond)
				}
				// Each write is on both disks of the remaining zone, so either of them could lead.
				for _, n := range s.nodes {
					if zone != 2 && n.zone == survivor.zone && n.proc.log.LastIndex() < s.checker.committed() {
						s.stop("%s lacks a committed entry", n.host)
					}
				}
				s.end()
			})
		}
	}
}

// Three of five voters can commit writes that the witness never gets. So `muster why` must not name the witness's last
// index as the last one that may be lost.
func TestLossHasNoUpperBoundWithoutAQuorumOfCopies(t *testing.T) {
	s := newWitnessScene(t, 1, 5)
	leader, witness := s.leader().node, s.nodes[2]
	behind := s.otherVoter(leader, witness)
	behind.kill()
	s.write(leader)
	s.pass(11 * election)
	for _, n := range s.others(witness) {
		n.kill()
	}
	behind.start()
	s.pass(10 * election)
	if r, _ := reason(behind, reasoncode.WitnessAhead); !strings.Contains(r.Text, "the log entries from") {
		s.stop("the reason is %q", r.Text)
	}
	s.end()
}

func TestWitnessWithAHungDiskHoldsFewEntries(t *testing.T) {
	depth.Slow(t)
	s := newWitnessScene(t, 1, 3)
	leader, witness := s.leader().node, s.nodes[2]
	witness.disk.stalled = true
	for range 60_000 {
		for a := s.begin(leader, history.Put); !a.over; {
			s.pass(millisecond)
		}
	}
	if n := witness.proc.view.Status.Last - witness.proc.log.LastIndex(); n > 45_000 {
		s.stop("the witness holds %d entries in memory", n)
	}
}

func TestEachOfThreeCanBeWiped(t *testing.T) {
	eachPair(t, 5, func(s pair) {
		for _, n := range []*node{s.witness, s.second, s.first} {
			s.write(s.leader().node)
			n.wipe()
			n.start()
			s.until(n.host+" votes again", func() bool { return s.role(n) == cluster.Voter && s.settled() == "" })
		}
	})
}
