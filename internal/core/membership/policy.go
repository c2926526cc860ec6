package membership

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
)

// Policy is a [cluster.Policy] with durations in ticks.
type Policy struct {
	TargetVoters       int      // desired number of voters; 0 means 5, an even number the odd one below it
	MinVoters          int      // no change leaves fewer voters; 0 means the cluster's size, or Target if that is less
	MinCopies          int      // number of voters with data that writes need
	StabilityTicks     int      // how long a learner must have responded before it is promoted; 0 means 10
	LearnerExpiryTicks int      // when a learner that never responded is removed; 0 means never
	DeadTicks          int      // when a silent voter is replaced by a learner; 0 means never
	RemoveTicks        int      // when a silent learner is removed if nothing depends on it; 0 means never
	LeaderZones        []string // preferred zones of the leader, best first
	VoterZones         []string // zones whose members may vote; empty means any
	AllVote            bool     // every member counts as a requested voter; see requested.go
	KeepLearners       bool     // RemoveTicks doesn't apply to a member that an operator has added as a learner

	// Tick is the length of a tick. It is used only to print durations in messages. If it
	// is 0, durations are printed in ticks.
	Tick cluster.Duration
}

// Defaults of a [cluster.Policy].
const (
	defaultStabilityTicks = 10
	defaultDeadAfter      = cluster.Duration(30 * time.Second)
	defaultRemoveAfter    = cluster.Duration(24 * time.Hour)
	defaultJoinExpiry     = cluster.Duration(10 * time.Minute)
)

// PolicyOf converts the durations of p to ticks of the given length, and fills in
// defaults. A nonzero duration becomes at least one tick.
func PolicyOf(p cluster.Policy, tick cluster.Duration) Policy {
	ticks := func(d, otherwise cluster.Duration) int {
		if d = cmp.Or(d, otherwise); d < 0 {
			return 0
		}
		return int(min((min(d, math.MaxInt64-tick)+tick-1)/tick, math.MaxInt32))
	}
	return Policy{
		TargetVoters:       p.TargetVoters,
		MinVoters:          p.Floor,
		MinCopies:          p.MinCopies,
		StabilityTicks:     ticks(p.Stability, defaultStabilityTicks*tick),
		LearnerExpiryTicks: ticks(p.JoinExpiry, defaultJoinExpiry),
		DeadTicks:          ticks(p.DeadAfter, defaultDeadAfter),
		RemoveTicks:        ticks(p.RemoveAfter, defaultRemoveAfter),
		LeaderZones:        p.LeaderZones,
		VoterZones:         p.VoterZones,
		AllVote:            p.AllVote,
		KeepLearners:       p.AllVote && p.RemoveAfter == 0, // as in etcd, unless remove-after is set
		Tick:               tick,
	}
}

// Target returns how many voters a cluster with the given member count should have: that count, capped at
// Policy.TargetVoters and rounded down to an odd number. With the default policy the result is 1, 3 or 5.
func Target(members int, p Policy) int {
	n := min(members, p.voterLimit())
	if n%2 == 0 {
		n--
	}
	return max(n, 1)
}

// voterLimit returns TargetVoters or its default.
func (p Policy) voterLimit() int {
	if p.AllVote {
		return p.requestLimit()
	}
	return cmp.Or(p.TargetVoters, cluster.DefaultTargetVoters)
}

// ZoneRank returns the index of zone in p.LeaderZones; lower is better. Unlisted zones all rank last.
func (p Policy) ZoneRank(zone string) int {
	if i := slices.Index(p.LeaderZones, zone); i >= 0 {
		return i
	}
	return len(p.LeaderZones)
}
