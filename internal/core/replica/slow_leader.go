package replica

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
)

// A slow disk on the leader slows down every write, even if the followers' disks are fast. So the leader transfers
// leadership after maxSlowWrites consecutive slow writes, unless the other members take more than half as long.

const maxSlowWrites = 10

// slowWrites counts the slow writes of a leader.
type slowWrites struct {
	count int    // in a row
	last  uint64 // tick at which the last of them ended
	took  uint64 // sum of their durations in ticks

	// probed is the index that was the leader's last at tick probedAt. timeOtherVoters measures how long the other
	// voters take to store that entry.
	probed, probedAt uint64
}

// timeOtherVoters resets the count of slow writes unless the other voters store entries in less than half the leader's
// time. Even if all disks are equally fast, the leader's can finish last many times in a row. A leader calls
// timeOtherVoters at each tick.
func (t *transfers) timeOtherVoters() {
	switch s := &t.slowWrites; {
	case s.count == 0:
	case t.othersStored(s.probed):
		s.probed, s.probedAt = t.last, t.tick
	case 2*(t.tick-s.probedAt)*uint64(s.count) >= s.took:
		*s = slowWrites{}
	}
}

// noteWrite counts a write to the log if it was slow, and hands leadership over after too
// many slow ones in a row. took is the duration of the write in ticks. Only a leader calls
// noteWrite.
func (t *transfers) noteWrite(a Append, took uint64) {
	s := &t.slowWrites
	if len(a.Entries) == 0 || s.last == t.tick {
		return // writes that end at the same tick were written together
	}
	through := a.Entries[len(a.Entries)-1].GetIndex()
	if took <= t.stallTicks/4 || !t.othersStored(through) {
		*s = slowWrites{}
		return
	}
	s.count, s.last, s.took = s.count+1, t.tick, s.took+took
	if s.count >= maxSlowWrites {
		t.handOverToFaster()
	}
}

// handOverToFaster transfers leadership to the voter that stores entries fastest,
// unless the policy prefers this leader's zone.
func (t *transfers) handOverToFaster() {
	if t.active() || t.membership.Policy.Paused != "" {
		return
	}
	self, _ := t.membership.Member(t.cfg.Self.ID)
	policy := t.policy()
	to := t.nextLeader(func(m membership.MemberState) bool {
		return !m.ApplyStalled && policy.ZoneRank(m.Member.Zone) <= policy.ZoneRank(self.Zone)
	})
	if to.ID == 0 {
		return
	}
	t.event(event.LeaderSlow{To: to.ID, Name: to.Name, Writes: t.slowWrites.count,
		Took: t.millis(t.slowWrites.took) / int64(t.slowWrites.count)})
	t.slowWrites = slowWrites{}
	t.start(to.ID)
}
