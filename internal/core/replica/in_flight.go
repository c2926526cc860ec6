package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/network/wire"
)

// inFlight holds the sequence numbers of this member's commands that were proposed or forwarded to the leader, but are
// not yet known to be applied or dropped.
//
// Dropped commands are detected as entries are applied. A command can enter the log only in the term in which it was
// proposed or forwarded (see HandleForward), and each member's commands are logged in order. So a pending command was
// dropped if an entry of a later term, or a command with a higher number, is applied first.
type inFlight struct {
	*shared

	spans []span // ascending, none empty

	// unknownBelow marks the commands that were in flight when a snapshot was installed: those with lower sequence
	// numbers. The snapshot may include them, so they are never reported as dropped.
	unknownBelow uint64
}

// span is the range [first, end) of sequence numbers of commands that were proposed in
// one term.
type span struct{ term, first, end uint64 }

// add records that the command with sequence number seq was proposed in term. Neither
// value may decrease between calls.
func (f *inFlight) add(term, seq uint64) {
	if n := len(f.spans); n > 0 && f.spans[n-1].term == term && f.spans[n-1].end == seq {
		f.spans[n-1].end++
		return
	}
	f.spans = append(f.spans, span{term, seq, seq + 1})
}

// takeBefore removes and returns the sequence numbers of the commands that were
// proposed before the given term.
func (f *inFlight) takeBefore(term uint64) []span {
	n := 0
	for n < len(f.spans) && f.spans[n].term < term {
		n++
	}
	out := f.spans[:n]
	f.spans = f.spans[n:]
	return out
}

// takeApplied stops tracking the applied command seq and all earlier ones. It returns the earlier sequence numbers that
// were still in flight. It is on the hot path, and doesn't allocate if there are none.
func (f *inFlight) takeApplied(seq uint64) (below []span) {
	for len(f.spans) > 0 && f.spans[0].first <= seq {
		s := &f.spans[0]
		if s.first < seq {
			below = append(below, span{s.term, s.first, min(s.end, seq)})
		}
		if s.first = min(s.end, seq+1); s.first == s.end {
			f.spans = f.spans[1:]
		}
	}
	return below
}

// takeRange removes and returns the sequence numbers in the range [first, end).
func (f *inFlight) takeRange(first, end uint64) []span {
	var in, rest []span
	add := func(list []span, s span) []span {
		if s.first < s.end {
			return append(list, s)
		}
		return list
	}
	for _, s := range f.spans {
		rest = add(rest, span{s.term, s.first, min(s.end, first)})
		in = add(in, span{s.term, max(s.first, first), min(s.end, end)})
		rest = add(rest, span{s.term, max(s.first, end), s.end})
	}
	f.spans = rest
	return in
}

// resolve is called when e has been applied. It stops tracking this member's commands in e. Earlier commands that are
// still in flight can no longer be applied, so it reports them as dropped.
func (f *inFlight) resolve(e *raftpb.Entry) error {
	// Terms never decrease along the log. A command of an earlier term that has not been applied by now never will
	// be, so its caller may safely propose it again.
	f.reportDropped(f.takeBefore(e.GetTerm()), false)
	data := e.GetData()
	if len(f.spans) == 0 || e.GetType() != raftpb.EntryNormal || len(data) == 0 || wire.EntryKind(data[0]) != wire.EntryCommands {
		return nil
	}
	return wire.ReadCommands(data, func(id wire.RequestID, _ []byte) {
		if id.Origin == f.cfg.Self.ID {
			// This member's commands appear in the log in the order of their sequence numbers. So a command with a
			// lower number that is still in flight can no longer be applied: report it as dropped.
			f.reportDropped(f.takeApplied(id.Seq), false)
		}
	})
}

func (f *inFlight) reportDropped(spans []span, overloaded bool) {
	for _, s := range spans {
		// These commands were not seen in an applied entry, but may be in an installed snapshot. If they were
		// reported as dropped, their callers would retry, and they could be applied twice.
		for ; s.first < min(s.end, f.unknownBelow); s.first++ {
			f.out.Unknown = append(f.out.Unknown, s.first)
		}
		if s.first < s.end {
			f.out.Dropped = append(f.out.Dropped, Dropped{First: s.first, Count: s.end - s.first, Overloaded: overloaded})
		}
	}
}

// abandon reports the outcome as unknown for the commands in flight that were proposed before the given term.
func (f *inFlight) abandon(term uint64) {
	for _, s := range f.takeBefore(term) {
		for seq := s.first; seq < s.end; seq++ {
			f.out.Unknown = append(f.out.Unknown, seq)
		}
	}
}

// noteSnapshot records that the commands in flight may be contained in a snapshot that is being installed, so that
// they are never reported as dropped. term is the term of the snapshot's last entry.
func (f *inFlight) noteSnapshot(term uint64) {
	if len(f.spans) > 0 {
		f.unknownBelow = f.spans[len(f.spans)-1].end
		f.reportDropped(f.takeBefore(term), false)
	}
}
