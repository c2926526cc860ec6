package member

import (
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/units"
)

// A member that gets a snapshot needs the entries that are written while it receives and installs
// it. If the leader compacted them, the member would need another snapshot, and never catch up. So
// a leader delays the compaction of its log for members that are catching up.

const (
	retentionInterval = time.Second      // between two checks of a delayed compaction
	maxSilence        = 30 * time.Second // how long a lagging member may be silent; enough for a restart
	maxStandstill     = 10 * time.Minute // how long a lagging member may make no progress, as in a repair
)

// Surroundings holds the conditions that decide whether a leader delays log compaction for lagging members: the free
// disk space, and which members are under repair.
type Surroundings struct {
	Free, Total int64            // space for the data directory, in bytes; 0 if unknown
	Repairing   []cluster.NodeID // members that take no part while they repair their data
}

// retention decides when the log is compacted.
type retention struct {
	*shared
	current *heldSnapshot // the newest snapshot, which only Snapshots changes

	due       uint64 // the log should be compacted up to this index; 0 if it has been
	checking  bool
	nextCheck uint64 // tick of the next check
	lagging   map[cluster.NodeID]*laggingMember
}

// laggingMember tracks a follower until it has caught up. Tracking begins when the follower is sent a snapshot, repairs
// its data, or needs more log than the leader can keep.
type laggingMember struct {
	after    uint64 // see [replica.Follower]
	advanced uint64 // tick at which after changed, or a snapshot was in transit
	seen     uint64 // tick at which the member was last known to run, although it didn't respond to raft
	exceeded event.Reason
}

func (r *retention) track(id cluster.NodeID) *laggingMember {
	if r.lagging[id] == nil {
		r.lagging[id] = &laggingMember{advanced: r.ticks, seen: r.ticks}
	}
	return r.lagging[id]
}

// compactLog compacts the log up to index, as soon as no member needs the entries.
func (r *retention) compactLog(index uint64) {
	r.due, r.nextCheck = index, 0
	r.check()
}

// check runs after each tick. It continues a delayed compaction.
func (r *retention) check() {
	if r.checking || r.ticks < r.nextCheck || r.due == 0 && len(r.lagging) == 0 {
		return
	}
	r.nextCheck = r.ticks + r.cfg.ticksIn(retentionInterval)
	if r.cfg.Surroundings == nil || !slices.ContainsFunc(r.rep.Followers(), r.needsDueEntries) {
		r.retainOrCompact(Surroundings{})
		return
	}
	r.checking = true
	var around Surroundings
	r.runtime.Later(func() { around = r.cfg.Surroundings() }, func() {
		r.checking = false
		r.retainOrCompact(around)
	})
}

// needsDueEntries reports whether the follower f could catch up from the log now, but not after the pending
// compaction.
func (r *retention) needsDueEntries(f replica.Follower) bool {
	return f.After < r.due && f.After+1 >= r.disk.Log.FirstIndex()
}

// retainOrCompact compacts the log, but retains the entries that followers need to catch up, space permitting.
func (r *retention) retainOrCompact(around Surroundings) {
	followers := r.rep.Followers()
	r.updateLagging(followers, around.Repairing)
	// Compact at most through r.due, and less if a lagging follower needs the entries. A local snapshot covers r.due,
	// so this member never loses an entry that it needs for a restart.
	through := r.due
	for _, f := range followers {
		if !r.needsDueEntries(f) || !r.catchesUp(f) {
			continue
		}
		// Stop keeping entries for the follower if they take too much space. The follower can still get a snapshot,
		// whereas a leader with a full disk can't write at all.
		if why := r.exceedsLimit(f, around); why.Code != "" {
			r.track(f.ID).exceeded = diagnose.About(f.ID, "", why)
			continue
		}
		through = min(through, f.After)
	}
	first, complete := r.disk.Log.FirstIndex(), through == r.due
	// A compaction may cost a sync, so skip a partial compaction that would free less than SnapshotLogBytes.
	if through >= first && (complete || r.logBytes(first-1, through) >= r.cfg.SnapshotLogBytes) {
		r.runtime.Append(AppendJob{Compact: through})
	}
	if complete {
		r.due = 0
	}
}

// updateLagging records the progress of the lagging members, and forgets those that have caught
// up or are gone.
func (r *retention) updateLagging(followers []replica.Follower, repairing []cluster.NodeID) {
	still := map[cluster.NodeID]*laggingMember{}
	for _, f := range followers {
		if f.Receiving || slices.Contains(repairing, f.ID) {
			r.track(f.ID).seen = r.ticks
		}
		l := r.lagging[f.ID]
		if l == nil || f.Replicating && f.After >= r.current.snap.Index ||
			min(f.SilentTicks, r.ticks-l.seen) > r.cfg.ticksIn(maxSilence) {
			continue
		}
		if f.Receiving || f.After != l.after {
			l.after, l.advanced = f.After, r.ticks
		}
		still[f.ID] = l
	}
	r.lagging = still
}

// catchesUp reports whether f is expected to catch up if the log is kept for it.
func (r *retention) catchesUp(f replica.Follower) bool {
	l := r.lagging[f.ID]
	return f.Advancing || l != nil && r.ticks-l.advanced <= r.cfg.ticksIn(maxStandstill)
}

// exceedsLimit checks whether keeping the log entries that follower f needs would take too much disk space. It returns
// the reason if so, and the zero Reason otherwise.
//
// The limit is normally twice the snapshot size. A follower can catch up only if it receives data faster than the log
// grows, so the log grows by less than one snapshot size during the transfer. The other half of the limit covers the
// time spent installing the snapshot.
func (r *retention) exceedsLimit(f replica.Follower, around Surroundings) event.Reason {
	kept := r.logBytes(f.After, r.due)
	limit := max(2*r.current.snap.Size(), 4*r.cfg.SnapshotLogBytes)
	switch name, self := r.view.Name(f.ID), r.cfg.Self.Name; {
	case around.Total > 0 && around.Free < max(kept, min(around.Total/5, 2<<30)):
		return diagnose.LogNotKeptNoRoom(name, self, units.Bytes(around.Free))
	case kept > limit:
		return diagnose.LogNotKept(name, units.Bytes(limit), self)
	}
	return event.Reason{}
}

// logBytes returns the total size of the log entries in the index range (after, through].
func (r *retention) logBytes(after, through uint64) int64 {
	return r.disk.Log.BytesAfter(after) - r.disk.Log.BytesAfter(through)
}

func (r *retention) why() (out []event.Reason) {
	for _, id := range slices.Sorted(maps.Keys(r.lagging)) {
		if why := r.lagging[id].exceeded; why.Code != "" {
			out = append(out, why)
		}
	}
	return out
}
