package sim

import (
	"slices"
	"strconv"

	"go.etcd.io/raft/v3/raftpb"
)

// This file checks the min-copies setting, the minimum number of disks that must store each write. The copies must
// exist by the time any member applies the write, because other clients can read it from then on, even if the writer
// has no response yet.

var (
	copiesEnforced = expect("a write was committed under min-copies")
	siteStopped    = expect("all members were stopped, and one with data started with the witness")
)

// minCopies tracks the log entries that change min-copies, the minimum number of disks that must store each write.
type minCopies struct {
	committed int             // the setting's value at the end of the committed log; 0 if it is not set
	requests  map[string]bool // request IDs of the committed changes of the setting
	appended  map[entryID]int // the value in each entry that changes the setting, committed or not
}

// minCopiesIn returns the new min-copies value in the entry e, and the ID of the request that set it. The value is 0 if
// e doesn't change the setting.
func minCopiesIn(e *raftpb.Entry) (copies int, request string) {
	c, _ := changeIn(e)
	value, ok := c.Policy["min-copies"]
	if !ok {
		return 0, ""
	}
	copies, _ = strconv.Atoi(value) // an empty value restores the default
	return max(copies, 1), c.Request
}

func (m *minCopies) appending(e *raftpb.Entry) {
	if copies, _ := minCopiesIn(e); copies > 0 {
		m.appended[entryID{e.GetIndex(), e.GetTerm()}] = copies
	}
}

// checkMinCopies checks that the commands in e are on as many disks as the setting min-copies requires. p is the first
// member to apply e.
func (t *checker) checkMinCopies(p *process, e *raftpb.Entry) {
	w, m := p.node.w, &t.minCopies
	if copies, request := minCopiesIn(e); copies > 0 && !m.requests[request] {
		m.committed, m.requests[request] = copies, true
	}
	if m.committed < 2 || !hasCommands(e) {
		return
	}
	need := m.committed
	for id, copies := range m.appended { // order-free: a minimum
		if id.index > e.GetIndex() && id.term >= e.GetTerm() {
			need = min(need, copies) // the operator has accepted fewer copies since
		}
	}
	if disks := t.copies[entryID{e.GetIndex(), e.GetTerm()}].disks; len(disks) < need {
		w.fail("%s applies entry %d, which is on %d disks, although min-copies is %d", p, e.GetIndex(), len(disks), need)
	}
	w.saw(copiesEnforced)
}

// stopSite stops all members gracefully, at once or in turn. It then restarts just two: a data member and the witness.
func (w *World) stopSite(f Fault) {
	gap, at := []instant{0, 20 * millisecond, 600 * millisecond}[f.N%3], instant(0)
	for i := range w.nodes {
		at = instant(i) * gap
		w.after(at, "the site stops", func() {
			if !w.healing {
				w.stop(Fault{A: f.A + i})
			}
		})
	}
	w.after(at+2*election, "the site starts", func() {
		if !slices.ContainsFunc(w.nodes, (*node).up) {
			w.saw(siteStopped)
		}
		w.node(f.B % 2).start()
		w.node(2).start()
	})
}
