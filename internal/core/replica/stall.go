package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
)

// A disk can stall: on a dead NFS mount, fsync neither returns nor fails. Only a timeout
// detects that. This file measures for how many ticks the log writer and the applier have
// been busy with one job, and decides what follows:
//
//   - A leader whose log writer has stalled transfers leadership, if the other voters
//     can elect a leader without it. If they can't, it goes on leading: it can't write,
//     but linearizable reads still work.
//   - A member whose log writer has stalled accepts no leadership, and campaigns only
//     if nobody else has been elected for a while.
//   - It reports the stall to its leader. The leader doesn't promote it, and treats it
//     as a member that doesn't respond for as long as a write hangs.
//   - The log writer counts as stalled until all writes have been quick for a while.
//     So a disk that is always slow doesn't count as working between two writes.
//
// A write may take an election timeout. Etcd's leader loses its followers after that
// time as well, since it sends no heartbeats while it writes. See slow_leader.go for the
// disk of a leader that is slow, but quicker than that.

// StallLimit returns the time after which a write of the log counts as stalled. It is
// the election timeout, but at least a second, so that a short election timeout doesn't
// turn every slow fsync into an election.
//
// If each sync takes 300 ms, one write, probably one that starts a log segment, can exceed the default limit on two
// members at once, and leave the cluster without a leader for seconds.
func StallLimit(electionTimeout time.Duration) time.Duration {
	return max(electionTimeout, time.Second)
}

// RecoveryTime returns the longest time for which a disk still counts as stalled once its writes are quick again.
func RecoveryTime(electionTimeout time.Duration) time.Duration {
	return (recoveryLimits + 1) * StallLimit(electionTimeout)
}

// All limits below are multiples of [StallLimit], except campaignDelayTimeouts.
const (
	// applyLimits is how long the state machine may take to apply a batch, in multiples of StallLimit. The limit is
	// generous because a single command can be expensive.
	applyLimits = 10
	// ackLimits is how long a follower may take to acknowledge an entry, in multiples of StallLimit. It lets the leader
	// detect a stalled follower whose own report doesn't arrive.
	ackLimits = 3
	// followLimits is how long a log write may take, in multiples of StallLimit, before this member refuses clients.
	// Clients would otherwise wait for entries that the member can't store.
	followLimits = 3
	// A stalled disk counts as healthy again once it has had no slow write for recoveryLimits times StallLimit.
	recoveryLimits = 5
	// campaignDelayTimeouts is the number of election timeouts for which a member with a
	// stalled disk lets others campaign first.
	campaignDelayTimeouts = 4
)

// stallWatch detects a stalled log writer or applier by timing its jobs, which run in
// order.
type stallWatch struct {
	limit uint64 // ticks that a job may take

	jobs  int    // unfinished jobs
	began uint64 // tick at which the oldest of them began
	ended uint64 // tick at which the last job ended
	took  uint64 // ticks that the last job took

	stalled bool   // a job takes longer than the limit, or did lately
	since   uint64 // tick at which the first such job began
	last    uint64 // last tick at which a job was over the limit
}

func (s *stallWatch) start(tick uint64) {
	if s.jobs == 0 {
		s.began = tick
	}
	s.jobs++
}

// done marks the oldest job as finished, and returns how many ticks it took. Jobs that finish in the same tick were
// written together, so they all get the same duration.
func (s *stallWatch) done(tick uint64) (took uint64) {
	if s.ended != tick {
		s.ended, s.took = tick, tick-s.began
	}
	s.jobs--
	s.began = tick
	return s.took
}

// busy returns how many ticks the log writer or applier has spent on its current job.
func (s *stallWatch) busy(tick uint64) uint64 {
	if s.jobs == 0 {
		return 0
	}
	return tick - s.began
}

func (s *stallWatch) hangs(tick uint64) bool { return s.busy(tick) >= s.limit }

// hangsFor returns how many ticks the current job has been running if it is stalled, and 0 otherwise.
func (s *stallWatch) hangsFor(tick uint64) uint64 {
	if !s.hangs(tick) {
		return 0
	}
	return s.busy(tick)
}

// check updates s.stalled for the watched log writer or applier, and reports whether it changed. It runs on every tick.
func (s *stallWatch) check(tick uint64) bool {
	was := s.stalled
	switch {
	case s.hangs(tick):
		if !s.stalled {
			s.stalled, s.since = true, s.began
		}
		s.last = tick
	case tick-s.last >= recoveryLimits*s.limit:
		s.stalled = false
	}
	return s.stalled != was
}

// ticks returns how long the log writer or applier has been stalled, or 0 if it isn't.
func (s *stallWatch) ticks(tick uint64) uint64 {
	if !s.stalled {
		return 0
	}
	return tick - s.since
}

// workers tracks whether this member's log writer and applier have stalled.
type workers struct {
	*shared

	log         stallWatch // the log writer
	apply       stallWatch // the applier
	installs    int        // snapshots that are being installed, which may take any time
	appends     int        // unfinished Appends with entries
	appendBytes int        // size of their entries
	doublings   int        // see appendLimit
	filled      uint64     // tick of the last full write, or of the last halving for lack of one
	applies     int        // unfinished Applies
	votes       votes
}

// start records the start of the jobs in out.Append and out.Apply, for stall detection.
func (w *workers) start(out *Effects) {
	for _, a := range out.Append {
		w.log.start(w.tick)
		if a.Snapshot != nil {
			w.installs++
		}
	}
	for range out.Apply {
		w.apply.start(w.tick)
	}
}

// appended records that the log writer has finished an Append, and returns how many ticks it took.
func (w *workers) appended(a Append) (took uint64) {
	took = w.log.done(w.tick)
	if a.vote {
		w.votes.writing--
		w.votes.until = w.tick + min(took, uint64(maxVoteTimeouts*w.cfg.ElectionTicks))
	}
	if len(a.Entries) > 0 {
		w.appends--
		w.appendBytes -= a.Bytes()
		if limit := w.appendLimit(); took > w.log.limit*3/4 {
			w.doublings = max(w.doublings-1, 0)
		} else if 2*a.Bytes() > limit {
			if w.filled = w.tick; took <= w.log.limit/2 && limit < MaxAppendBytes {
				w.doublings++
			}
		}
	}
	if a.Snapshot != nil {
		w.installs--
	}
	return took
}

// appendLimit returns the size of the commands in a leader's next log write. It starts at 1 MiB, and doubles after each
// full write that took at most half of the time that counts as a stall. On a disk with a low bandwidth, larger writes
// would make the member look stalled, and it would stop serving reads. Without full writes, the limit halves after each
// [StallLimit], because the disk may have been throttled since.
func (w *workers) appendLimit() int { return 1 << 20 << w.doublings }

// watch runs at each tick. It detects a stalled log writer or applier, and reports the stall to the leader.
func (w *workers) watch() {
	if w.installs > 0 {
		// Loading a snapshot blocks both the applier and the log writer. Don't count that time as a stall.
		w.log.began, w.apply.began = w.tick, w.tick
	}
	if w.tick-w.filled >= w.log.limit {
		w.doublings, w.filled = max(w.doublings-1, 0), w.tick
	}
	if w.log.check(w.tick) {
		w.event(event.DiskStalled{Stalled: w.log.stalled, For: w.millis(w.tick - w.log.since)})
	}
	if w.apply.check(w.tick) {
		w.event(event.ApplyStalled{Stalled: w.apply.stalled, For: w.millis(w.tick - w.apply.since)})
	}
	if w.log.stalled && w.log.jobs == 0 && w.tick-w.log.began >= w.log.limit {
		// Write the unchanged hard state to find out whether the disk works again. There may be no other write for a
		// long time.
		w.out.Append = append(w.out.Append, Append{HardState: w.basic.HardState, Sync: true})
	}
	if w.termStart == 0 && w.basic.Lead != raft.None && (w.log.stalled || w.apply.stalled) {
		s := &wire.Stall{Log: uint64(w.millis(w.log.ticks(w.tick)))}
		if w.apply.stalled {
			s.Apply = max(1, uint64(w.millis(w.apply.hangsFor(w.tick))))
		}
		w.sends.to(cluster.NodeID(w.basic.Lead)).Stall = s
	}
}

// handOverIfStalled transfers leadership to a voter that works, if this leader's log writer
// or applier hangs. If that voter doesn't take over within an election timeout, the
// next one is asked.
func (t *transfers) handOverIfStalled() {
	w := t.workers
	// Wait an extra StallLimit before treating this leader's state machine as hung. If the cause is a slow command, the
	// followers stall too and a transfer would not help. The extra time lets them report that.
	applyHangs := w.apply.busy(t.tick) >= w.apply.limit+w.log.limit
	logHangs := w.log.hangs(t.tick)
	if t.active() || !applyHangs && !logHangs || logHangs && !t.othersCanLead() {
		return // if the log hangs, this member can't store its vote for the next leader
	}
	to := t.nextLeader(func(m membership.MemberState) bool { return !m.ApplyStalled })
	if to.ID != 0 {
		t.start(to.ID)
	}
}

// othersCanLead reports whether the other active voters form a quorum that can take over. If this leader has unwritten
// entries, a quorum of other voters must also have stored more than the leader. Voters that haven't are presumably
// stalled too, perhaps because they share its storage.
func (t *transfers) othersCanLead() bool {
	// Count a witness as being ahead of this leader's disk. It receives only entries that the leader has already
	// stored, so its match index can't show whether its disk is faster.
	stored, progress := t.storage.log.LastIndex(), t.peers.progress()
	if stored < t.last &&
		!t.quorumOfOthers(func(id cluster.NodeID) bool { return progress[id].Match > stored || t.witnesses.has(id) }) {
		return false
	}
	works := map[cluster.NodeID]bool{}
	for _, m := range t.planner.state().Members {
		works[m.Member.ID] = m.Active
	}
	return t.quorumOfOthers(func(id cluster.NodeID) bool { return works[id] })
}

// othersStored reports whether enough other members have stored the log up to index to form a quorum.
func (t *transfers) othersStored(index uint64) bool {
	progress := t.peers.progress()
	return t.quorumOfOthers(func(id cluster.NodeID) bool { return progress[id].Match >= index })
}

// quorumOfOthers reports whether the other voters that satisfy the predicate form a quorum.
func (t *transfers) quorumOfOthers(ok func(cluster.NodeID) bool) bool {
	return t.isQuorum(func(id cluster.NodeID) bool { return id != t.cfg.Self.ID && ok(id) })
}

// CutOff reports whether a log write has hung for so long that this member can't follow its leader. Such a member can't
// complete writes or linearizable reads.
func (r *Replica) CutOff() bool {
	log := &r.workers.log
	return r.termStart == 0 && log.busy(r.tick) >= followLimits*log.limit
}

// delaysCampaign reports whether this member lets others campaign first, because its disk has stalled. The member would
// be slow to store its own vote, and would soon transfer the leadership again.
func (w *workers) delaysCampaign() bool {
	log := &w.log
	return log.hangs(w.tick) ||
		log.stalled && (w.basic.Lead != raft.None || w.tick-w.leaderSince < campaignDelayTimeouts*uint64(w.cfg.ElectionTicks))
}

// refusesLeadership reports whether m is a leadership transfer that this member must ignore, because it is a witness,
// its disk has stalled, its state machine hangs, or its log may lack acknowledged entries. The leader then goes on
// leading.
func (r *Replica) refusesLeadership(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgTimeoutNow &&
		(!r.cfg.Self.NodeRole.StoresData() || r.workers.log.stalled || r.workers.apply.hangs(r.tick) || r.doubts.inDoubt())
}

// stall holds for how many ticks a peer's log writer and applier have been stalled.
type stall struct{ log, apply uint64 }

// HandleStall handles a follower's report that its log writer or applier has stalled.
// The follower repeats it at each tick.
func (r *Replica) HandleStall(from cluster.NodeID, s wire.Stall) { r.peers.noteStall(from, s) }

func (ps *peers) noteStall(from cluster.NodeID, s wire.Stall) {
	ticks := func(millis uint64) uint64 {
		if millis == 0 {
			return 0
		}
		tick := max(1, time.Duration(ps.cfg.Tick).Milliseconds())
		return max(1, min(millis, 1<<40)/uint64(tick))
	}
	if p := ps.known[from]; p != nil && ps.termStart > 0 {
		p.stall, p.reported = stall{ticks(s.Log), ticks(s.Apply)}, ps.tick
	}
}

// reportedStall returns what an active peer has last reported about its stalled log writer or applier. It returns
// zero if the report is older than an election timeout.
func (ps *peers) reportedStall(p *peer) stall {
	if ps.termStart == 0 || !p.active(ps.tick, ps.cfg.ElectionTicks) ||
		p.reported == 0 || ps.tick-p.reported > uint64(ps.cfg.ElectionTicks) {
		return stall{}
	}
	return p.stall
}

// logStalled returns the number of ticks for which a member's log writer is known to have been stalled, or 0 if it has
// not stalled recently.
func (ps *peers) logStalled(id cluster.NodeID) uint64 {
	if id == ps.cfg.Self.ID {
		return ps.workers.log.ticks(ps.tick)
	}
	p := ps.known[id]
	if s := ps.reportedStall(p); s.log > 0 {
		return s.log
	}
	if ps.termStart > 0 && p.active(ps.tick, ps.cfg.ElectionTicks) && ps.tick-p.acked >= ackLimits*ps.stallTicks {
		return ps.tick - p.acked
	}
	return 0
}

// logHangs returns how many ticks a member's current log write is known to have been stuck. It returns 0 if the member
// is making progress, because a slow but working disk still counts toward a quorum.
func (ps *peers) logHangs(id cluster.NodeID) uint64 {
	log := &ps.workers.log
	if id == ps.cfg.Self.ID {
		return log.hangsFor(ps.tick)
	}
	stalled := ps.logStalled(id)
	if stalled == 0 || ps.tick-ps.known[id].stored < log.limit {
		return 0
	}
	return min(stalled, ps.tick-ps.known[id].stored)
}

// applyStalled reports whether the state machine of a member hangs, or hung recently. Such a member should not lead.
func (ps *peers) applyStalled(id cluster.NodeID) bool {
	if id == ps.cfg.Self.ID {
		return ps.workers.apply.stalled
	}
	return ps.reportedStall(ps.known[id]).apply > 0
}

// applyHangs returns the number of ticks that a member has spent applying its current batch, or 0 if it is within the
// stall limit. Unlike applyStalled, it ignores a stall that has just ended, because the member can serve again at once.
func (ps *peers) applyHangs(id cluster.NodeID) uint64 {
	if id == ps.cfg.Self.ID {
		return ps.workers.apply.hangsFor(ps.tick)
	}
	if ticks := ps.reportedStall(ps.known[id]).apply; ticks > 1 { // see wire.Stall
		return ticks
	}
	return 0
}

// installsSnapshot reports whether the log writer has a snapshot to install, or is about to get one.
func (w *workers) installsSnapshot() bool {
	return w.installs > 0 || slices.ContainsFunc(w.out.Append, func(a Append) bool { return a.Snapshot != nil })
}
