package wire

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"slices"
)

// LogSummary records the term of each entry in a member's log, including compacted entries. Members compare their
// summaries to detect lost committed entries.
type LogSummary struct {
	Commit uint64     // highest index that is known to be committed
	Spans  []TermSpan // ascending by index and by term; nothing is known about the indexes between them
}

// TermSpan says that the entries First to Last have the same term.
type TermSpan struct {
	First, Last, Term uint64
	// Leader identifies the process that led the term, or is 0 if unknown. The term alone is ambiguous: voters that
	// have forgotten their votes can elect a second leader in the same term, and it writes different entries.
	Leader uint64
}

// MaxSpans is the number of terms that a [LogSummary] holds. The oldest are dropped.
const MaxSpans = 128

// IsZero reports whether s describes no entries.
func (s LogSummary) IsZero() bool { return len(s.Spans) == 0 }

// Last returns the range of entries in the log's last term, or the zero TermSpan if s is empty.
func (s LogSummary) Last() TermSpan {
	if s.IsZero() {
		return TermSpan{}
	}
	return s.Spans[len(s.Spans)-1]
}

// Through returns a copy of s without the entries above index.
func (s LogSummary) Through(index uint64) LogSummary {
	n := len(s.Spans)
	for n > 0 && s.Spans[n-1].First > index {
		n--
	}
	out := LogSummary{Commit: min(s.Commit, index), Spans: slices.Clone(s.Spans[:n])}
	if n > 0 {
		out.Spans[n-1].Last = min(out.Spans[n-1].Last, index)
	}
	return out
}

// Committed returns a copy of s without the entries that are not known to be committed.
func (s LogSummary) Committed() LogSummary { return s.Through(s.Commit) }

// Extend appends the span x to s, modifying s.Spans in place. Indexes and terms must not decrease.
func (s *LogSummary) Extend(x TermSpan) {
	if n := len(s.Spans); n > 0 && s.Spans[n-1].Term == x.Term {
		s.Spans[n-1].Last = x.Last
		return
	}
	if len(s.Spans) == MaxSpans {
		s.Spans = slices.Delete(s.Spans, 0, 1)
	}
	s.Spans = append(s.Spans, x)
}

// LeaderOf returns [TermSpan.Leader] for a term, or 0.
func (s LogSummary) LeaderOf(term uint64) uint64 {
	for _, x := range slices.Backward(s.Spans) {
		if x.Term == term {
			return x.Leader
		}
	}
	return 0
}

// DiffersAt returns the lowest index at which the two logs are known to have different entries,
// or 0 if one may be a prefix of the other.
func (s LogSummary) DiffersAt(o LogSummary) uint64 {
	var lowest uint64
	for _, index := range []uint64{s.laterTermAt(o), o.laterTermAt(s), s.secondLeaderAt(o)} {
		if index > 0 && (lowest == 0 || index < lowest) {
			lowest = index
		}
	}
	return lowest
}

// Contradicts reports whether the two logs have different committed entries, or entries from two leaders of the same
// term. Within one cluster, that can happen only if a disk has lost data.
func (s LogSummary) Contradicts(o LogSummary) bool {
	// Uncommitted entries may legitimately differ after a leader change, so compare only committed ones. The exception
	// is evidence of two leaders in one term, which Raft rules out for all entries.
	return s.secondLeaderAt(o) > 0 || s.Committed().DiffersAt(o.Committed()) > 0
}

// laterTermAt returns the lowest index at which s is known to have a higher term than o, or 0. Where o has a gap, the
// term of the entry after the gap is used as an upper bound, because terms never decrease along a log.
func (s LogSummary) laterTermAt(o LogSummary) uint64 {
	rest := o.Spans
	for _, x := range s.Spans {
		for len(rest) > 0 && rest[0].Last < x.First {
			rest = rest[1:]
		}
		if len(rest) > 0 && rest[0].Term < x.Term {
			return x.First
		}
	}
	return 0
}

// secondLeaderAt returns the first index of the first term that had different leaders in the two
// logs, or 0.
func (s LogSummary) secondLeaderAt(o LogSummary) uint64 {
	rest := o.Spans
	for _, x := range s.Spans {
		for len(rest) > 0 && rest[0].Term < x.Term {
			rest = rest[1:]
		}
		if len(rest) > 0 && rest[0].Term == x.Term && x.Leader != 0 && rest[0].Leader != 0 && rest[0].Leader != x.Leader {
			return min(x.First, rest[0].First)
		}
	}
	return 0
}

// Encode returns s as a sequence of uvarints: the commit index, and the four fields of each span.
func (s LogSummary) Encode() []byte {
	b := binary.AppendUvarint(nil, s.Commit)
	for _, x := range s.Spans {
		for _, n := range [...]uint64{x.First, x.Last, x.Term, x.Leader} {
			b = binary.AppendUvarint(b, n)
		}
	}
	return b
}

var errLogSummary = errors.New("invalid summary of a log")

// DecodeLogSummary decodes the result of [LogSummary.Encode].
func DecodeLogSummary(b []byte) (LogSummary, error) {
	var numbers []uint64
	for len(b) > 0 {
		x, size := binary.Uvarint(b)
		if size <= 0 || len(numbers) > 4*MaxSpans {
			return LogSummary{}, errLogSummary
		}
		numbers, b = append(numbers, x), b[size:]
	}
	if len(numbers)%4 != 1 {
		return LogSummary{}, errLogSummary
	}
	s := LogSummary{Commit: numbers[0]}
	for n := range slices.Chunk(numbers[1:], 4) {
		x, before := TermSpan{First: n[0], Last: n[1], Term: n[2], Leader: n[3]}, s.Last()
		// Reject spans that are out of order. Comparing them could report a false conflict and halt the cluster.
		if x.First <= before.Last || x.Last < x.First || x.Term <= before.Term {
			return LogSummary{}, errLogSummary
		}
		s.Spans = append(s.Spans, x)
	}
	return s, nil
}

// MarshalText implements [encoding.TextMarshaler].
func (s LogSummary) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, s.Encode()), nil
}

// UnmarshalText implements [encoding.TextUnmarshaler].
func (s *LogSummary) UnmarshalText(text []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	if err == nil {
		*s, err = DecodeLogSummary(b)
	}
	return err
}
