package member

import (
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// This file handles a cluster's recovery from a lost quorum on another member. This member records the recovery and
// stops. If the recovered cluster has kept its members, this member may continue in it after a restart, with its
// identity and its data. That is safe for these reasons:
//
//   - The kept log has all entries that this member knows to be committed. To Raft, the new leader is then an ordinary
//     leader of a later term. An old leader may have sent more entries after the survivors were compared, so the
//     member compares the logs itself, at its start, when nothing can change its log.
//   - The restart ends all connections, proposals and reads of the old generation, whose members are refused afterwards.
//   - Until the member has applied the re-forming entry, it has the old configuration, and wins no election; see
//     replica.Config.Generation.
//   - Stopping and continuing each take one write of the state file. After a crash, the member repeats the step.

// regionTimeout limits requests to members of a lost region. It is short, because a recovery waits for them.
const regionTimeout = time.Second

// endOutdated records on disk that the cluster was recovered from another member, and stops this member. Otherwise the
// members that were left behind could restart and form a majority of the old cluster.
func (m *Member) endOutdated(s wire.Successor, reason string) {
	if m.failed || m.state.Outdated != "" {
		return
	}
	next := m.state
	next.Newer, next.Successor = s.Generation, s
	next.Rejoins, next.Stays = m.compareWithKept(s.Kept, m.logEnd())
	next.Stays = next.Stays && !m.rep.Unlisted() // the kept log may lack the entry that has added this member
	// The two logs may come from independent recoveries, for example if each of two regions was recovered without the
	// other. A higher term then doesn't mean a more complete log, so discard the result of the comparison.
	if s.Kept.ReformedBy != m.logReformedBy() {
		next.Rejoins, next.Stays, next.Successor.Kept = next.Rejoins && !m.cfg.Self.NodeRole.StoresData(), false, replicated.KeptLog{}
	}
	next.Outdated = reason + "; " + string(diagnose.Fix(wire.RefusedOldGeneration, m.cfg.Self.Name))
	peers := m.addrs.peers()
	if len(m.view.Membership.Policy.Or(m.cfg.Policy).VoterZones) == 0 || len(peers) == 0 {
		m.saveAndEnd(next)
		return
	}
	// Tell the peers about the recovery before stopping. This member may be the only one in its region that can reach
	// the recovered cluster, so they might not find out otherwise.
	m.rep.Halt()
	if !m.save(next) {
		return
	}
	req := wire.Request{Probe: &wire.Probe{Successor: &s}}
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		m.runtime.Call(peers[id], id, req, regionTimeout, func(wire.Response, wire.Hello, error) {
			if delete(peers, id); len(peers) == 0 {
				m.fail(next.ended(m.cfg.Self.Name))
			}
		})
	}
}

// compareWithKept decides how this member may return after the cluster has recovered from quorum loss, by comparing its
// log with the log that the recovery kept. If rejoins is true, the member may discard its data and join again. If stays
// is true, it may instead keep its ID and data. A member with conflicting committed entries never discards its data.
func (m *Member) compareWithKept(kept replicated.KeptLog, end replicated.LogEnd) (rejoins, stays bool) {
	covered := kept.Covers(end) && len(m.state.Diverged) == 0
	// Check that the recovered log contains all of the local log's committed entries, given that the local log is not
	// ahead. If both end in the same term, the local log is a prefix of the recovered one. Otherwise it may have extra
	// entries, but only a leader with a term above kept.Term could have committed them (Raft thesis, section 3.6). So
	// it is enough that this member has never seen such a term.
	agrees := end.Term == kept.Term || m.disk.Log.HardState().GetTerm() <= kept.Term
	// A witness may rejoin even if its log is ahead of the recovered log, because it has no data to lose.
	return covered || !m.cfg.Self.NodeRole.StoresData() && kept.Index > 0, covered && agrees && kept.Members
}

// followSuccessor moves this member into the recovered cluster at startup, if State.Stays is set. It first rechecks its
// log against the log that the recovery kept, because writes may have been in flight when this member stopped.
func (m *Member) followSuccessor() error {
	if !m.state.Stays {
		return nil
	}
	next, end := m.state, m.logEnd()
	end.Generation = next.Successor.Kept.Generation // endOutdated has checked that
	if next.Rejoins, next.Stays = m.compareWithKept(next.Successor.Kept, end); next.Stays {
		next.Outdated, next.Rejoins, next.Stays = "", false, false
	}
	if err := m.store(next); err != nil {
		return err
	}
	return next.ended(m.cfg.Self.Name)
}

// logGeneration returns how many recoveries from a lost quorum this member's log reflects, given its last term. The
// latest recovery counts only once the member has received an entry from the recovered cluster.
func (m *Member) logGeneration(lastTerm uint64) uint64 {
	if s := m.state.Successor; m.state.Outdated == "" && lastTerm <= s.Kept.Term && s.Kept.Members {
		return s.Kept.Generation
	}
	generation, _, _ := m.state.generation(new(m.Membership()))
	return generation
}

// logReformedBy returns the surviving member of the last recovery that this member's log reflects, or 0 if there is
// none.
func (m *Member) logReformedBy() cluster.NodeID {
	if s := m.state.Successor; m.logEnd().Generation < s.Generation {
		return s.Kept.ReformedBy
	}
	return m.view.reformedBy
}
