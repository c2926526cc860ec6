package member

import "time"

// Programs fence their writes to other systems with the term, so a cluster that is restored or re-formed must begin
// above every term of its predecessors. No file knows those terms: there were elections after the backup, and the
// same backup may have been restored before. Only the clock orders such clusters. So a recovered cluster takes its
// term from the clock, in microseconds. Elections raise the term far more slowly than that, so the clock is ahead of
// all terms again at the next recovery.

const (
	// maxClockTerm is the highest term that may be derived from a clock; it corresponds to the year 2112. It keeps
	// terms well below 2^53, the limit for exact integers in JavaScript and Prometheus.
	maxClockTerm = 1 << 52
	// unseenTerms is the minimum number of terms that a recovery skips if it can't derive the new term from the clock.
	unseenTerms = 1_000_000
	// termSkew is the tolerated difference between the terms that two founders derive from their clocks. Such a term
	// counts microseconds, so this allows a minute of clock skew.
	termSkew = uint64(time.Minute / time.Microsecond)
)

// recoveryTerm returns the first term of a cluster that is recovered at the given time. known is the highest term
// in the recovered data.
func recoveryTerm(known uint64, now time.Time) uint64 {
	// Ignore an implausible clock. Terms never decrease, so using it would keep later recoveries from being ordered by
	// time.
	if now.Unix() < 0 || now.After(time.UnixMicro(maxClockTerm)) {
		return known + unseenTerms
	}
	if term := uint64(now.UnixMicro()); term > max(known, unseenTerms) {
		return term
	}
	// The term derived from the clock is too low: either this clock is behind, or an earlier recovery's clock was
	// ahead. Skip ahead from the known term instead. Adding the time ensures that a later recovery of the same data
	// gets a higher term.
	return known + unseenTerms + uint64(now.UnixMilli())
}

// restoredTerm returns the initial Raft term that a node restored from a backup proposes for its new cluster, or 0 if
// the node was not restored.
func (s *State) restoredTerm(now time.Time) uint64 {
	if s.Restored == nil {
		return 0
	}
	return recoveryTerm(s.Restored.Term, now)
}

// foundingTerm returns this node's initial term in a cluster restored from a backup. All founders normally adopt the
// proposed term, since a founder with a higher one would depose the first leader. If the proposed term is too low, the
// node derives a term from its own clock.
func (s *State) foundingTerm(proposed uint64, now time.Time) uint64 {
	if own := s.restoredTerm(now); proposed <= s.Restored.Term || proposed+termSkew < own {
		return own // the proposer's clock is behind
	}
	return proposed
}
