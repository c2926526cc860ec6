package wire

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// Divergence is the evidence that a cluster has lost committed entries: the logs of its members, sorted by ID.
// Members that have halted because of such a loss merge each other's evidence, so that all of them name the same log
// to keep.
type Divergence []MemberLog

// MemberLog is the summary of one member's log, with that member's name and address.
type MemberLog struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	Addr string         `json:"addr"`
	Log  LogSummary     `json:"log"`

	NoData bool `json:"witness,omitempty"` // the log has no commands, so the cluster can't continue from it
}

// maxMemberLogs limits the number of members whose logs a [Divergence] describes.
const maxMemberLogs = 128

// Merge returns a copy of d with the given logs added or updated, and reports whether anything changed.
func (d Divergence) Merge(logs ...MemberLog) (_ Divergence, changed bool) {
	d = slices.Clone(d)
	for _, x := range logs {
		i, found := slices.BinarySearchFunc(d, x, func(a, b MemberLog) int { return cmp.Compare(a.ID, b.ID) })
		switch {
		case found && compareProgress(x.Log, d[i].Log) > 0:
			// Replace a log summary only with a newer one, so that the result doesn't depend on the order of merges.
			d[i], changed = x, true
		case !found && len(d) < maxMemberLogs:
			d, changed = slices.Insert(d, i, x), true
		}
	}
	return d, changed
}

// compareProgress orders two summaries of one member's log by commit index, last entry and number of terms.
func compareProgress(a, b LogSummary) int {
	return cmp.Or(cmp.Compare(a.Commit, b.Commit), compareEnds(a, b), cmp.Compare(len(a.Spans), len(b.Spans)))
}

// compareEnds orders logs as an election does (Raft thesis, section 3.6.1).
func compareEnds(a, b LogSummary) int {
	return cmp.Or(cmp.Compare(a.Last().Term, b.Last().Term), cmp.Compare(a.Last().Last, b.Last().Last))
}

// Keep returns the log from which the cluster should continue. That is normally [Divergence.WithLostEntries], but if
// that log belongs to a member without data, Keep chooses among the members with data. d must not be empty.
func (d Divergence) Keep() MemberLog {
	best := d.WithLostEntries()
	if withData := slices.DeleteFunc(slices.Clone(d), func(x MemberLog) bool { return x.NoData }); best.NoData && len(withData) > 0 {
		return withData.WithLostEntries()
	}
	return best
}

// WithLostEntries picks a log that still has the committed entries that other members lost. It prefers members that
// store data, and then the most up-to-date log. d must not be empty.
func (d Divergence) WithLostEntries() MemberLog {
	// The highest term may not mark the best log: members that lost entries raise their term by electing a new leader.
	best := d.original()
	committed := best.Log.Committed()
	for _, x := range d {
		// A log that has the last committed entry also has all earlier ones (Raft thesis, section 3.5).
		have, want := x.Log.Through(committed.Commit).Last(), committed.Last()
		better := !x.NoData && (best.NoData || compareEnds(x.Log, best.Log) > 0)
		if have.Last == want.Last && have.Term == want.Term && committed.DiffersAt(x.Log) == 0 && better {
			best = x
			best.Log.Commit = max(best.Log.Commit, committed.Commit)
		}
	}
	return best
}

// original returns a log that has lost no committed entries. If there are several, the highest commit index wins.
func (d Divergence) original() MemberLog {
	candidates := slices.DeleteFunc(slices.Clone(d), func(x MemberLog) bool { return len(d.lacking(x)) == 0 })
	if len(candidates) == 0 {
		candidates = d
	}
	best := candidates[0]
	for _, x := range candidates[1:] {
		if x.Log.Supersedes(best.Log) {
			best = x
		}
	}
	return best
}

// lacking returns the logs that conflict with x's committed entries.
func (d Divergence) lacking(x MemberLog) Divergence {
	committed := x.Log.Committed()
	return slices.DeleteFunc(slices.Clone(d), func(o MemberLog) bool { return committed.DiffersAt(o.Log) == 0 })
}

// Supersedes reports whether s wins over o when their committed entries conflict.
//
// At the first difference, the log with the earlier term is taken to be the original, because members that lost entries
// had to hold an election before writing new ones. If the terms don't decide, the log with more committed entries wins.
func (s LogSummary) Supersedes(o LogSummary) bool {
	s, o = s.Committed(), o.Committed()
	switch index := s.DiffersAt(o); {
	case index > 0 && index == o.laterTermAt(s):
		return true
	case index > 0 && index == s.laterTermAt(o):
		return false
	}
	return s.Commit > o.Commit
}
