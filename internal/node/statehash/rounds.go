package statehash

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/statemachine"
)

// keptRounds is how many recent rounds of state hash comparison are kept.
const keptRounds = 8

// rounds holds the members' state hashes from recent rounds, and the differences found. In a round, all members hash
// their state at the same log index.
type rounds struct {
	self  cluster.NodeID
	guard *compare.Guard

	mu       sync.Mutex
	byIndex  map[uint64]*round
	findings compare.Findings
	// wrongAt is the last log index at which a member's state hash was found to be wrong. undecidedAt is the last index
	// at which the hashes differed without showing which member is wrong.
	wrongAt, undecidedAt uint64
	majority             []string // names of the members that agreed at wrongAt
}

// round holds the members' state hashes at one log index. It includes only members with the same features as this one.
type round struct {
	summaries map[cluster.NodeID]statemachine.Summary
	hashed    time.Time // when this member finished its hash; zero if it has none
}

// sums returns the members' state hashes, omitting any that were computed by a different method than self's.
func (r *round) sums(self cluster.NodeID) map[cluster.NodeID]uint64 {
	sums := map[cluster.NodeID]uint64{}
	for id, s := range r.summaries {
		if sameMethod(s, r.summaries[self]) {
			sums[id] = s.Sum
		}
	}
	return sums
}

// add records a member's state hash at index. It returns the local hash at that index, or the zero value if there is
// none.
func (rs *rounds) add(id cluster.NodeID, index uint64, s statemachine.Summary) wire.StateHash {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.byIndex[index]
	if r == nil {
		r = &round{summaries: map[cluster.NodeID]statemachine.Summary{}}
		rs.byIndex[index] = r
	}
	r.summaries[id] = s
	if id == rs.self {
		r.hashed = time.Now()
	}
	if len(rs.byIndex) > keptRounds {
		delete(rs.byIndex, slices.Min(slices.Collect(maps.Keys(rs.byIndex))))
	}
	if r.hashed.IsZero() {
		return wire.StateHash{}
	}
	return toWire(index, r.summaries[rs.self])
}

// judge compares the members' state hashes, and records which members differ. It picks the newest log index for which
// this member has a hash and the others have had time to report theirs. It returns that index, and whether every member
// reported a hash.
func (rs *rounds) judge(members []cluster.MemberStatus) (index uint64, complete bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if e, wrong := rs.guard.Evidence(rs.self); wrong && !slices.Contains(rs.findings.Wrong, rs.self) { // found before this start
		rs.findings.Add(rs.self)
		rs.wrongAt = e.Index
		_, rs.majority = names(members, rs.findings.Wrong)
	}
	newerBegan := false
	for _, index := range slices.Backward(slices.Sorted(maps.Keys(rs.byIndex))) {
		r := rs.byIndex[index]
		if r.hashed.IsZero() || index < rs.wrongAt { // a replay of the log may repeat a round from before the difference
			continue
		}
		v := compare.Judge(members, r.sums(rs.self))
		complete := len(v.Compared) == len(members)
		switch {
		case len(v.Wrong) > 0 && !v.Undecided(): // no further hash can overturn a majority
			rs.wrongAt = index
			rs.majority, _ = names(members, v.Agreeing())
		case !complete && !newerBegan && time.Since(r.hashed) < member.CallTimeout:
			newerBegan = true
			continue
		case v.Undecided():
			rs.undecidedAt = index
		}
		rs.findings.Update(members, v)
		rs.guard.SetWrong(rs.findings.Wrong, compare.Evidence{Index: rs.wrongAt})
		return index, complete
	}
	return 0, false
}

// why returns a diagnostic if the members' states are known to differ.
func (rs *rounds) why(members []cluster.MemberStatus) []event.Reason {
	rs.judge(members)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	wrong, _ := names(members, rs.findings.Wrong)
	undecided, missing := names(members, rs.findings.Undecided)
	switch {
	case len(undecided) > 1 && len(missing) == 0: // an earlier majority, if there was one, no longer exists
		return []event.Reason{diagnose.StateDiffersNoMajority(undecided, rs.undecidedAt)}
	case len(wrong) > 0:
		return []event.Reason{diagnose.About(rs.findings.Wrong[0], "", diagnose.StateDiffers(wrong, rs.majority, rs.wrongAt))}
	case len(undecided) > 1:
		return []event.Reason{diagnose.StateDiffersUndecided(undecided, rs.undecidedAt, missing)}
	}
	return nil
}

// names splits the members' names into two sorted lists: the members in ids, and the rest.
func names(members []cluster.MemberStatus, ids []cluster.NodeID) (listed, others []string) {
	for _, m := range members {
		if slices.Contains(ids, m.ID) {
			listed = append(listed, m.Name)
		} else {
			others = append(others, m.Name)
		}
	}
	slices.Sort(listed)
	slices.Sort(others)
	return listed, others
}
