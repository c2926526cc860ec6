// Package compare decides whether the members of a cluster hold the same data, and which of them is wrong.
//
// A [Survey] chooses the members that are asked for a hash, [Judge] counts the hashes, [Findings] remembers the
// differences, and a [Guard] keeps a wrong member from serving or spreading its data. The callers only supply the
// hashes: internal/node/statehash those of a program's state machine, and server/internal/service/maintenance those of
// the server's store, also for backups and migrations.
//
// # The rule
//
// A member is wrong if more than half of all voters share a hash, and the member has another.
//
//   - A silent voter counts towards the total, but for no hash. Any two majorities then have a voter in common, so two
//     members can't reach opposite verdicts on one state, whichever responses each has missed.
//   - Learners are judged, but don't count. A learner begins as a copy of the leader, so a wrong leader could otherwise
//     outvote the sound voters with its own copies.
//   - One or two voters can't outvote one of themselves. In such a cluster the learners count like voters.
//   - If hashes differ and none has a majority, as in a tie or between two members, the difference is reported and no
//     member is blamed. All members then keep serving, because the hash itself may be at fault.
//
// The majority can itself be wrong, for example if a state machine is not deterministic. So a verdict never stops a
// member or deletes its data. That is left to the operator.
//
// # When members are compared
//
// Three loops start comparisons. They share the rule above, but can't share a schedule:
//
//   - statehash.Hashes.Run compares a program's state machine, which can hash only its current state. So the leader
//     must append a log entry, at which all members hash.
//   - maintenance.HashMonitor.Run compares the server's store, which can hash a past revision, and so needs no log entry.
//     The members take turns, because the leader may run a release without this loop. The pause grows with the store.
//   - maintenance.HashService runs etcd's corruption check, if the operator asks for it. It calls the Monitor's comparison,
//     but at the operator's fixed interval, and even if the Monitor is off. It waits minutes for a slow member, and
//     raises the alarm CORRUPT, which stops all writes.
package compare

import (
	"slices"

	"github.com/musterhq/muster/cluster"
)

// Unknown is the ID that is reported as corrupt if the members' hashes differ and none has a majority. etcd's alarms
// use the same ID in that case.
const Unknown cluster.NodeID = 0

// Verdict is the result of comparing the members' hashes once. Members of different releases exchange it as JSON.
type Verdict struct {
	Compared []cluster.NodeID `json:"compared"` // the members that had a hash
	Wrong    []cluster.NodeID `json:"differ"`   // empty if the hashes are equal; only Unknown if none has a majority
}

// Undecided reports whether the hashes differ and none has a majority.
func (v Verdict) Undecided() bool { return slices.Contains(v.Wrong, Unknown) }

// Agreeing returns the compared members whose hashes match. It returns nil if the hashes differ and none has a
// majority.
func (v Verdict) Agreeing() []cluster.NodeID {
	if v.Undecided() {
		return nil
	}
	return without(v.Compared, v.Wrong)
}

// Judge compares hashes that were taken at the same log position. A member is wrong if its hash differs from the
// majority's; see the package comment. Judge ignores the hashes of nodes that are not among members.
func Judge(members []cluster.MemberStatus, hashes map[cluster.NodeID]uint64) Verdict {
	voters := countingMembers(members)
	var votes []uint64
	for _, id := range voters {
		if hash, ok := hashes[id]; ok {
			votes = append(votes, hash)
		}
	}
	right, decided := Majority(votes, len(voters))

	var v Verdict
	for _, m := range members {
		hash, ok := hashes[m.ID]
		if !ok {
			continue
		}
		v.Compared = append(v.Compared, m.ID)
		switch {
		case decided && hash != right:
			v.Wrong = append(v.Wrong, m.ID)
		case !decided && hash != hashes[v.Compared[0]]:
			v.Wrong = []cluster.NodeID{Unknown}
		}
	}
	return v
}

// Majority returns the value, if any, that appears in votes more than voters/2 times.
func Majority[T comparable](votes []T, voters int) (value T, ok bool) {
	count := map[T]int{}
	for _, vote := range votes {
		count[vote]++
		if count[vote] > voters/2 {
			return vote, true
		}
	}
	return value, false
}

// countingMembers returns the members whose hashes count towards a majority.
func countingMembers(members []cluster.MemberStatus) []cluster.NodeID {
	var all, voters []cluster.NodeID
	for _, m := range members {
		all = append(all, m.ID)
		if m.Role == cluster.Voter {
			voters = append(voters, m.ID)
		}
	}
	if len(voters) < 3 {
		return all
	}
	return voters
}

// missingVotes returns how many more votes the given members need to be a majority.
func missingVotes(members []cluster.MemberStatus, ids ...cluster.NodeID) int {
	voters := countingMembers(members)
	votes := len(voters) - len(without(voters, ids))
	return max(len(voters)/2+1-votes, 0)
}

// without returns a copy of ids that lacks the excluded ones.
func without(ids, excluded []cluster.NodeID) []cluster.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id cluster.NodeID) bool { return slices.Contains(excluded, id) })
}

// Findings holds the hash mismatches between members that no later comparison has resolved.
type Findings struct {
	Wrong     []cluster.NodeID // the members that differ from a majority
	Undecided []cluster.NodeID // members that differ among themselves, without a majority
}

// Add marks a member as wrong without a comparison, because it was wrong before its restart.
func (f *Findings) Add(id cluster.NodeID) {
	f.Wrong = append(without(f.Wrong, []cluster.NodeID{id}), id)
}

// Update merges the result of a hash comparison into f. A member stays marked as wrong until it agrees with a majority
// or leaves the cluster. If missing responses cleared the mark, a member with wrong data could lead again whenever a
// healthy one is down.
func (f *Findings) Update(members []cluster.MemberStatus, v Verdict) {
	hasLeft := func(id cluster.NodeID) bool {
		return !slices.ContainsFunc(members, func(m cluster.MemberStatus) bool { return m.ID == id })
	}
	f.Wrong, f.Undecided = slices.DeleteFunc(f.Wrong, hasLeft), slices.DeleteFunc(f.Undecided, hasLeft)
	if v.Undecided() {
		f.Undecided = slices.Clone(v.Compared)
		return
	}
	// Check that the members with matching hashes really are a majority before marking the others as wrong. v may come
	// from another member, which saw other voters.
	if missingVotes(members, v.Agreeing()...) == 0 {
		f.Wrong = append(without(f.Wrong, v.Compared), v.Wrong...)
	} else if len(v.Wrong) > 0 {
		f.Undecided = slices.Clone(v.Compared)
		return
	}
	if len(f.Undecided) < 2 || len(without(f.Undecided, v.Compared)) == 0 {
		f.Undecided = nil
	}
}
