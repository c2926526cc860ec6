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
	began   time.Time // of that term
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
	leads := st.Leader != 0 && st.Leader == st.Self.ID
	if leads && s.term != st.Term {
		s.term, s.began = st.Term, time.Now()
	}
	if leads && time.Since(s.began) < n.live.ElectionTimeout {
		return
	}
	for _, m := range st.Members {
		last := s.reports[m.ID]
		wasSilent, inactive := !last.silentSince.IsZero(), time.Duration(m.Inactive)*time.Millisecond
		switch {
		case leads && inactive > n.live.ElectionTimeout && (!wasSilent || last.term != st.Term):
			if !wasSilent {
				last.silentSince = time.Now().Add(-inactive)
			}
			s.reports[m.ID] = report{st.Term, last.silentSince}
			n.emit(event.MemberSilent{ID: m.ID, Name: m.Name, Term: st.Term, For: last.silence()})
		case leads && m.Active && (wasSilent || last.term != st.Term),
			!leads && wasSilent && st.Leader != 0 && n.hears(m.ID, last.silentSince):
			s.reports[m.ID] = report{term: s.term}
			n.emit(event.MemberBack{ID: m.ID, Name: m.Name, Term: s.term, For: last.silence()})
		}
	}
}

// hears reports whether this node is connected to a member, and has heard from it since the member fell silent.
func (n *Node) hears(id cluster.NodeID, silentSince time.Time) bool {
	for _, p := range n.tr.Peers() {
		if p.ID == id {
			return p.Connected && p.Heard.After(silentSince.Add(n.live.ElectionTimeout))
		}
	}
	return false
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
