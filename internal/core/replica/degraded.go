package replica

import (
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/diagnose"
)

// This file decides whether the cluster is degraded, meaning that writes reach fewer disks than usual, and which voters
// are missing writes. A cluster is degraded if its quorum depends on the witness, if fewer than min-copies data members
// are working, or if only one voter with data is left.
//
// Raft's safety doesn't depend on these decisions. Giving up on a data member too early briefly leaves writes on fewer
// disks; giving up too late delays them.

// degraded tracks whether, in the current term, writes are stored on fewer disks than usual.
type degraded struct {
	*shared
	links     links
	witnesses *witnesses
	peers     *peers
	inFlight  *inFlight
	minCopies *minCopies

	status *cluster.Degraded // nil unless the cluster is degraded; never modified
	whole  uint64            // the commit index, or the start of the term, when the cluster became degraded

	// The remaining fields are used only by a leader.
	skipped      []cluster.NodeID // the voters with data that commits don't wait for
	needsWitness bool             // the other voters with data are no quorum, but would be one with the witness
	released     uint64           // highest index that the witness was allowed to get before it was committed
}

func (d *degraded) reset() {
	d.status, d.whole, d.skipped, d.needsWitness, d.released = nil, 0, nil, false, 0
}

const (
	// crashTicks is how many ticks a peer must refuse connections before it counts as crashed. The delay avoids
	// mistaking a restart of the peer's proxy for a crash.
	crashTicks = 2
	// lateLimits is how long a voter may take to store the entries that it lacks, in multiples of StallLimit.
	lateLimits = 2
	// joinTimeouts is the number of election timeouts for which a restored leader delays writes while it awaits a second
	// voter. After that it refuses them.
	joinTimeouts = 5
)

// update decides which voters are down or lagging, and whether commits need the witness in their place. It runs on
// every tick, when a term begins, when the voters or the policy change, and when a lagging voter acknowledges entries.
func (d *degraded) update() {
	if d.termStart == 0 {
		return
	}
	progress := d.peers.progress()
	var skipped, lacking []cluster.NodeID
	voters := 0 // with data
	for _, m := range d.membership.Members {
		if !m.NodeRole.StoresData() || !d.isVoter(m.ID) {
			continue
		}
		if voters++; m.ID == d.cfg.Self.ID {
			continue
		}
		// Decide whether commits should wait for this voter. A voter that was skipped because it failed or lagged stays
		// skipped until it has nearly caught up. Otherwise commits would stall while it catches up.
		pr, p := progress[m.ID], d.peers.known[m.ID]
		written := max(d.basic.GetCommit(), d.released)
		current := p != nil && (p.caughtUp || pr.Match >= written)
		if d.peers.holdsUpCommits(m.ID, pr) || slices.Contains(d.skipped, m.ID) && !current {
			skipped, lacking = append(skipped, m.ID), append(lacking, m.ID)
		} else if max(pr.Match, probed(pr)) < written {
			lacking = append(lacking, m.ID)
		}
	}
	d.skipped = skipped
	d.set(d.judgeCopies(voters, lacking))
}

// probed returns the index at which raft probes a follower that has acknowledged nothing yet, or 0 for other followers.
func probed(pr tracker.Progress) uint64 {
	if pr.State == tracker.StateProbe && pr.Match == 0 {
		return pr.Next - 1
	}
	return 0
}

// judgeCopies returns the cluster's degraded status, or nil if writes reach the usual number of disks. It also sets
// d.needsWitness. It takes the number of data voters, and the IDs of the voters that may be missing committed entries.
func (d *degraded) judgeCopies(voters int, lacking []cluster.NodeID) *cluster.Degraded {
	least := d.minCopies.needed()
	copies, needed, possible := d.countCopies(d.skipped)
	d.needsWitness = needed && possible
	// A restored cluster probably had more voters, unless it is known to have had one, and no other node has joined.
	hadMore := d.cfg.Restored && (d.membership.Size != 1 || len(d.membership.Members) > 1)
	switch working := voters - len(d.skipped); {
	case d.needsWitness:
		return &cluster.Degraded{Copies: copies, Lacking: d.skipped, Refused: copies < least}
	case working < least && (possible || voters < least): // without a quorum, this member will soon stop leading
		return &cluster.Degraded{Copies: working, Lacking: d.skipped, Refused: true}
	case d.awaitsSecondVoter() && d.tick-d.peers.began > uint64(joinTimeouts*d.cfg.ElectionTicks):
		return &cluster.Degraded{Copies: 1, Refused: true}
	case voters == 1 && membership.ExpectsCopies(&d.membership, d.effectivePolicy(), hadMore):
		// No learner counts as a copy, however current it is, because commits don't wait for it.
		return &cluster.Degraded{Copies: 1}
	}
	// Earlier writes may have been committed with a witness's acknowledgement, and so have too few copies even if new
	// writes have enough. The cluster stays degraded until a quorum of voters has stored those writes.
	copies, needed, _ = d.countCopies(lacking)
	if needed && d.witnesses.anyVotes() && (d.status != nil || len(d.skipped) == 0) {
		return &cluster.Degraded{Copies: copies, Lacking: lacking}
	}
	return nil
}

// holdsUpCommits reports whether a voter is down, or so slow that commits should not wait for it.
func (ps *peers) holdsUpCommits(id cluster.NodeID, pr tracker.Progress) bool {
	p, timeout := ps.known[id], uint64(ps.cfg.ElectionTicks)
	switch l := ps.links[id]; {
	case l.down() && ps.tick-l.downAt >= crashTicks:
		return true
	case p == nil:
		// The voter has not responded to this leader yet. Give it an election timeout, or a third of that if it was
		// also silent during the election, because it is then probably the failed previous leader.
		led := ps.tick - ps.began
		return led > timeout || led >= timeout/3 && !ps.witnesses.heardLately(id)
	}
	late := p.round > 0 && ps.tick-p.began >= lateLimits*ps.stallTicks
	return ps.tick-p.last > timeout || late || pr.State == tracker.StateSnapshot ||
		ps.logHangs(id) > 0 || ps.stuckTicks(id, pr.Match) > 0
}

// countCopies checks whether the data voters, minus the absent ones, form a quorum by themselves. If not, it returns
// their count and needed=true, meaning that a witness must help. It returns possible=false if even the responsive
// witnesses can't complete the quorum. Both halves of a joint configuration are checked.
func (d *degraded) countCopies(absent []cluster.NodeID) (copies int, needed, possible bool) {
	copies, possible = math.MaxInt, true
	for _, voters := range [][]uint64{d.conf.GetVoters(), d.conf.GetVotersOutgoing()} {
		data, witness := 0, 0
		for _, id := range voters {
			if id := cluster.NodeID(id); d.witnesses.has(id) && d.witnesses.heardLately(id) {
				witness++
			} else if !d.witnesses.has(id) && !slices.Contains(absent, id) {
				data++
			}
		}
		if quorum := len(voters)/2 + 1; len(voters) > 0 && data < quorum {
			// The voters with data fall short of a quorum, so check whether the witness would complete one. If not,
			// replicating to the witness would commit nothing, and would only put it ahead of the absent voters.
			copies, needed, possible = min(copies, data), true, possible && data+witness >= quorum
		}
	}
	return copies, needed, possible
}

// updateReleased advances and returns the index up to which the leader may send uncommitted entries to a witness. The
// index doesn't advance beyond commitLimit, the highest index that is on enough disks to be committed.
func (d *degraded) updateReleased(commitLimit uint64) uint64 {
	if !d.needsWitness {
		return d.released
	}
	// Send the witness only entries that every working voter with data has stored, including this leader. Otherwise an
	// entry could be committed on fewer disks than possible. Worse, a crash could leave the witness with the longest
	// log, so that it would refuse its vote to every candidate.
	stored := min(d.last, commitLimit)
	for id, pr := range d.peers.progress() { // order-free: a minimum
		if d.isVoter(id) && !d.witnesses.has(id) && !slices.Contains(d.skipped, id) {
			stored = min(stored, pr.Match)
		}
	}
	d.released = max(d.released, stored)
	return d.released
}

// set updates the degraded status. A nil argument means that writes reach the usual number of disks. If the status
// changes, a leader emits an event.
func (d *degraded) set(now *cluster.Degraded) {
	was := d.status
	if was == nil {
		d.whole = max(d.basic.GetCommit(), d.termStart)
	}
	d.status = now
	if d.refusesWrites() {
		// Too few members are available to store writes, so fail the commands in flight with an unknown outcome. They
		// may still commit once enough members have stored them, but that could take a long time.
		d.inFlight.abandon(math.MaxUint64)
	}
	if d.termStart > 0 && ((was == nil) != (now == nil) || now != nil && (was.Copies != now.Copies || was.Refused != now.Refused)) {
		e := event.CopiesChanged{Degraded: now}
		if now != nil {
			e.Lacking = d.names(now.Lacking)
		}
		d.event(e)
	}
}

// refusesWrites reports whether the policy forbids writes, because they would be on too few disks.
func (d *degraded) refusesWrites() bool { return d.status != nil && d.status.Refused }

// note records the degraded status carried by the leader's message m. It must run before raft gets m, because m's
// commit index may complete one of this member's commands.
func (d *degraded) note(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgApp && m.GetType() != raftpb.MsgHeartbeat || m.GetTerm() < d.basic.GetTerm() {
		return
	}
	d.set(decodeDegraded(m))
}

// AvoidsWrites reports whether optional writes should be postponed to keep an absent voter electable. That is the case
// while a witness stands in for the voter, and the voter has missed no command in this term. Once it misses a write, it
// can't take over if the leader fails. See [cluster.Status.AvoidWrites].
func (r *Replica) AvoidsWrites() bool {
	d := &r.degraded
	return r.degraded.witnessStandsIn() && (d.status == nil || r.outline.firstCommand(d.whole, r.last) == 0)
}

// witnessStandsIn reports whether commits depend on the witness, or may soon, because a voter with data is absent. The
// leader counts a voter as absent as soon as it closes its connections.
func (d *degraded) witnessStandsIn() bool {
	switch {
	case !d.witnesses.anyVotes() || len(d.conf.GetVoters()) < 3:
		return false
	case d.termStart == 0 || d.status != nil:
		return d.status != nil
	case d.tick-d.peers.began < uint64(d.cfg.ElectionTicks):
		return true // the previous leader may be stopping
	}
	absent := slices.DeleteFunc(d.membership.Voters(), func(id cluster.NodeID) bool {
		l := d.links[id]
		return id == d.cfg.Self.ID || d.peers.known[id] != nil && (l.open > 0 || !l.hungUp)
	})
	_, needed, _ := d.countCopies(absent)
	return needed
}

// Degraded returns the details if this member knows that writes are on fewer disks than usual, and nil otherwise.
func (r *Replica) Degraded() *cluster.Degraded { return r.degraded.status }

// why returns the leader's diagnostics while writes have fewer copies than usual, and nil otherwise. The blocked flag
// means that an under-replicated command is holding up all commits.
func (d *degraded) why(blocked bool) []event.Reason {
	s := d.status
	if s == nil || d.termStart == 0 {
		return nil
	}
	if d.awaitsSecondVoter() {
		return []event.Reason{diagnose.WritesAwaitVoter(d.membership.Size)}
	}
	least := d.minCopies.needed()
	why := []event.Reason{diagnose.Degraded(s.Copies, d.names(s.Lacking), s.Refused, least)}
	switch {
	case !blocked:
	case d.leads():
		why = append(why, diagnose.ChangesBlocked(least, s.Copies))
	default:
		why = append(why, diagnose.ReadsBlocked(least, s.Copies))
	}
	return why
}

// names returns the sorted names of members.
func (d *degraded) names(ids []cluster.NodeID) (names []string) {
	for _, id := range ids {
		m, _ := d.membership.Member(id)
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}
