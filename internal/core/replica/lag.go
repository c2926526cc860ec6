package replica

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/musterhq/muster/cluster"
)

// followerProbeInterval is the time between two ReadIndex requests with which a follower measures its lag. Each costs
// the leader a round of heartbeats. The leader makes one request at each tick.
const followerProbeInterval = 400 * time.Millisecond

// Complete states that every write that was acknowledged before the time AsOf is in the log up to Index. A ReadIndex
// request that began at AsOf proves that, whoever leads and however late the response arrives.
type Complete struct {
	AsOf  time.Duration // on the clock of [Replica.MeasureLag]
	Index uint64        // 0: nothing is known, and AsOf is when the measurement began
}

// Completeness maps each member to the latest [Complete] whose Index it has stored. A follower lists only itself.
type Completeness map[cluster.NodeID]Complete

// lag is the state of [Replica.MeasureLag].
type lag struct {
	now, nextProbe time.Duration
	history        []Complete // results of ReadIndex requests, oldest first
	members        *Completeness
}

// MeasureLag should be called after each Tick. It does nothing unless the policy has voter zones. now is the time since
// the start, by a monotonic clock. Ticks would make the lag too small, because a paused process skips them.
func (r *Replica) MeasureLag(now time.Duration) {
	if len(r.membership.Policy.VoterZones) == 0 || !r.cfg.Self.NodeRole.StoresData() {
		r.lag = lag{}
		return
	}
	r.lag.now = now
	r.updateCompleteness()
	// This request bypasses the batching of reads. Otherwise reads on a distant member would queue behind it.
	if r.canReadIndex() && (r.termStart > 0 || now >= r.lag.nextProbe) {
		r.lag.nextProbe = now + followerProbeInterval
		r.raft.ReadIndex(encodeLagProbe(r.cfg.Self.ID, r.cfg.FirstSeq, now))
	}
}

// Completeness returns the last result of [Replica.MeasureLag], which is immutable, or nil.
func (r *Replica) Completeness() *Completeness { return r.lag.members }

// handleLagProbe handles the response to a request of MeasureLag, and ignores other responses.
func (r *Replica) handleLagProbe(s raft.ReadState) {
	if began, ok := decodeLagProbe(s.RequestCtx, r.cfg.Self.ID, r.cfg.FirstSeq); ok && r.lag.members != nil {
		r.lag.record(Complete{AsOf: began, Index: s.Index})
		r.updateCompleteness()
	}
}

// record adds c to the history, and thins out older results. The history grows with the logarithm of its age, and the
// gaps make a lag at most 1/32 too large.
func (l *lag) record(c Complete) {
	all, kept := l.history, l.history[:0]
	for i, old := range all {
		if i == 0 || i == len(all)-1 || all[i+1].AsOf-kept[len(kept)-1].AsOf > (c.AsOf-all[i+1].AsOf)/32 {
			kept = append(kept, old)
		}
	}
	kept = append(kept, c)
	l.history = kept
}

func (r *Replica) updateCompleteness() {
	var before Completeness
	if r.lag.members != nil {
		before = *r.lag.members
	}
	next := Completeness{}
	update := func(id cluster.NodeID, stored uint64) {
		known, ok := before[id]
		if !ok {
			known.AsOf = r.lag.now
		}
		for _, c := range slices.Backward(r.lag.history) {
			if c.Index <= stored && (known.Index == 0 || c.AsOf > known.AsOf) {
				known = c
				break
			}
		}
		next[id] = known
	}
	update(r.cfg.Self.ID, r.applied) // raft applies only entries that are stored and committed
	if r.termStart > 0 {
		progress := r.progress()
		for _, m := range r.membership.Members {
			switch p := r.peers.known[m.ID]; {
			case m.ID == r.cfg.Self.ID || !m.NodeRole.StoresData():
			case p != nil && r.tick-p.last <= uint64(r.cfg.HeartbeatTicks):
				update(m.ID, progress[m.ID].Match)
			default:
				update(m.ID, 0) // a silent member may be gone, so its lag grows even if nothing is written
			}
		}
	}
	r.lag.members = &next
}
