package sim

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/server/internal/service/lessor"
)

// eachCluster runs a test on clusters of three and of five voters, with up to the given number of random seeds. The
// test begins at a random time between two heartbeats.
func eachCluster(t *testing.T, seeds int, test func(s *scene, leader *node)) {
	for _, voters := range []int{3, 5} {
		for seed := range uint64(depth.Share(seeds)) {
			t.Run(fmt.Sprintf("%d voters, seed %d", voters, seed), func(t *testing.T) {
				s := newScene(t, seed, voters).formed()
				s.pass(3*second + s.jitter(heartbeatTime)) // all links are connected by then
				test(s, s.leader().node)
				s.end()
			})
		}
	}
}

// pauseAfter returns how long the requests at the followers take when the fault strikes the
// leader: writes and reads that are in flight, and others that arrive during the election.
func (s *scene) pauseAfter(leader *node, fault func()) instant {
	s.t.Helper()
	var requests []*attempt
	send := func() {
		for _, n := range s.others(leader) {
			for _, kind := range []history.Kind{history.Put, history.Get} {
				a := s.clients.attempt(0, n.proc)
				a.op.Kind, a.op.Key = kind, n.host // many concurrent operations on one key are slow to check
				a.begin()
				requests = append(requests, a)
			}
		}
	}
	send()
	s.pass(s.jitter(5 * millisecond)) // the followers' logs may differ now
	began := s.now
	fault()
	for range 3 {
		s.pass(50 * millisecond)
		send()
	}
	s.until("all requests have succeeded", func() bool {
		return !slices.ContainsFunc(requests, func(a *attempt) bool { return a.op.Fate != history.Happened || !a.over })
	})
	return s.now - began
}

func TestCrashedLeaderIsReplacedEarly(t *testing.T) {
	eachCluster(t, 20, func(s *scene, leader *node) {
		if took := s.pauseAfter(leader, leader.kill); took > election/4 {
			s.stop("requests paused for %d ms", took/millisecond)
		}
	})
}

// A supervisor may restart the leader before the followers have given it up.
func TestRestartedLeaderIsReplacedEarly(t *testing.T) {
	eachCluster(t, 10, func(s *scene, leader *node) {
		took := s.pauseAfter(leader, func() {
			leader.kill()
			s.after(s.jitter(200*millisecond), "restart", leader.start)
		})
		if took > election/4 {
			s.stop("requests paused for %d ms", took/millisecond)
		}
	})
}

// On a slow network, the followers' early campaigns overlap although they take turns.
func TestCrashedLeaderOnASlowNetwork(t *testing.T) {
	eachCluster(t, 20, func(s *scene, leader *node) {
		s.net.delay = 50 * millisecond
		term := s.checker.term
		began := s.now
		leader.kill()
		s.until("another member leads", func() bool { return s.checker.deposed(term) })
		if took := s.now - began; took > election*3/4 {
			s.stop("the election took %d ms", took/millisecond)
		}
	})
}

// An early campaign must not interrupt the votes that slow disks are writing.
func TestCrashedLeaderWithSlowDisks(t *testing.T) {
	eachCluster(t, 10, func(s *scene, leader *node) {
		for _, n := range s.nodes {
			n.disk.slow = 150 * millisecond
		}
		term := s.checker.term
		leader.kill()
		s.until("another member leads", func() bool { return s.checker.deposed(term) && s.led() == "" })
		s.pass(2 * election)
		if s.checker.term > term+2 {
			s.stop("the term rose from %d to %d", term, s.checker.term)
		}
	})
}

func TestSilentLeaderTakesTheFullTimeout(t *testing.T) {
	faults := map[string]func(*scene, *node){
		"power":   func(_ *scene, n *node) { n.crash(crashfs.Mode(0), 1) },
		"pause":   func(_ *scene, n *node) { n.pause(5 * second) },
		"isolate": func(s *scene, n *node) { s.isolate(n) },
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			eachCluster(t, 2, func(s *scene, leader *node) {
				// The pause may be two ticks shorter, because the fault falls between heartbeats and between ticks.
				if took := s.pauseAfter(leader, func() { fault(s, leader) }); took < election-2*heartbeatTime {
					s.stop("the leader was replaced after %d ms", took/millisecond)
				}
			})
		})
	}
}

func TestFalseEvidenceDeposesNoLeader(t *testing.T) {
	faults := map[string]func(*scene, *node){
		"its proxy restarts": func(s *scene, n *node) { s.restartProxy(n, 700*millisecond) },
		"a minority is refused": func(s *scene, n *node) {
			s.feignCrash(n, s.others(n)[:len(s.nodes)/2], 3*second)
		},
		"all are refused briefly": func(s *scene, n *node) { s.feignCrash(n, s.others(n), 100*millisecond) },
		"all proxies restart, and the leader's last": func(s *scene, n *node) {
			for _, o := range s.others(n) {
				s.restartProxy(o, 400*millisecond+s.jitter(100*millisecond))
			}
			s.restartProxy(n, 700*millisecond)
		},
		"all links are down, and those of the leader for longer": func(s *scene, n *node) {
			for _, o := range s.nodes {
				s.restartProxy(o, 400*millisecond)
			}
			s.feignCrash(n, s.others(n), 480*millisecond)
		},
		"one follower after the other is refused": func(s *scene, n *node) {
			for _, o := range s.others(n) {
				s.feignCrash(n, []*node{o}, 300*millisecond)
				s.pass(300 * millisecond)
			}
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			eachCluster(t, 5, func(s *scene, leader *node) {
				term := s.checker.term
				fault(s, leader)
				s.pass(4 * second)
				for _, p := range s.running() {
					if l, now := p.m.Leader(); l != leader.proc.self.NodeID || now != term {
						s.stop("%s follows %s in term %d, want %s in term %d", p, l, now, leader.host, term)
					}
				}
			})
		})
	}
}

// A leader that appears to have crashed is replaced while it still runs, and the new leader must honor its lease
// renewals. With the default timing, the old leader renews nothing once it is replaced. With the simulator's longer
// times it does, and the extra time that the new leader gives each lease covers that.
func TestLeaseOfALeaderThatSeemsCrashed(t *testing.T) {
	const id, ttl = 7, 2
	for seed := range uint64(depth.Share(8)) {
		t.Run("", func(t *testing.T) {
			s := newScene(t, seed, 3)
			s.plan.keyspace, s.plan.defaultGrace = true, seed%4 != 0
			t.Cleanup(s.close)
			old := s.formed().leader()
			grant := s.clients.ask(0, old, &pb.LeaseGrantRequest{ID: id, TTL: ttl}, func(*attempt) {})
			s.until("the lease is granted", grant.happened)

			term, renewed, late := s.checker.term, 0, 0
			renewFor := func(d instant) {
				for end := s.now + d; s.now < end; s.pass(5 * millisecond) {
					asked := s.now
					old.leaseKeeper.renew(id, func(r lessor.Result) {
						if r.Outcome != lessor.Found {
							return
						}
						s.checker.keys.promised(id, asked, ttl)
						if renewed++; s.checker.deposed(term) {
							late++
						}
					})
				}
			}
			renewFor(second + s.jitter(second))
			s.feignCrash(old.node, s.others(old.node), 5*second)
			renewFor(election / 4)
			if renewed == 0 || !s.checker.deposed(term) {
				s.stop("%d renewals, and the term is %d", renewed, s.checker.term)
			}
			renewFor(2 * election)
			if s.plan.defaultGrace != (late == 0) {
				s.stop("the replaced leader acknowledged %d renewals", late)
			}
			s.end() // waits until the lease expires, which the checker compares with the renewals
		})
	}
}

// Raft refuses to campaign while the configuration changes in the log are not applied.
func TestSoleVoterLeadsAtOnce(t *testing.T) {
	s := newScene(t, 1, 1).formed()
	sole := s.nodes[0]
	learner := s.join()
	s.until("a learner has joined", func() bool { return len(s.checker.latest.Members) == 2 && s.settled() == "" })
	s.remove(learner.inc.NodeID(), learner.host) // after the snapshot that the learner got
	s.write(sole)
	sole.kill()
	sole.start()
	began := s.now
	s.write(sole)
	if took := s.now - began; took >= heartbeatTime {
		s.stop("the first write took %d ms", took/millisecond)
	}
	s.end()
}
