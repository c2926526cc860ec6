package raftlog

import "math"

// Doubt describes a possible loss of synced, and perhaps acknowledged, entries from the end of the log. The zero value
// means that the log is complete.
type Doubt struct {
	// Term and Index are an upper bound on the log's last entry before the loss, in Raft's "up to date" order (Raft
	// thesis, section 3.6.1). Index is math.MaxUint64 if only the term is known.
	Term, Index uint64
	// Damaged is set if the entries were lost to corruption, because a torn write can't explain the loss.
	Damaged bool
}

// within reports whether a log that ends in entry m is at least as up to date as any entry that may have been lost.
func (d Doubt) within(m Mark) bool { return m.Term > d.Term || m.Term == d.Term && m.Index >= d.Index }

// merge combines two possible losses at the end of the log, d and e, into one [Doubt] that covers both.
func (d Doubt) merge(e Doubt) Doubt {
	if d.within(Mark{Index: e.Index, Term: e.Term}) {
		d.Term, d.Index = e.Term, e.Index
	}
	d.Damaged = d.Damaged || e.Damaged
	return d
}

// Doubt describes the entries that may have been lost from the end of the log. This information survives restarts. It
// is cleared by [Log.EndDoubt], or once the synced log is at least as up to date as any of those entries.
func (l *Log) Doubt() Doubt {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.doubt
}

// EndDoubt durably records that the log holds every acknowledged entry, which clears [Log.Doubt]. Only the goroutine
// that appends may call it.
func (l *Log) EndDoubt() error {
	if err := l.failure(); err != nil {
		return err
	}
	// Sync the entries first, so that they are durable before the summary file declares the log complete.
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

// endDoubtIfCovered clears l.doubt once the log has regained all the entries that it may have lost. The caller must
// have synced the log.
func (l *Log) endDoubtIfCovered() {
	if l.doubt != (Doubt{}) && l.doubt.within(l.x.end()) {
		l.clearDoubt()
	}
}

// end returns the index and the term of the last entry.
func (x *index) end() Mark { return Mark{Index: x.last(), Term: x.term(x.last())} }

// recoverDoubt sets l.doubt if synced entries may be missing from the end of the log. It also restores any term and
// vote that were lost with them. s must have scanned the newest segment.
func (l *Log) recoverDoubt(s *scanner) error {
	sum, err := l.readSummary()
	if err != nil {
		return err
	}
	t, err := s.examineTail()
	if err != nil {
		return err
	}
	// Carry over any loss of entries that an earlier Open has recorded. That Open dropped the bad log record, so the
	// segments look complete now.
	l.summary.saved, l.doubt = sum, sum.doubt
	missing := sum.seq >= s.seq // the first missing record was synced
	l.torn = l.torn || missing || l.doubt != Doubt{}
	if !missing && t.empty {
		return nil
	}
	// Restore the vote from the summary file. If it was in the lost log record, this member could otherwise vote twice.
	l.x.hard = sum.restoreVote(l.x.hard)
	// Assume that any number of entries were lost, up to the latest known term. No acknowledged entry can have a later
	// term, because each term is written to the summary file before any of its entries is acknowledged.
	d := Doubt{Term: max(l.x.hard.GetTerm(), l.x.end().Term), Index: math.MaxUint64, Damaged: missing || t.damaged}
	// If only one record was lost, and examineTail reconstructed it by fixing a single byte, then the old end of the
	// log is known exactly: it is that record's last entry.
	if t.known && sum.seq <= s.seq {
		if t.last == (Mark{}) {
			return nil // the only lost record had no entries
		}
		d.Term, d.Index = t.last.Term, t.last.Index
	}
	l.doubt = l.doubt.merge(d)
	return nil
}
