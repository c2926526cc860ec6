package sim

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// blow is a power failure that strikes one node after a given number of disk operations. The other nodes lose power
// at the same moment, or one by one in the following seconds, or not at all.
type blow struct {
	n      int
	others int                    // none, atOnce or inTurn
	fell   bool                   // there were as many operations
	last   map[*node]cluster.Role // nil, or gets the role of each other node that loses power between two writes
}

const (
	none = iota
	atOnce
	inTurn
)

// deal arms the power failure b on the disk of n.
func (s *scene) deal(b *blow, n *node) {
	n.disk.cut, n.disk.mode, n.disk.seed = b.n, crashfs.Mode(b.n%crashfs.Modes), uint64(b.n)
	n.disk.also = func() {
		b.fell = true
		d := instant(0)
		for i, o := range s.nodes {
			if o == n || b.others == none {
				continue
			}
			if b.others == inTurn {
				d += instant(b.n%7+1) * 40 * millisecond
			}
			s.after(d, "power", func() {
				// A member may apply a change while it still syncs the change's commit. It has then told no other member,
				// and may forget the change.
				if b.last != nil && o.up() && !o.proc.writing {
					b.last[o] = o.proc.view.Status.Self.Role
				}
				o.crash(crashfs.Mode((b.n+i)%crashfs.Modes), uint64(b.n+i))
			})
		}
	}
}

// atEachOperation runs a scenario once for each operation of a disk that the scenario chooses, and cuts the power at
// that operation, either of that node or of all nodes. The cluster must recover each time.
func atEachOperation(t *testing.T, enough int, story func(s *scene, b *blow)) {
	for others := range inTurn + 1 {
		step := 1
		switch {
		case depth.Reduced():
			step = 7
		case others != atOnce:
			step = 2
		}
		n := 1 + others%step
		for ; ; n += step {
			b := &blow{n: n, others: others}
			t.Run("", func(t *testing.T) {
				s := newScene(t, uint64(n%5), 3)
				story(s, b)
				s.end()
			})
			if !b.fell || t.Failed() {
				break
			}
		}
		if n < enough && !t.Failed() {
			t.Errorf("the disk had only %d operations: where is the story?", n)
		}
	}
}

// busy sets up three voters, two learners and active clients, and returns the leader. The membership stays the same
// until the test changes the policy.
func (s *scene) busy() (l *node) {
	s.formed()
	s.policy(map[string]string{"paused": "by the story"})
	s.join()
	s.join()
	s.until("two stand by", func() bool { return len(s.checker.latest.Members) == 5 && s.led() == "" })
	s.until("they have caught up", func() bool {
		return s.nodes[4].m() != nil && s.nodes[4].proc.view.Status.Applied == s.checker.committed()
	})
	s.pass(second)
	s.clients.start()
	return s.leader().node
}

// m returns the node's process if the node is a member and has applied an entry, and nil otherwise.
func (n *node) m() *process {
	if n.up() && n.proc.m.InCluster() && n.proc.view.Status.Applied > 0 {
		return n.proc
	}
	return nil
}

// policy edits the cluster's policy, and waits for the result.
func (s *scene) policy(edits map[string]string) {
	s.t.Helper()
	s.until("somebody can be asked", func() bool { l := s.leader(); return l != nil && l.node.member() != nil })
	s.ops.set(s.leader(), edits)
	s.until("it is decided", func() bool { return s.ops.waiting() == 0 })
}

// other returns a founding node other than the leader l.
func (s *scene) other(l *node) *node { return s.nodes[(slices.Index(s.nodes, l)+1)%3] }

// TestPowerLossDuringConfChange: a member is added, two are promoted, two demoted and one
// removed. Meanwhile the leader, a follower or a new member loses power. The configuration and
// all acknowledged writes survive; see World.heal.
func TestPowerLossDuringConfChange(t *testing.T) {
	changes := map[string]func(*scene, *node){
		"add":     func(s *scene, _ *node) { s.join() },
		"promote": func(s *scene, l *node) { s.ops.set(l.proc, map[string]string{"paused": ""}) },
		"remove": func(s *scene, l *node) {
			o := s.other(s.other(l))
			s.ops.removeBelowFloor(l.proc, o.inc.NodeID(), o.host)
		},
		"demote": func(s *scene, l *node) { s.ops.set(l.proc, map[string]string{"target-voters": "1", "paused": ""}) },
	}
	victims := map[string]func(*scene, *node) *node{
		"leader":   func(_ *scene, l *node) *node { return l },
		"follower": func(s *scene, l *node) *node { return s.other(l) },
		"newcomer": func(s *scene, _ *node) *node { return s.nodes[4] },
	}
	for what, change := range changes {
		for who, victim := range victims {
			t.Run(what+"/"+who, func(t *testing.T) {
				if what != "promote" || who != "leader" {
					depth.Slow(t)
				}
				atEachOperation(t, 6, func(s *scene, b *blow) {
					l := s.busy()
					s.deal(b, victim(s, l))
					change(s, l)
					s.pass(600 * millisecond)
				})
			})
		}
	}
}

// TestRestartForgetsItIsVoter: two learners are promoted, and all nodes lose power at each
// disk operation of one of them. Each node restarts cut off from the others, and a voter still
// knows that it is one.
func TestRestartForgetsItIsVoter(t *testing.T) {
	votes := 0 // newcomers that voted when the power went
	for _, victim := range []int{0, 4} {
		atEachOperation(t, 5, func(s *scene, b *blow) {
			l := s.busy()
			b.last = map[*node]cluster.Role{}
			s.deal(b, s.nodes[victim])
			s.ops.set(l.proc, map[string]string{"paused": ""})
			s.pass(900 * millisecond)
			for _, n := range s.nodes {
				s.isolate(n)
			}
			s.pass(2 * second) // the others in their turn
			s.startAll()
			s.pass(300 * millisecond) // each applies what it knows to be committed
			for i, n := range s.nodes {
				if b.last[n] != cluster.Voter {
					continue
				}
				if i > 2 {
					votes++
				}
				if now := n.proc.view.Status.Self; now.Role != cluster.Voter {
					s.stop("%s has forgotten that it is a voter: %+v", n.host, now)
				}
			}
		})
	}
	if votes == 0 {
		t.Error("no newcomer ever voted when the power went")
	}
}

// TestConfChangeAppliedTwiceAfterRestart: all nodes lose power at each disk operation of a
// removal. The removal takes effect once: one tombstone, four members.
func TestConfChangeAppliedTwiceAfterRestart(t *testing.T) {
	atEachOperation(t, 6, func(s *scene, b *blow) {
		l := s.busy()
		gone := s.nodes[4]
		s.deal(b, l)
		s.ops.removeBelowFloor(l.proc, gone.inc.NodeID(), gone.host)
		s.pass(500 * millisecond)
		s.heal()
		switch m := s.checker.latest; {
		case len(m.Removed) > 1 || len(m.Removed)+len(m.Members) != 5:
			s.stop("%d members and %d tombstones", len(m.Members), len(m.Removed))
		case len(m.Removed) == 1 && m.Removed[0].ID != gone.inc.NodeID():
			s.stop("another one was removed: %+v", m.Removed)
		}
	})
}

// TestCommitBehindSnapshotAtRestart: a follower loses power at each disk operation while it
// receives a snapshot. It restarts and catches up.
func TestCommitBehindSnapshotAtRestart(t *testing.T) {
	images := 0
	atEachOperation(t, 10, func(s *scene, b *blow) {
		s.plan.snapshotBytes = 1500
		s.formed()
		n := s.other(s.leader().node)
		n.kill()
		for range 60 {
			s.write(s.leader().node)
		}
		s.pass(redialTime) // the leader compacts its log meanwhile
		n.start()
		s.deal(b, n)
		s.until("it was struck, or is level", func() bool {
			return !n.up() || n.proc.view.Status.Applied == s.checker.committed()
		})
		images += s.counters[snapshotInstalled]
	})
	if images == 0 {
		t.Error("there never was an image")
	}
}

// TestFormationCrashAtEveryStep: each founder loses power at each of its disk operations
// before there is a cluster.
func TestFormationCrashAtEveryStep(t *testing.T) {
	for who := range 3 {
		t.Run("", func(t *testing.T) {
			atEachOperation(t, 15, func(s *scene, b *blow) {
				s.nodes[who].start()
				s.deal(b, s.nodes[who])
				s.startAll()
				s.pass(3 * second)
			})
		})
	}
}
