package node

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// silence describes a member for which this node has emitted [event.MemberSilent].
type silence struct {
	term  uint64 // the term in which the event was last emitted
	since time.Time
}

// reportSilence emits [event.MemberSilent] and [event.MemberBack]. It runs on the event loop, after each tick.
func (n *Node) reportSilence() {
	st := &n.live.View().Status
	leads := st.Leader == st.Self.ID
	if !leads && len(n.silent) == 0 {
		return
	}
	for id := range n.silent {
		if _, ok := st.Member(id); !ok {
			delete(n.silent, id)
		}
	}
	for _, m := range st.Members {
		last, reported := n.silent[m.ID]
		switch inactive := time.Duration(m.Inactive) * time.Millisecond; {
		case leads && inactive > n.live.ElectionTimeout && last.term != st.Term:
			if !reported {
				last.since = time.Now().Add(-inactive)
			}
			n.silent[m.ID] = silence{st.Term, last.since}
			n.emit(event.MemberSilent{ID: m.ID, Name: m.Name, Term: st.Term, For: time.Since(last.since).Milliseconds()})
		case reported && (m.Active || !leads && st.Leader != 0 && n.hears(m.ID)):
			delete(n.silent, m.ID)
			n.emit(event.MemberBack{ID: m.ID, Name: m.Name, For: time.Since(last.since).Milliseconds()})
		}
	}
}

// hears reports whether this node is connected to a member, and has heard from it since the member fell silent.
func (n *Node) hears(id cluster.NodeID) bool {
	for _, p := range n.tr.Peers() {
		if p.ID == id {
			return p.Connected && p.Heard.After(n.silent[id].since.Add(n.live.ElectionTimeout))
		}
	}
	return false
}
