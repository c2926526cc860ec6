package raftlog

import "math"

// Doubt says that the log may lack entries at its end that were synced, and so may have been
// acknowledged. The zero value means that the log is complete.
type Doubt struct {
	// Term and Index bound what may have been lost: before the loss, the log was at most as up to date as a log that
	// ends in this entry (Raft thesis, section 3.6.1). Index is math.MaxUint64 if only the term is known.
	Term, Index uint64
	// Damaged is set if a crash during a write can't explain the loss.
	Damaged bool
}

// within reports whether a log that ends in the entry m is at least as up to date as the damaged log can have been.
func (d Doubt) within(m Mark) bool { return m.Term > d.Term || m.Term == d.Term && m.Index >= d.Index }

// merge combines two possible losses at the end of the log, d and e, into one [Doubt] that covers both.
func (d Doubt) merge(e Doubt) Doubt {
	if d.within(Mark{Index: e.Index, Term: e.Term}) {
		d.Term, d.Index = e.Term, e.Index
	}
	d.Damaged = d.Damaged || e.Damaged
	return d
}

// Doubt returns which entries the log may have lost at its end. The result stays the same across restarts, until the
// synced log is as up to date as it can have been before the loss, or until [Log.EndDoubt] is called.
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
	// The entries that make the log complete must be durable before the summary file says that it is.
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

// endDoubtIfCovered marks the log as complete if it is again as up to date as it can have been before it lost its
// end. All records must be synced.
func (l *Log) endDoubtIfCovered() {
	if l.doubt != (Doubt{}) && l.doubt.within(l.x.end()) {
		l.clearDoubt()
	}
}

// end returns the index and the term of the last entry.
func (x *index) end() Mark { return Mark{Index: x.last(), Term: x.term(x.last())} }

// recoverDoubt finds out whether synced entries may be missing at the end of the log, and sets l.doubt. It also
// restores a term and a vote that were lost with them. s has read the newest segment.
func (l *Log) recoverDoubt(s *scanner) error {
	sum, err := l.readSummary()
	if err != nil {
		return err
	}
	t, err := s.examineTail()
	if err != nil {
		return err
	}
	// Remember a loss that an earlier start has found. That start has dropped the bad record, so the segments look
	// complete now.
	l.summary.saved, l.doubt = sum, sum.doubt
	missing := sum.seq >= s.seq // the first missing record was synced
	l.torn = l.torn || missing || l.doubt != Doubt{}
	if !missing && t.empty {
		return nil
	}
	// The lost record may have held a vote that was sent. Without it, this member could vote twice in that term.
	l.x.hard = sum.restoreVote(l.x.hard)
	// The summary file stores each term before an entry is acknowledged in it, so no lost entry has a later term.
	d := Doubt{Term: max(l.x.hard.GetTerm(), l.x.end().Term), Index: math.MaxUint64, Damaged: missing || t.damaged}
	// A damaged log record whose checksum matches after one byte is corrected shows which entries it held. That gives
	// the exact former end of the log only if no other record is lost.
	if t.known && sum.seq <= s.seq {
		if t.last == (Mark{}) {
			return nil // the only lost record had no entries
		}
		d.Term, d.Index = t.last.Term, t.last.Index
	}
	l.doubt = l.doubt.merge(d)
	return nil
}
