package replica

import (
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

func (n *node) setMinCopies(request, copies string) uint64 {
	return n.change(wire.Change{Request: request, Policy: map[string]string{"min-copies": copies}})
}

// Leases are renewed during the replay, for which the leader must commit an entry of its term.
func TestLeaderCommitsWhileItReplaysItsLog(t *testing.T) {
	for _, inherits := range []bool{false, true} {
		w := newWorld(t, 1, 3, 3)
		l := w.elect(1)
		l.proposeBytes([]byte("first"))
		w.settle()
		l.proposeBytes([]byte("second")) // syncs the commit index of the first
		w.settle()
		if !inherits {
			l.log.synced = l.log.hs
		}
		w.nodes[2].crash()
		w.nodes[3].crash()
		l.crash()
		l.busy = true
		for _, id := range w.ids {
			w.nodes[id].start()
		}
		_ = l.rep.raft.Campaign()
		l.drain()
		if w.ticks(3); w.leader() != l || !l.rep.leads() {
			t.Errorf("with an inherited command: %v; the leader has committed nothing\n%s", inherits, w)
		}
	}
}

// The entry that raises min-copies can't be committed before the command behind it, so the leader never applies it.
func TestInheritedRaiseOfMinCopiesCanBeUndone(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	l := w.elect(1)
	l.change(wire.Change{Request: "roles", Require: &wire.Requirement{Feature: wire.FeatureNodeRoles, RecordedBy: w.ids}})
	w.ticks(3)
	w.nodes[3].crash()
	w.isolate(1)
	l.rep.Propose([]byte("command"))
	l.rep.Change(1000, wire.Change{Request: "raise", Policy: map[string]string{"min-copies": "3"}})
	l.rep.changes.proposeNext()
	l.rep.proposals.proposeWaiting(MaxAppendBytes) // as a leader of release 0.5.0 does
	l.drain()
	w.settle()
	l.crash()
	w.heal()
	l.start()
	w.until("the member leads again", func() bool { return w.leader() == l })
	if w.ticks(20); !l.rep.copies.blocked() {
		t.Errorf("the leader doesn't notice that its log is blocked; it says: %v\n%s", l.rep.Why(), w)
	}
	l.setMinCopies("lower", "2")
	w.until("the log is committed", l.rep.LeadsUpToDate)
}

// The leader must append no command while a raise of min-copies is not yet applied. With too few members, that command
// could not be committed. After a crash, the leader would then not know the policy, and would admit no new member.
func TestNoCommandFollowsARaiseOfMinCopiesThatIsNotApplied(t *testing.T) {
	w := newWorld(t, 1, 1, 3)
	l := w.elect(1)
	l.change(wire.Change{Request: "roles", Require: &wire.Requirement{Feature: wire.FeatureNodeRoles, RecordedBy: w.ids}})
	w.ticks(3)
	l.rep.Change(1000, wire.Change{Request: "raise", Policy: map[string]string{"min-copies": "2"}})
	l.proposeBytes([]byte("command"))
	if w.ticks(20); !l.rep.degraded.refusesWrites() || l.rep.copies.blocked() {
		t.Errorf("want refused writes, but no blocked log; the leader says: %v\n%s", l.rep.Why(), w)
	}
}
