package node

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// silences holds what this node has reported about the silence of members. Only the event loop uses it.
type silences struct {
	reports map[cluster.NodeID]report
	term    uint64    // the last term in which this node has led
	began   time.Time // when this node became the leader of term
}

// report describes the last [event.MemberSilent] or [event.MemberBack] that this node has emitted for a member.
type report struct {
	term        uint64
	silentSince time.Time // zero after MemberBack
}

// silence returns how long the member has been silent, in milliseconds, or 0 if it responds.
func (r report) silence() int64 {
	if r.silentSince.IsZero() {
		return 0
	}
	return time.Since(r.silentSince).Milliseconds()
}

// reportSilence emits [event.MemberSilent] and [event.MemberBack]. It runs on the event loop, after each tick.
//
// A leader can't know what earlier leaders have reported, so it reports every member in each term. It first waits an
// election timeout. By then it can tell who is silent, and the work of Node.Lead has normally started.
func (n *Node) reportSilence() {
	s, st := &n.silences, &n.live.View().Status
	if st.Leader == 0 || st.Leader != st.Self.ID {
		return // a former leader's view of a member could contradict the current leader's
	}
	if s.term != st.Term {
		s.term, s.began = st.Term, time.Now()
	}
	if time.Since(s.began) < n.live.ElectionTimeout {
		return
	}
	for _, m := range st.Members {
		last := s.reports[m.ID]
		if last.term != st.Term {
			last = report{} // that silence may have ended under another leader
		}
		wasSilent, inactive := !last.silentSince.IsZero(), time.Duration(m.Inactive)*time.Millisecond
		switch {
		case inactive > n.live.ElectionTimeout && !wasSilent:
			s.reports[m.ID] = report{st.Term, time.Now().Add(-inactive)}
			n.emit(event.MemberSilent{ID: m.ID, Name: m.Name, Term: st.Term, For: inactive.Milliseconds()})
		case m.Active && (wasSilent || last.term != st.Term):
			s.reports[m.ID] = report{term: st.Term}
			n.emit(event.MemberBack{ID: m.ID, Name: m.Name, Term: st.Term, For: last.silence()})
		}
	}
}

// forgetRemoved drops the reports about the members that e has removed. If a snapshot has replaced the log entry that
// removed such a member, forgetRemoved emits the missing [event.MemberRemoved]. It runs on the event loop.
func (n *Node) forgetRemoved(e event.Event) {
	switch e := e.(type) {
	case event.MemberRemoved:
		delete(n.silences.reports, e.ID)
	case event.SnapshotInstalled:
		for _, removed := range n.m.Membership().Removed {
			if _, ok := n.silences.reports[removed.ID]; ok && removed.Index <= e.Index {
				delete(n.silences.reports, removed.ID)
				n.emit(event.MemberRemoved{ID: removed.ID, Name: removed.Name, Index: removed.Index})
			}
		}
	}
}
