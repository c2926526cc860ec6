package sim

import (
	"fmt"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/history"
)

func (s *scene) setMinCopies(at *node, copies int) {
	s.t.Helper()
	s.ops.set(at.proc, map[string]string{"min-copies": fmt.Sprint(copies)})
	s.until("min-copies is set", func() bool {
		return s.ops.waiting() == 0 && at.proc.view.Status.Policy.MinCopies == copies
	})
}

// block isolates the node lost, and leaves a write in the leader's log that can't reach min-copies disks.
func (s *scene) block(leader, lost *node) (write *attempt) {
	s.t.Helper()
	s.write(leader)
	s.pass(2 * heartbeatTime)
	committed := s.checker.committed()
	s.isolate(lost)
	write = s.begin(leader, history.Put)
	s.pass(3 * election)
	if _, says := reason(leader, reasoncode.WritesRefused); !says || s.checker.committed() != committed {
		s.stop("the leader says that it refuses writes: %v; %d is committed, after %d", says, s.checker.committed(), committed)
	}
	return write
}

func (s *scene) restartAndLead(n *node) {
	s.t.Helper()
	n.kill()
	n.start()
	s.until("writes are refused again", func() bool { l := s.leader(); return l != nil && l.m.Degraded() != nil })
	s.pass(election)
}

// The checker fails if any member applies the blocked write while it has too few copies.
func TestBlockedWriteNeedsItsCopies(t *testing.T) {
	waysOut := map[string]func(s *scene, leader, lost *node){
		"the member returns": func(s *scene, _, _ *node) { s.net.repair() },
		"min-copies is lowered": func(s *scene, leader, _ *node) {
			s.setMinCopies(leader, leader.proc.view.Status.Policy.MinCopies-1)
		},
		"the member is wiped": func(s *scene, _, lost *node) {
			lost.wipe()
			s.net.repair()
			lost.start()
		},
		"the leader restarts while the member is replaced": func(s *scene, _, lost *node) {
			lost.wipe()
			s.net.repair()
			s.net.noAppends[lost.host] = true
			lost.start()
			s.until("it has joined", func() bool { return lost.proc.m.InCluster() })
			s.restartAndLead(s.leader().node)
			s.net.repair()
		},
	}
	for name, wayOut := range waysOut {
		for _, copies := range []int{2, 3} {
			for seed := range uint64(max(2, depth.Share(6))) {
				t.Run(fmt.Sprintf("%s, min-copies=%d, seed %d", name, copies, seed), func(t *testing.T) {
					var s *scene
					if copies == 2 {
						s = newWitnessScene(t, seed, 3)
					} else {
						s = newScene(t, seed, 3).formed()
					}
					leader := s.leader().node
					lost := s.others(leader)[0]
					s.setMinCopies(leader, copies)
					if write := s.block(leader, lost); !write.over || write.op.Fate != history.Unknown {
						s.stop("the write has ended with %v", write.op.Fate)
					}
					s.timed(leader, history.Get)
					blocked := leader.proc.view.Status.Last
					if seed%2 == 1 {
						s.restartAndLead(leader)
					}
					wayOut(s, leader, lost)
					s.until("writes are accepted again", func() bool {
						d := leader.proc.m.Degraded()
						return s.checker.committed() >= blocked && (d == nil || !d.Refused)
					})
					s.write(leader)
					s.end()
				})
			}
		}
	}
}

// Every write that a client has read must survive if a new cluster is forced from the member that was cut off.
func TestReformingLosesNothingThatWasRead(t *testing.T) {
	eachPair(t, 3, func(s pair) {
		s.setMinCopies(s.first, 2)
		s.block(s.first, s.second)
		s.timed(s.first, history.Get)
		if visible, stored := s.checker.committed(), s.second.proc.log.LastIndex(); visible > stored {
			s.stop("entry %d is visible, but the other disk ends at %d", visible, stored)
		}
	})
}

// The witness knows what was committed, although the restarted leader may have forgotten it.
func TestRestartedLeaderServesReadsWhileWritesAreRefused(t *testing.T) {
	eachPair(t, 3, func(s pair) {
		s.setMinCopies(s.first, 2)
		s.write(s.first)
		s.second.kill()
		s.pass(election)
		s.restartAndLead(s.first)
		s.timed(s.first, history.Get)
	})
}

func TestEitherMemberLeadsAfterAnOrderlyShutdown(t *testing.T) {
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		for _, gap := range []instant{0, 5 * millisecond, 3 * second} {
			t.Run(fmt.Sprint(order, " ", gap/millisecond, " ms apart"), func(t *testing.T) {
				eachPair(t, 2, func(s pair) {
					s.write(s.first)
					s.pass(heartbeatTime)
					for _, i := range order {
						s.World.stop(Fault{A: slices.Index(s.nodes, []*node{s.first, s.second, s.witness}[i])})
						s.pass(gap)
					}
					s.until("all have stopped", func() bool { return !slices.ContainsFunc(s.nodes, (*node).up) })
					for _, n := range []*node{s.first, s.second, s.first} {
						n.start()
						s.witness.start()
						s.until(n.host+" leads", func() bool { return n.proc.leads() && s.led() == "" })
						s.timed(n, history.Get)
						n.kill()
						s.witness.kill()
					}
				})
			})
		}
	}
}

// An election comes between the write and the end of the witness's log, so the witness has entries to offer.
func TestWitnessOffersNothingInPlaceOfAWrite(t *testing.T) {
	eachPair(t, 3, func(s pair) {
		s.second.kill()
		s.write(s.first)
		s.restartAndLead(s.first)
		s.first.kill()
		s.second.start()
		term := s.checker.term
		if s.pass(10 * election); s.checker.term != term {
			s.stop("a leader was elected without the only current copy")
		}
	})
}

func TestOneDiskAfterARemovalIsDegraded(t *testing.T) {
	eachPair(t, 2, func(s pair) {
		degraded := func() bool { _, ok := reason(s.first, "degraded"); return ok }
		s.second.kill()
		s.pass(2 * election)
		s.remove(s.second.inc.NodeID(), s.second.host)
		s.second.gone = true
		if s.pass(5 * election); !degraded() || s.role(s.witness) == cluster.Voter {
			s.stop("the leader says: %v", s.first.proc.view.Why)
		}
		s.ops.set(s.first.proc, map[string]string{"target-voters": "1"})
		s.until("one disk is enough", func() bool { return !degraded() })
	})
}

func TestSingleFounderIsNotDegraded(t *testing.T) {
	s := newScene(t, 1, 1).formed()
	if s.pass(5 * election); s.leader().m.Degraded() != nil {
		s.stop("it says: %v", s.leader().view.Why)
	}
}
