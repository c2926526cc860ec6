package replica

import (
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// A cluster is degraded while its leader sends uncommitted entries to the witness, because the data members that work
// are no quorum. This file decides when that begins and ends, and tells the followers.
//
// Raft's safety doesn't depend on these decisions. If the leader stops waiting for a data member too early, writes are
// on fewer disks for a moment. If the leader waits too long, writes are delayed.

// degraded is what a member knows about the use of the witness in the current term.
type degraded struct {
	status *cluster.Degraded // nil unless the cluster is degraded; never modified

	// The remaining fields are used only by a leader.
	skipped      []cluster.NodeID // the voters with data that commits don't wait for
	needsWitness bool             // the other voters with data are no quorum, but would be one with the witness
	released     uint64           // highest index that the witness was allowed to get before it was committed
}

const (
	// crashTicks is the number of ticks for which a peer must refuse connections before it counts as crashed. A
	// proxy in front of the peer may restart in that time.
	crashTicks = 2
	// lateLimits is how long a voter may take to store the entries that it lacks, in multiples of StallLimit.
	lateLimits = 2
)

// isVoter reports whether a member votes in raft's configuration, or in one half of a joint configuration.
func (r *Replica) isVoter(id cluster.NodeID) bool {
	return slices.Contains(r.conf.GetVoters(), uint64(id)) || slices.Contains(r.conf.GetVotersOutgoing(), uint64(id))
}

// watchDataVoters decides for which voters commits wait, and whether the witness is needed. It runs at each tick,
// when a term begins, when the voters or the policy change, and at each acknowledgement of a voter that lacks writes.
func (r *Replica) watchDataVoters() {
	if r.termStart == 0 {
		return
	}
	var d *cluster.Degraded
	if len(r.witnesses.feeds) > 0 {
		d = r.decideOnWitness()
	}
	// min-copies also applies if the cluster has too few voters with data, as after the removal of a lost one.
	if least := r.effectivePolicy().MinCopies; d == nil && least > 1 {
		if copies := len(slices.DeleteFunc(r.membership.Voters(), r.isWitness)); copies < least {
			d = &cluster.Degraded{Copies: copies, Refused: true}
		}
	}
	r.setDegraded(d)
	if r.mayBreakPolicy() {
		r.abandonInFlight(r.basic.GetTerm())
	}
}

// decideOnWitness updates r.degraded, except for its status. It returns how the cluster is degraded, or nil.
func (r *Replica) decideOnWitness() *cluster.Degraded {
	d, progress := &r.degraded, r.progress()
	var skipped, lacking []cluster.NodeID
	for _, m := range r.membership.Members {
		if m.IsWitness() || m.ID == r.cfg.Self.ID || !r.isVoter(m.ID) {
			continue
		}
		// Commits wait for a skipped voter again only when it has nearly caught up. Otherwise they would stall
		// throughout its catch-up.
		pr, p := progress[m.ID], r.peers.known[m.ID]
		current := p != nil && (p.caughtUp || pr.Match >= max(r.basic.GetCommit(), d.released))
		if r.holdsUpCommits(m.ID, pr) || slices.Contains(d.skipped, m.ID) && !current {
			skipped, lacking = append(skipped, m.ID), append(lacking, m.ID)
		} else if pr.Match < d.released {
			lacking = append(lacking, m.ID)
		}
	}
	d.skipped = skipped
	copies, needed, possible := r.countCopies(skipped)
	d.needsWitness = needed && possible
	if d.needsWitness {
		return &cluster.Degraded{Copies: copies, Lacking: skipped, Refused: copies < r.effectivePolicy().MinCopies}
	}
	if copies, needed, _ = r.countCopies(lacking); needed && d.status != nil {
		return &cluster.Degraded{Copies: copies, Lacking: lacking} // the latest writes are still on fewer disks
	}
	return nil
}

// holdsUpCommits reports whether a voter has failed, or is too slow for commits to wait for it.
func (r *Replica) holdsUpCommits(id cluster.NodeID, pr tracker.Progress) bool {
	p, timeout := r.peers.known[id], uint64(r.cfg.ElectionTicks)
	switch l := r.links[id]; {
	case l.down() && r.tick-l.downAt >= crashTicks:
		return true
	case p == nil:
		// A voter that was silent throughout the election gets less time. It is probably the previous leader.
		led := r.tick - r.peers.began
		return led > timeout || led >= timeout/3 && !r.heardLately(id)
	}
	late := p.round > 0 && r.tick-p.began >= lateLimits*r.workers.log.limit
	return r.tick-p.last > timeout || late || pr.State == tracker.StateSnapshot || r.logHangs(id) > 0 || r.stuckTicks(id, pr.Match) > 0
}

// countCopies counts the voters with data other than the absent ones. needed reports whether they are no quorum, and
// possible whether they are one with a witness that responds. Each half of a joint configuration needs a quorum.
func (r *Replica) countCopies(absent []cluster.NodeID) (copies int, needed, possible bool) {
	copies, possible = math.MaxInt, true
	for _, voters := range [][]uint64{r.conf.GetVoters(), r.conf.GetVotersOutgoing()} {
		data, witness := 0, 0
		for _, id := range voters {
			if id := cluster.NodeID(id); r.isWitness(id) && r.heardLately(id) {
				witness++
			} else if !r.isWitness(id) && !slices.Contains(absent, id) {
				data++
			}
		}
		if quorum := len(voters)/2 + 1; len(voters) > 0 && data < quorum {
			// Entries that the witness can't help to commit would only put it ahead of the other voters.
			copies, needed, possible = min(copies, data), true, possible && data+witness >= quorum
		}
	}
	return copies, needed, possible
}

// updateReleased raises and returns the index up to which the witness may have entries that are not committed.
func (r *Replica) updateReleased() uint64 {
	d := &r.degraded
	if !d.needsWitness {
		return d.released
	}
	// Each working voter with data must have stored an entry first, and that includes this leader. Otherwise the
	// entry could be committed on fewer disks than possible, or be on no disk after a crash. The witness would then
	// refuse every candidate.
	stored := r.last
	for id, pr := range r.progress() { // order-free: a minimum
		if r.isVoter(id) && !r.isWitness(id) && !slices.Contains(d.skipped, id) {
			stored = min(stored, pr.Match)
		}
	}
	d.released = max(d.released, stored)
	return d.released
}

// setDegraded records whether the cluster is degraded.
func (r *Replica) setDegraded(now *cluster.Degraded) {
	was := r.degraded.status
	r.degraded.status = now
	if r.refusesWrites() {
		// Commands that are already in the log are still committed. Otherwise they would block all later entries, such
		// as the one that replaces the lost member. They may be on too few disks, so their callers get an unknown
		// outcome.
		r.abandonInFlight(math.MaxUint64)
	}
	if r.termStart > 0 && ((was == nil) != (now == nil) || now != nil && (was.Copies != now.Copies || was.Refused != now.Refused)) {
		e := event.CopiesChanged{Degraded: now}
		if now != nil {
			e.Lacking = r.names(now.Lacking)
		}
		r.event(e)
	}
}

// refusesWrites reports whether the policy forbids writes, because they would be on too few disks.
func (r *Replica) refusesWrites() bool { return r.degraded.status != nil && r.degraded.status.Refused }

// mayLackPolicy reports whether this leader must hold writes back, because an entry of an earlier term that it has not
// applied yet may set min-copies.
func (r *Replica) mayLackPolicy() bool {
	return r.applied < r.termStart && r.membership.Features.Has(wire.FeatureNodeRoles) &&
		r.witnesses.outline.mayHaveControl(r.applied, r.termStart)
}

// mayBreakPolicy reports whether this leader may commit entries of earlier terms on fewer disks than min-copies
// requires. The leader can't delay that commit until it knows the policy, because one of those entries may set the
// policy. Instead, the callers who wait for those entries get an unknown outcome.
func (r *Replica) mayBreakPolicy() bool { return r.degraded.needsWitness && r.mayLackPolicy() }

// A leader tells its followers that the cluster is degraded in the RejectHint of appends and heartbeats, where raft
// doesn't use that field. The value is the number of copies times hintCopies, plus the flags.
const (
	hintLacking = 1 << iota // the receiver may lack acknowledged writes
	hintRefused
	hintMayBreakPolicy
	hintCopies
)

// markDegraded adds to a leader's message whether the cluster is degraded.
func (r *Replica) markDegraded(m *raftpb.Message) {
	d := r.degraded.status
	if d == nil || m.GetType() != raftpb.MsgApp && m.GetType() != raftpb.MsgHeartbeat {
		return
	}
	hint := uint64(d.Copies) * hintCopies
	if d.Lacks(cluster.NodeID(m.GetTo())) {
		hint |= hintLacking
	}
	if d.Refused {
		hint |= hintRefused
	}
	if r.mayBreakPolicy() {
		hint |= hintMayBreakPolicy
	}
	m.RejectHint = &hint
}

// noteDegraded records whether a leader's message says that the cluster is degraded. It must be called before raft gets
// the message, whose commit index may complete a command of this member.
func (r *Replica) noteDegraded(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgApp && m.GetType() != raftpb.MsgHeartbeat || m.GetTerm() < r.basic.GetTerm() {
		return
	}
	var d *cluster.Degraded
	if hint := m.GetRejectHint(); hint != 0 {
		d = &cluster.Degraded{Copies: int(min(hint/hintCopies, math.MaxInt32)), Refused: hint&hintRefused != 0}
		if hint&hintLacking != 0 {
			d.Lacking = []cluster.NodeID{r.cfg.Self.ID}
		}
		if hint&hintMayBreakPolicy != 0 {
			r.abandonInFlight(m.GetTerm())
		}
	}
	r.setDegraded(d)
}

// Degraded returns how the cluster is degraded, as far as this member knows, or nil.
func (r *Replica) Degraded() *cluster.Degraded { return r.degraded.status }

// whyDegraded returns a reason if this member leads a degraded cluster.
func (r *Replica) whyDegraded() []event.Reason {
	d := r.degraded.status
	if d == nil || r.termStart == 0 {
		return nil
	}
	return []event.Reason{diagnose.Degraded(d.Copies, r.names(d.Lacking), d.Refused, r.effectivePolicy().MinCopies)}
}

// names returns the sorted names of members.
func (r *Replica) names(ids []cluster.NodeID) (names []string) {
	for _, id := range ids {
		m, _ := r.membership.Member(id)
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}
