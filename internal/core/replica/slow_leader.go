package replica

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
)

// A leader whose disk is slow, but has not stalled, makes every write of the cluster
// slow, even if all other disks are quick. After maxSlowWrites slow writes in a row it
// transfers leadership. If the other disks are as slow, it goes on leading.

const maxSlowWrites = 10

// slowWrites counts the slow writes of a leader.
type slowWrites struct {
	count int    // in a row
	last  uint64 // tick at which the last of them ended
	took  uint64 // sum of their durations in ticks
}

// noteWrite counts a write to the log if it was slow, and hands leadership over after too
// many slow ones in a row. took is the duration of the write in ticks. Only a leader calls
// noteWrite.
func (r *Replica) noteWrite(a Append, took uint64) {
	s := &r.slowWrites
	if len(a.Entries) == 0 || s.last == r.tick {
		return // writes that end at the same tick were written together
	}
	through := a.Entries[len(a.Entries)-1].GetIndex()
	if took <= r.workers.log.limit/4 || !r.othersStored(through) {
		*s = slowWrites{}
		return
	}
	s.count, s.last, s.took = s.count+1, r.tick, s.took+took
	if s.count >= maxSlowWrites {
		r.handOverToFaster()
	}
}

// handOverToFaster transfers leadership to the voter that stores entries fastest,
// unless the policy prefers this leader's zone.
func (r *Replica) handOverToFaster() {
	if r.transferring() || r.membership.Policy.Paused != "" {
		return
	}
	self, _ := r.membership.Member(r.cfg.Self.ID)
	policy := r.policy()
	to := r.nextLeader(func(m membership.MemberState) bool {
		return !m.ApplyStalled && policy.ZoneRank(m.Member.Zone) <= policy.ZoneRank(self.Zone)
	})
	if to.ID == 0 {
		return
	}
	r.event(event.LeaderSlow{To: to.ID, Name: to.Name, Writes: r.slowWrites.count,
		Took: r.millis(r.slowWrites.took) / int64(r.slowWrites.count)})
	r.slowWrites = slowWrites{}
	r.transferTo(to.ID)
}
