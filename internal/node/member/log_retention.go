package member

import (
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/diagnose"
)

// A member that gets a snapshot needs the entries that are written while it receives and installs
// it. If the leader compacted them, the member would need another snapshot, and never catch up. So
// a leader delays the compaction of its log for members that are catching up.

const (
	retentionInterval = time.Second      // between two checks of a delayed compaction
	maxSilence        = 30 * time.Second // how long a lagging member may be silent; enough for a restart
	maxStandstill     = 10 * time.Minute // how long a lagging member may make no progress, as in a repair
)

// Surroundings holds the free disk space and the members under repair. A leader uses them to decide whether it delays
// the compaction of its log for members that lag.
type Surroundings struct {
	Free, Total int64            // space for the data directory, in bytes; 0 if unknown
	Repairing   []cluster.NodeID // members that take no part while they repair their data
}

// retention decides when the log is compacted.
type retention struct {
	due       uint64 // the log should be compacted up to this index; 0 if it has been
	checking  bool
	nextCheck uint64 // a tick
	lagging   map[cluster.NodeID]*laggingMember
}

// laggingMember is a member that has not caught up since it was sent a snapshot, began a repair, or fell further
// behind than the log is kept.
type laggingMember struct {
	after    uint64 // see [replica.Follower]
	advanced uint64 // tick at which after changed, or a snapshot was in transit
	seen     uint64 // tick at which the member was last known to run, although it didn't respond to raft
	exceeded event.Reason
}

func (r *retention) track(id cluster.NodeID, tick uint64) *laggingMember {
	if r.lagging[id] == nil {
		r.lagging[id] = &laggingMember{advanced: tick, seen: tick}
	}
	return r.lagging[id]
}

// compactLog compacts the log up to index, as soon as no member needs the entries.
func (m *Member) compactLog(index uint64) {
	m.retention.due, m.retention.nextCheck = index, 0
	m.checkRetention()
}

// checkRetention runs after each tick. It continues a delayed compaction.
func (m *Member) checkRetention() {
	r := &m.retention
	if r.checking || m.ticks < r.nextCheck || r.due == 0 && len(r.lagging) == 0 {
		return
	}
	r.nextCheck = m.ticks + m.ticksIn(retentionInterval)
	if m.cfg.Surroundings == nil || !slices.ContainsFunc(m.rep.Followers(), m.needsDueEntries) {
		m.retainOrCompact(Surroundings{})
		return
	}
	r.checking = true
	var around Surroundings
	m.runtime.Later(func() { around = m.cfg.Surroundings() }, func() {
		r.checking = false
		m.retainOrCompact(around)
	})
}

// needsDueEntries reports whether the follower f could catch up from the log now, but not after the pending
// compaction.
func (m *Member) needsDueEntries(f replica.Follower) bool {
	return f.After < m.retention.due && f.After+1 >= m.disk.Log.FirstIndex()
}

// retainOrCompact compacts the log as far as the members that are catching up allow.
func (m *Member) retainOrCompact(around Surroundings) {
	r, followers := &m.retention, m.rep.Followers()
	m.updateLagging(followers, around.Repairing)
	// A local snapshot covers r.due, and followers can only lower the index. So this never drops an entry that this
	// member needs for a restart.
	through := r.due
	for _, f := range followers {
		if !m.needsDueEntries(f) || !m.catchesUp(f) {
			continue
		}
		// A follower without its entries can still get a snapshot. A leader with a full disk can't write at all.
		if why := m.exceedsLimit(f, around); why.Code != "" {
			r.track(f.ID, m.ticks).exceeded = diagnose.About(f.ID, "", why)
			continue
		}
		through = min(through, f.After)
	}
	first, complete := m.disk.Log.FirstIndex(), through == r.due
	// A compaction may cost a sync, so a partial one waits until it frees as much as a usual one.
	if through >= first && (complete || m.logBytes(first-1, through) >= m.cfg.SnapshotLogBytes) {
		m.runtime.Append(AppendJob{Compact: through})
	}
	if complete {
		r.due = 0
	}
}

// updateLagging records the progress of the lagging members, and forgets those that have caught
// up or are gone.
func (m *Member) updateLagging(followers []replica.Follower, repairing []cluster.NodeID) {
	r, still := &m.retention, map[cluster.NodeID]*laggingMember{}
	for _, f := range followers {
		if f.Receiving || slices.Contains(repairing, f.ID) {
			r.track(f.ID, m.ticks).seen = m.ticks
		}
		l := r.lagging[f.ID]
		if l == nil || f.Replicating && f.After >= m.snapshots.current.snap.Index ||
			min(f.SilentTicks, m.ticks-l.seen) > m.ticksIn(maxSilence) {
			continue
		}
		if f.Receiving || f.After != l.after {
			l.after, l.advanced = f.After, m.ticks
		}
		still[f.ID] = l
	}
	r.lagging = still
}

// catchesUp reports whether f is expected to catch up if the log is kept for it.
func (m *Member) catchesUp(f replica.Follower) bool {
	l := m.retention.lagging[f.ID]
	return f.Advancing || l != nil && m.ticks-l.advanced <= m.ticksIn(maxStandstill)
}

// exceedsLimit returns why the log can't be kept for f, or the zero Reason.
//
// A member can catch up only if the snapshot is sent faster than the log grows. The entries that are written during
// the transfer are then smaller than the snapshot. The limit allows the same amount again for the installation.
func (m *Member) exceedsLimit(f replica.Follower, around Surroundings) event.Reason {
	kept := m.logBytes(f.After, m.retention.due)
	limit := max(2*m.snapshots.current.snap.Size(), 4*m.cfg.SnapshotLogBytes)
	switch name, self := m.view.Name(f.ID), m.cfg.Self.Name; {
	case around.Total > 0 && around.Free < max(kept, min(around.Total/5, 2<<30)):
		return diagnose.LogNotKeptNoRoom(name, self, event.Bytes(around.Free))
	case kept > limit:
		return diagnose.LogNotKept(name, event.Bytes(limit), self)
	}
	return event.Reason{}
}

// logBytes returns the size of the entries above after, up to through.
func (m *Member) logBytes(after, through uint64) int64 {
	return m.disk.Log.BytesAfter(after) - m.disk.Log.BytesAfter(through)
}

func (m *Member) whyLogNotKept() (out []event.Reason) {
	for _, id := range slices.Sorted(maps.Keys(m.retention.lagging)) {
		if why := m.retention.lagging[id].exceeded; why.Code != "" {
			out = append(out, why)
		}
	}
	return out
}
