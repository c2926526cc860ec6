package exact

import (
	"bytes"
	"cmp"
	"encoding"
	"errors"
	"hash/crc32"
	"math"
	"reflect"
	"slices"

	"google.golang.org/protobuf/proto"
)

const (
	// Unlimited, passed as the budget of [Hash], removes the limit on the number of elements that are hashed.
	Unlimited = math.MaxInt
	// PauseBudget limits the number of elements that are hashed when hashing blocks the apply function.
	PauseBudget = 100_000
	// bytesPerElement is how many bytes of a string count as one element towards the limit on hashed elements.
	bytesPerElement = 256
	// shallowDepth is the depth from which a hasher looks for cycles.
	shallowDepth = 24
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Mix returns a hash of two numbers.
func Mix(a, b uint64) uint64 {
	x := (a+0x9e3779b97f4a7c15)*0xbf58476d1ce4e5b9 ^ b
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// HashBytes returns a hash of b, or 0 if b is empty. It combines two CRCs, because processors compute them quickly.
func HashBytes(b []byte) uint64 {
	if len(b) == 0 {
		return 0
	}
	return Mix(uint64(len(b)), uint64(crc32.Checksum(b, castagnoli))<<32|uint64(crc32.ChecksumIEEE(b)))
}

// hashString returns a hash of s. It uses FNV-1a for a short string, to avoid a copy, and HashBytes otherwise.
func hashString(s string) uint64 {
	if len(s) == 0 || len(s) > 64 {
		return HashBytes([]byte(s))
	}
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// A hasher hashes a Go value, independently of map and field order. Zero, nil and empty values hash to 0 and don't
// affect a struct's hash, so an encoding may omit them, and a struct may gain unused fields. The algorithm must not
// change, because hashes are stored in the log and in the data directory.
type hasher struct {
	walk
	command  bool // see Digest
	sample   bool // see Sample
	shallow  bool // leave out what is deeper than shallowDepth
	anyOrder bool // the hashes of fields don't depend on the order of slices

	fingerprint bool // see Fingerprint

	cuts  int                     // how often the budget or the depth has left something out
	err   error                   // why the hash is invalid
	known map[pointed]pointedHash // the hashes of deep pointers, which may be reached on many paths
	outer map[reflect.Value]bool  // the values below shallowDepth that are being hashed
}

// scope holds the settings for hashing a nested value, which it inherits from the enclosing values.
type scope struct {
	budget   int          // the number of elements of maps and slices that may be visited
	private  bool         // private memory is hashed: it identifies a key, or is all that a command has
	covered  bool         // the Equal method of an outer type lets snapshots change private memory
	fields   *FieldHashes // gets the hash of the value; may be nil
	position uint64       // hash of the keys and indexes that lead to the value
}

type pointed struct {
	value reflect.Value
	scope
}

type pointedHash struct {
	sum uint64
	cut bool
}

// Hash returns the hash of a state, and the hashes of its fields. The parameter budget roughly limits how many map and
// slice elements are hashed; for equal states, the same elements are chosen. partial is true if some data was left out,
// because of that limit or because the state has a cycle.
func Hash(state any, budget int) (sum uint64, fields FieldHashes, partial bool, err error) {
	var h hasher
	if sum, err = h.root(state, scope{budget: budget, fields: &fields}); errors.Is(err, errTooDeep) {
		h, fields = hasher{shallow: true, cuts: 1}, FieldHashes{}
		sum, err = h.root(state, scope{budget: min(budget, PauseBudget), fields: &fields})
	}
	return sum, fields, h.cuts > 0, err
}

// Sample is a fast variant of [Hash] that never calls a type's own Hash method. It returns 0 on error, or if the hash
// may not cover any data, for example because the state has only unexported fields.
func Sample(state any, budget int) uint64 {
	h := hasher{sample: true, shallow: true}
	if sum, err := h.root(state, scope{budget: budget}); err == nil && (sum != 0 || infoOf(reflect.TypeOf(state)).visible) {
		return Mix(1, sum)
	}
	return 0
}

// Digest returns the hash of a command. For a value with a marshaling method, it hashes that method's output.
func Digest(command any) (uint64, error) {
	return (&hasher{command: true}).root(command, scope{budget: Unlimited})
}

func (h *hasher) root(value any, s scope) (sum uint64, err error) {
	defer Recover(&err)
	t, v := root(value)
	sum = h.value(t, v, s)
	return sum, h.err
}

// value returns the hash of v, which is addressable.
func (h *hasher) value(t *typeInfo, v reflect.Value, s scope) (sum uint64) {
	if h.err != nil || h.shallow && h.depth == shallowDepth {
		h.cut(s)
		return 0
	}
	if fields, position, cuts := s.fields, s.position, h.cuts; fields != nil && t.isLeaf() {
		s.fields, s.position = nil, 0
		sum = h.value(t, v, s)
		fields.add(position, sum)
		fields.partial = fields.partial || h.cuts > cuts
		return sum
	}
	if h.depth >= shallowDepth {
		if h.outer[v] || h.depth >= maxDepth/2 {
			h.err = errTooDeep
		}
		put(&h.outer, v, true)
		defer delete(h.outer, v)
	}
	if sum, ok := h.byMethods(t, v); ok {
		return sum
	}
	switch {
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat() && v.Float() != 0:
		return math.Float64bits(v.Float())
	case v.CanComplex() && v.Complex() != 0:
		return Mix(math.Float64bits(real(v.Complex())), math.Float64bits(imag(v.Complex())))
	case t.kind == reflect.Bool && v.Bool():
		return 1
	case t.kind == reflect.String:
		return hashString(v.String()[:h.prefix(v.Len(), s)])
	case t.kind == reflect.Slice && t.elem.kind == reflect.Uint8:
		return HashBytes(v.Bytes()[:h.prefix(v.Len(), s)])
	case h.fingerprint && t.isConcurrent():
		t, v := root(new(h.load(v)))
		return h.value(t, v, s)
	case h.fingerprint && t.known:
		return h.hashMessage(v.Addr().Interface().(proto.Message))
	case h.fingerprint && t.proves && !s.covered && !v.IsZero(): // only an Equal method covers its private memory
		h.err = errors.ErrUnsupported
	case t.kind == reflect.Struct:
		return h.fields(t, v, s)
	case h.fingerprint && t.kind == reflect.Pointer:
		return h.sum(t, v, s, func(p part) uint64 { return Mix(1, h.target(p, s)) })
	case t.kind == reflect.Pointer || t.kind == reflect.Interface:
		return h.sum(t, v, s, func(p part) uint64 { return h.target(p, s) })
	case t.elem != nil:
		return h.elements(t, v, s)
	}
	return 0
}

// sum adds up the hashes of the parts of v.
func (h *hasher) sum(t *typeInfo, v reflect.Value, s scope, hash func(part) uint64) (sum uint64) {
	err := h.each(t, v, s.private || t.isWrapper && !h.command, func(p part) error { sum += hash(p); return h.err })
	if err != nil {
		h.err = err
	}
	return sum
}

// cut records that the hash is partial, because a limit on size or depth has excluded some of a value.
func (h *hasher) cut(s scope) {
	if h.cuts++; s.fields != nil {
		s.fields.partial = true
	}
}

// prefix returns how many leading bytes of a value of n bytes go into its hash.
func (h *hasher) prefix(n int, s scope) int {
	if n/bytesPerElement <= s.budget {
		return n
	}
	h.cut(s)
	return (s.budget + 1) * bytesPerElement
}

// target hashes the value that a pointer or an interface refers to.
func (h *hasher) target(p part, s scope) uint64 {
	switch {
	case h.command:
		return Mix(1, h.value(p.t, p.v, s)) // a pointer to an empty struct often selects the kind of a command
	case s.budget == 0 && slices.ContainsFunc(p.t.declared, func(f *field) bool { return !f.flat }):
		h.cut(s)
		return 0
	case h.shallow || h.depth < shallowDepth/2 || s.fields != nil || !p.t.recursive || p.t.known:
		return h.value(p.t, p.v, s)
	}
	known, ok := h.known[pointed{p.v, s}]
	if before := h.cuts; !ok {
		known.sum = h.value(p.t, p.v, s)
		known.cut = h.cuts > before
		put(&h.known, pointed{p.v, s}, known)
	} else if known.cut {
		h.cut(s)
	}
	return known.sum
}

// hashes reports whether the field f of t goes into the hash of a state.
func (s scope) hashes(t *typeInfo, f *field) bool {
	return !f.private || t.known && !f.hidden || s.private || t.isWrapper && !s.covered
}

func (h *hasher) fields(t *typeInfo, v reflect.Value, s scope) uint64 {
	if s.budget != Unlimited {
		s.budget /= max(1, s.usedContainers(t, v))
	}
	s.private = s.private || h.command && t.methods != nil && t.methods[0] == gobMethod // its output varies for equal values
	if h.fingerprint {
		s.private = !s.covered && !t.proves
	}
	return h.sum(t, v, s, func(p part) uint64 {
		name := p.field.hashes[1]
		if h.command {
			name = p.field.hashes[0]
		} else if !s.hashes(t, p.field) {
			return 0
		}
		if x := h.value(p.t, p.v, s.enter(t, p.index)); x != 0 {
			return Mix(name, x)
		}
		return 0
	})
}

// usedContainers counts the nonempty container fields of the struct v. Empty ones are skipped so that adding an unused
// field in a new version doesn't change which elements are sampled for the hash.
func (s scope) usedContainers(t *typeInfo, v reflect.Value) (n int) {
	for _, f := range t.declared {
		switch {
		case f.flat || !s.hashes(t, f):
		case f.kind == reflect.Struct:
			n += min(1, s.usedContainers(f.typeInfo, f.of(v)))
		case f.kind == reflect.Array && f.typ.Len() > 0 || !isEmpty(f.of(v)):
			n++
		}
	}
	return n
}

// elements hashes a map, a slice or an array. If a slice exceeds the budget, only its last elements are hashed. If a
// map does, only its length is hashed: choosing the same few entries on all members would mean reading every entry.
func (h *hasher) elements(t *typeInfo, v reflect.Value, s scope) uint64 {
	var length uint64
	if t.kind != reflect.Array {
		length = uint64(v.Len())
	}
	first := max(0, v.Len()-s.budget)
	if first > 0 {
		if h.cut(s); t.kind == reflect.Map {
			return length
		}
		v = v.Slice(first, v.Len())
	}
	if s.budget != Unlimited {
		s.budget /= max(1, v.Len())
	}
	return length + h.sum(t, v, s, func(p part) uint64 {
		key, inner := uint64(first+p.index), s.enter(t, 0)
		if cuts := h.cuts; t.kind == reflect.Map {
			if key = h.value(t.key, p.key, scope{budget: s.budget, private: t.key.flat}); h.cuts > cuts {
				h.cut(s)
			}
		}
		if s.fields != nil && (t.kind == reflect.Map || !h.anyOrder) {
			inner.position = Mix(s.position, key)
		}
		if s.fields != nil && t.kind != reflect.Array {
			s.fields.sum += inner.position
		}
		if x := h.value(p.t, p.v, inner); x != 0 || t.kind == reflect.Map {
			return Mix(key, x)
		}
		return 0
	})
}

// byMethods hashes a value with its type's Hash or marshaling method. It returns false if the caller must hash the
// value's fields or elements instead.
func (h *hasher) byMethods(t *typeInfo, v reflect.Value) (sum uint64, ok bool) {
	var err error
	switch {
	case h.command && t.typ != timeType && (t.marshals || t.marshalsBinary):
		return h.encoded(t, v)
	case t.hashing == byParts, h.sample && t.hashing == byHash && !t.known, h.command && !t.known:
		return 0, false
	case t.known:
		sum, err = t.hash(v)
	case !v.IsZero():
		if sum, err = t.ownHash(v); err != nil && t.hashing == byText {
			return 0, false
		}
		sum -= t.zeroHash()
	}
	h.err = cmp.Or(h.err, err)
	return sum, true
}

// encoded hashes part of a command by marshaling it. It returns false if the marshaling method fails, or encodes only
// an embedded field.
func (h *hasher) encoded(t *typeInfo, v reflect.Value) (sum uint64, ok bool) {
	encode := func(v reflect.Value) (_ []byte, err error) {
		defer Recover(&err)
		if t := infoOf(v.Type()); t.marshals && (!t.marshalsBinary || h.depth > 0) {
			return jsonMethod.encode(v)
		}
		return v.Addr().Interface().(encoding.BinaryMarshaler).MarshalBinary()
	}
	if v.IsZero() {
		return 0, true
	}
	data, err := encode(v)
	if i := Embedded(t.typ, func(f reflect.Type) bool { return infoOf(f).marshals || infoOf(f).marshalsBinary }); i >= 0 {
		if inner, err := encode(reflect.Indirect(v.Field(i))); err == nil && bytes.Equal(inner, data) {
			return 0, false
		}
	}
	return HashBytes(data), err == nil
}
