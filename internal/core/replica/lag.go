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

// Complete records that the log up to Index contains every write acknowledged before AsOf. It comes from a ReadIndex
// request started at AsOf, so it holds even if the leader changed or the response was delayed.
type Complete struct {
	AsOf  time.Duration // on the clock of [Replica.MeasureLag]
	Index uint64        // 0: nothing is known, and AsOf is when the measurement began
}

// Completeness maps each member to the time up to which it has stored all acknowledged writes. On a follower, it has
// only that follower's entry.
type Completeness map[cluster.NodeID]Complete

// lag measures each member's replication lag as a duration, using ReadIndex requests.
type lag struct {
	*shared
	peers *peers

	now, nextProbe time.Duration
	history        []Complete // results of ReadIndex requests, oldest first
	members        *Completeness
}

// MeasureLag measures how far, in time, the members are behind the acknowledged writes. It should be called after each
// Tick, and does nothing unless the policy restricts voters to certain zones. now is the time since the start, by a
// monotonic clock. Counting ticks would understate the lag, because a paused process skips them.
func (r *Replica) MeasureLag(now time.Duration) { r.lag.measure(now) }

func (l *lag) measure(now time.Duration) {
	if len(l.membership.Policy.VoterZones) == 0 || !l.cfg.Self.NodeRole.StoresData() {
		l.nextProbe, l.history, l.members = 0, nil, nil
		return
	}
	l.now = now
	l.updateCompleteness()
	// Send the lag probe outside the read batches, so that reads on a distant member don't queue behind it.
	if l.canReadIndex() && (l.termStart > 0 || now >= l.nextProbe) {
		l.nextProbe = now + followerProbeInterval
		l.raft.ReadIndex(encodeLagProbe(l.cfg.Self.ID, l.cfg.FirstSeq, now))
	}
}

// Completeness returns the last result of [Replica.MeasureLag], which is immutable, or nil.
func (r *Replica) Completeness() *Completeness { return r.lag.members }

// handleReadState handles the response to a request of MeasureLag, and ignores other responses.
func (l *lag) handleReadState(s raft.ReadState) {
	if began, ok := decodeLagProbe(s.RequestCtx, l.cfg.Self.ID, l.cfg.FirstSeq); ok && l.members != nil {
		l.record(Complete{AsOf: began, Index: s.Index})
		l.updateCompleteness()
	}
}

// record adds the result of a ReadIndex request to the history, and thins out older results. The history's size is
// logarithmic in the time that it covers, and the thinning overstates a lag by at most 1/32.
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

func (l *lag) updateCompleteness() {
	var before Completeness
	if l.members != nil {
		before = *l.members
	}
	next := Completeness{}
	update := func(id cluster.NodeID, stored uint64) {
		known, ok := before[id]
		if !ok {
			known.AsOf = l.now
		}
		for _, c := range slices.Backward(l.history) {
			if c.Index <= stored && (known.Index == 0 || c.AsOf > known.AsOf) {
				known = c
				break
			}
		}
		next[id] = known
	}
	update(l.cfg.Self.ID, l.applied) // raft applies only entries that are stored and committed
	if l.termStart > 0 {
		progress := l.peers.progress()
		for _, m := range l.membership.Members {
			switch p := l.peers.known[m.ID]; {
			case m.ID == l.cfg.Self.ID || !m.NodeRole.StoresData():
			case p != nil && l.tick-p.last <= uint64(l.cfg.HeartbeatTicks):
				update(m.ID, progress[m.ID].Match)
			default:
				update(m.ID, 0) // a silent member may be gone, so its lag grows even if nothing is written
			}
		}
	}
	l.members = &next
}
