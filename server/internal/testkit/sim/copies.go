package sim

import (
	"slices"
	"strconv"

	"go.etcd.io/raft/v3/raftpb"
)

// A value can be read and watched as soon as one member applies it. So it counts as acknowledged from then on, whatever
// its writer was told: no other entry may take its place, and it must be on min-copies disks.

var (
	copiesEnforced = expect("a write was committed under min-copies")
	siteStopped    = expect("all members were stopped, and one with data started with the witness")
)

// minCopies follows the setting min-copies through the logs.
type minCopies struct {
	committed int             // at the end of the committed log; 0 if it is not set
	requests  map[string]bool // of the committed changes of the setting
	appended  map[entryID]int // the entries that set it, whether committed or not
}

// minCopiesIn returns the value that an entry gives min-copies, and the ID of the request. The value is 0 if it gives
// none.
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

// checkMinCopies checks an entry that p is the first to apply.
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

// stopSite stops all members in an orderly way, together or one after the other. It then starts only one member with
// data, and the witness.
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
