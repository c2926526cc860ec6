package sim

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file has invariants of muster's extensions to Raft. docs/internals/raft-extensions.md lists all of them.

// lagChecked counts the lag measurements that were compared with a later commit.
const lagChecked = "a measured lag was checked"

// checkSent checks that a Raft message from p claims no more than p has done. A candidate must have stored its own
// vote, and a follower must have applied the index that it reports.
func (p *process) checkSent(m *raftpb.Message) {
	switch w := p.node.w; m.GetType() {
	case raftpb.MsgVote:
		hs := p.log.HardState()
		if hs.GetTerm() < m.GetTerm() || hs.GetTerm() == m.GetTerm() && hs.GetVote() != m.GetFrom() {
			w.fail("%s asks for votes in term %d before it has stored its own vote", p, m.GetTerm())
		}
	case raftpb.MsgHeartbeatResp:
		if applied, _ := p.m.Indexes(); m.GetIndex() > applied {
			w.fail("%s reports the applied index %d, but has applied only %d", p, m.GetIndex(), applied)
		}
	}
}

// checkHalted fails the simulation if p is still the leader after halting because of conflicting logs.
func (p *process) checkHalted() {
	if p.leads() && p.keeps() != nil {
		p.node.w.fail("%s has halted, but still leads", p)
	}
}

// checkLag makes p measure the replication lag, and checks that the result is not too small. Each result claims that
// the log up to index i has all writes made before time t. The claim is false if any member had applied entry i+1
// before t.
func (p *process) checkLag() {
	w := p.node.w
	p.m.MeasureLag(time.Duration(w.now) * time.Microsecond)
	all := p.m.Completeness()
	if all == nil || w.rollbacks != nil || p.node.givenUp {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(*all)) {
		c := (*all)[id]
		next, ok := w.checker.at(c.Index + 1)
		if !ok {
			continue
		}
		w.saw(lagChecked)
		if early := c.AsOf - time.Duration(next.appliedAt)*time.Microsecond; early > 0 {
			w.fail("%s says that index %d covers all writes up to %v, but the next entry was applied %v earlier",
				p, c.Index, c.AsOf, early)
		}
	}
}
