// Package keyrange has the rules of etcd's range requests that the store, the server and the
// commands share: which keys a request selects, in which order, and at what cost in memory.
package keyrange

import (
	"bytes"
	"slices"
	"unsafe"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Span is a range of keys. The zero Span contains all keys.
type Span struct {
	From   []byte
	To     []byte // exclusive upper end; nil: none
	Single bool   // only the key From; To is ignored
}

// Of returns the span that a request's key and range_end select. As in etcd, an empty range_end means a single key, and
// "\x00" means no upper bound.
func Of(key, end []byte) Span {
	switch {
	case len(end) == 0:
		return Span{From: key, Single: true}
	case len(end) == 1 && end[0] == 0:
		return Span{From: key}
	}
	return Span{From: key, To: end}
}

// Prefix returns the keys that begin with prefix.
func Prefix(prefix []byte) Span {
	for i, b := range slices.Backward(prefix) {
		if b < 0xff {
			return Span{From: prefix, To: append(prefix[:i:i], b+1)}
		}
	}
	return Span{From: prefix}
}

// Intersect returns the intersection of s and t, which may be empty. Both must be ranges, not single keys.
func (s Span) Intersect(t Span) Span {
	if bytes.Compare(t.From, s.From) > 0 {
		s.From = t.From
	}
	if t.To != nil && reaches(s.To, t.To) {
		s.To = t.To
	}
	return s
}

// After returns the smallest key that is greater than key, in new memory.
func After(key []byte) []byte { return append(slices.Clip(key), 0) }

// End returns the range_end of a request for s, which must not be a single key.
func (s Span) End() []byte {
	if s.To == nil {
		return []byte{0}
	}
	return s.To
}

// Empty reports whether the span contains no key.
func (s Span) Empty() bool { return !s.Single && s.To != nil && bytes.Compare(s.From, s.To) >= 0 }

// Contains reports whether key is in the span.
func (s Span) Contains(key []byte) bool {
	if s.Single {
		return bytes.Equal(key, s.From)
	}
	return bytes.Compare(key, s.From) >= 0 && (s.To == nil || bytes.Compare(key, s.To) < 0)
}

// Spans is an immutable set of keys, stored as sorted ranges that neither overlap nor
// touch. No element has Single set.
type Spans []Span

// With returns the union of s and the given spans.
func (s Spans) With(more ...Span) Spans {
	if len(more) == 0 {
		return s
	}
	all := slices.Concat(s, more)
	for i, m := range all {
		if m.Single {
			all[i] = Span{From: m.From, To: After(m.From)}
		}
	}
	slices.SortFunc(all, func(a, b Span) int { return bytes.Compare(a.From, b.From) })
	set := all[:0]
	for _, next := range all {
		last := len(set) - 1
		switch {
		case next.Empty():
		case last < 0 || !reaches(set[last].To, next.From):
			set = append(set, next)
		case next.To == nil || !reaches(set[last].To, next.To):
			set[last].To = next.To
		}
	}
	return set
}

// reaches reports whether key <= to, where a nil upper bound is infinite. It is used to
// find spans that overlap or touch.
func reaches(to, key []byte) bool { return to == nil || bytes.Compare(key, to) <= 0 }

// Contains reports whether the set contains all keys of the span. As in etcd's
// permissions, a span that ends before it starts counts as its first key.
func (s Spans) Contains(span Span) bool {
	i, found := slices.BinarySearchFunc(s, span.From, func(s Span, from []byte) int { return bytes.Compare(s.From, from) })
	if !found {
		i--
	}
	if i < 0 || !s[i].Contains(span.From) {
		return false
	}
	return span.Single || s[i].To == nil || span.To != nil && bytes.Compare(span.To, s[i].To) <= 0
}

// Intersect returns the keys that are in both s and t.
func (s Spans) Intersect(t Spans) (both Spans) {
	for len(s) > 0 && len(t) > 0 {
		if s[0].To == nil || !reaches(t[0].To, s[0].To) {
			s, t = t, s // so that s[0] ends first
		}
		if part := s[0].Intersect(t[0]); !part.Empty() {
			both = append(both, part)
		}
		s = s[1:]
	}
	return both
}

// Granted returns the keys that the roles of u grant for reading and for writing. It skips roles that findRole doesn't
// find. The caller must check for the root role, which permits everything without listing it.
func Granted(u *authpb.User, findRole func(name string) (*authpb.Role, bool)) (read, write Spans) {
	byType := map[authpb.Permission_Type][]Span{}
	for _, name := range u.GetRoles() {
		role, _ := findRole(name)
		for _, p := range role.GetKeyPermission() {
			byType[p.GetPermType()] = append(byType[p.GetPermType()], Of(p.GetKey(), p.GetRangeEnd()))
		}
	}
	both := Spans(nil).With(byType[authpb.Permission_READWRITE]...)
	return both.With(byType[authpb.Permission_READ]...), both.With(byType[authpb.Permission_WRITE]...)
}

// InKeyOrder reports whether the response to r lists its keys in ascending order.
func InKeyOrder(r *pb.RangeRequest) bool {
	return r.GetSortTarget() == pb.RangeRequest_KEY && r.GetSortOrder() != pb.RangeRequest_DESCEND
}

// KeyBytes is the memory overhead of one key-value pair in a response, excluding the key and value bytes.
const KeyBytes = int(unsafe.Sizeof(mvccpb.KeyValue{}) + unsafe.Sizeof(&mvccpb.KeyValue{}))
