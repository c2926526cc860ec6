package raftlog

import "math"

// Doubt says that the log may lack entries at its end that were synced, and so may have been
// acknowledged. The zero value means that the log is complete.
type Doubt struct {
	// Term and Index are the limit of the doubt: before the loss, the log was at most as up to date as a
	// log that ends in this entry (Raft thesis, section 3.6.1). Index is math.MaxUint64 if only the term is known.
	Term, Index uint64
	// Damaged is set if a crash during a write can't explain the loss.
	Damaged bool
}

// within reports whether a log that ends in the entry m is at least as up to date as d's limit.
func (d Doubt) within(m Mark) bool { return m.Term > d.Term || m.Term == d.Term && m.Index >= d.Index }

// merge returns a Doubt that includes both d and e.
func (d Doubt) merge(e Doubt) Doubt {
	if d.within(Mark{Index: e.Index, Term: e.Term}) {
		d.Term, d.Index = e.Term, e.Index
	}
	d.Damaged = d.Damaged || e.Damaged
	return d
}

// Doubt returns which entries the log may have lost. The doubt lasts across restarts, until the synced
// log is as up to date as the doubt's limit, or until [Log.EndDoubt] is called.
func (l *Log) Doubt() Doubt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.doubt
}

// EndDoubt durably records that the log lacks no entry that was acknowledged. Only the goroutine that
// appends may call it.
func (l *Log) EndDoubt() error {
	if err := l.failure(); err != nil {
		return err
	}
	if err := l.sync(); err != nil {
		return err
	}
	l.clearDoubt()
	return l.updateSummary(false)
}

func (l *Log) clearDoubt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.doubt = Doubt{}
}

// endDoubtIfCovered ends the doubt if the log has reached its limit. All records must be synced.
func (l *Log) endDoubtIfCovered() {
	if l.doubt != (Doubt{}) && l.doubt.within(l.x.end()) {
		l.clearDoubt()
	}
}

// end returns the index and the term of the last entry.
func (x *index) end() Mark { return Mark{Index: x.last(), Term: x.term(x.last())} }

// recoverDoubt sets l.doubt, and restores a term and a vote that were lost with the end of the log.
// s has read the newest segment.
func (l *Log) recoverDoubt(s *scanner) error {
	sum, err := l.readSummary()
	if err != nil {
		return err
	}
	t, err := s.examineTail()
	if err != nil {
		return err
	}
	l.summary.saved, l.doubt = sum, sum.doubt
	missing := sum.seq >= s.seq // the first missing record was synced
	l.torn = l.torn || missing || l.doubt != Doubt{}
	if !missing && t.empty {
		return nil
	}
	l.x.hard = sum.restoreVote(l.x.hard)
	// The summary stores each term before an entry is acknowledged in it, so no lost entry has a later term.
	d := Doubt{Term: max(l.x.hard.GetTerm(), l.x.end().Term), Index: math.MaxUint64, Damaged: missing || t.damaged}
	if t.known && sum.seq <= s.seq {
		if t.last == (Mark{}) {
			return nil // the only lost record had no entries
		}
		d.Term, d.Index = t.last.Term, t.last.Index
	}
	l.doubt = l.doubt.merge(d)
	return nil
}
