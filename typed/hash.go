package typed

import (
	"bytes"
	"encoding"
	"encoding/json"
	"hash/crc32"
	"math"
	"reflect"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

// A hasher hashes a value by reflection. The hash doesn't depend on the order of maps or of
// fields. Zero, nil and empty values hash to 0 and add nothing to the hash of a struct, so the
// hash survives encodings that omit them, and new fields that are not used yet.
//
// The hashes of commands are stored in the log, and those of states are compared after a restart. So they
// must not change.
type hasher struct {
	// unordered makes the hash of a value that encodes itself depend only on how often each byte
	// occurs, because such a value may write a map in any order.
	unordered bool
	shallow   bool // leave out what is deeper than shallowDepth

	partial bool // a part of the value was left out
	endless bool // the value refers to itself or is too deep, and the hash is invalid
	depth   int
	known   map[pointed]uint64     // the hashes of deep pointers, which may be reached on many paths
	outer   map[reflect.Value]bool // the values below shallowDepth that are being hashed
}

const (
	// unlimited is the budget with which the whole value is hashed.
	unlimited = math.MaxInt
	// pauseBudget is the number of elements that are hashed while no command can be applied.
	pauseBudget = 100_000
	// bytesPerElement is the number of bytes of a string that count as one element.
	bytesPerElement = 256
	// maxDepth is the depth at which hashing gives up.
	maxDepth = 100_000
	// shallowDepth is the depth from which a hasher looks for cycles.
	shallowDepth = 24
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// mix returns a hash of two numbers.
func mix(a, b uint64) uint64 {
	x := (a+0x9e3779b97f4a7c15)*0xbf58476d1ce4e5b9 ^ b
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// hashBytes returns 0 if b is empty. It uses two CRCs, because processors compute them quickly.
func hashBytes(b []byte) uint64 {
	if len(b) == 0 {
		return 0
	}
	return mix(uint64(len(b)), uint64(crc32.Checksum(b, castagnoli))<<32|uint64(crc32.ChecksumIEEE(b)))
}

// hashString is FNV-1a for a short string, which it doesn't copy.
func hashString(s string) uint64 {
	if len(s) == 0 || len(s) > 64 {
		return hashBytes([]byte(s))
	}
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// share divides the number of elements that may be hashed among n parts of a value, and returns the number for one
// part.
func share(budget, n int) int {
	if budget == unlimited || n == 0 {
		return budget
	}
	return budget / n
}

// hash returns the hash of v. It visits about budget elements of maps and slices at most. The choice
// of these elements depends only on v, so that all members visit the same.
func (h *hasher) hash(v reflect.Value, budget int) uint64 {
	if !v.IsValid() || h.endless || h.shallow && h.depth == shallowDepth {
		return 0
	}
	h.depth++
	defer func() { h.depth-- }()
	if h.depth > shallowDepth && v.CanAddr() {
		if h.outer == nil {
			h.outer = map[reflect.Value]bool{}
		}
		h.endless, h.outer[v] = h.outer[v] || h.depth > maxDepth, true
		defer delete(h.outer, v)
	}
	layout := layoutOf(v.Type())
	if layout.encodesItself && v.CanInterface() {
		if sum, ok := h.hashEncoded(v, layout, budget); ok {
			return sum
		}
	}
	switch {
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat() && v.Float() != 0:
		return math.Float64bits(v.Float())
	}
	var sum uint64
	switch v.Kind() {
	case reflect.Bool:
		if v.Bool() {
			return 1
		}
	case reflect.String:
		return hashString(v.String()[:h.prefix(v.Len(), budget)])
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return 0
		}
		if budget == 0 && layoutOf(v.Elem().Type()).containers > 0 {
			h.partial = true
			return 0
		}
		sum = h.hashPointed(v.Elem(), budget)
		if !h.unordered {
			return mix(1, sum) // a pointer to an empty struct often selects the kind of a command
		}
	case reflect.Struct:
		return h.hashFields(v, layout, budget)
	case reflect.Slice, reflect.Array:
		return h.hashElements(v, budget)
	case reflect.Map:
		return h.hashMap(v, budget)
	}
	return sum
}

// pointed is a value behind a pointer, with the number of its elements that may be hashed.
type pointed struct {
	value  reflect.Value
	budget int
}

func (h *hasher) hashPointed(v reflect.Value, budget int) uint64 {
	if h.shallow || h.depth < shallowDepth/2 || !v.CanAddr() {
		return h.hash(v, budget)
	}
	sum, ok := h.known[pointed{v, budget}]
	if !ok {
		if sum = h.hash(v, budget); h.known == nil {
			h.known = map[pointed]uint64{}
		}
		h.known[pointed{v, budget}] = sum
	}
	return sum
}

func (h *hasher) hashFields(v reflect.Value, l *layout, budget int) (sum uint64) {
	if budget != unlimited {
		budget = share(budget, l.usedContainers(v))
	}
	for _, f := range l.fields {
		switch x := h.hash(v.Field(f.index), budget); {
		case x == 0:
		case h.unordered:
			sum += mix(f.jsonName, x)
		default:
			sum += mix(f.name, x)
		}
	}
	return sum
}

// prefix returns how many leading bytes of a value of n bytes go into its hash.
func (h *hasher) prefix(n, budget int) int {
	if n/bytesPerElement <= budget {
		return n
	}
	h.partial = true
	return (budget + 1) * bytesPerElement
}

// hashElements hashes a slice or an array. If it is too long, the last elements are hashed.
func (h *hasher) hashElements(v reflect.Value, budget int) uint64 {
	n := v.Len()
	var sum uint64
	if v.Kind() == reflect.Slice {
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return hashBytes(v.Bytes()[:h.prefix(n, budget)])
		}
		sum = uint64(n)
	}
	visited := min(n, budget)
	h.partial = h.partial || visited < n
	for i := n - visited; i < n; i++ {
		if x := h.hash(v.Index(i), share(budget, visited)); x != 0 {
			sum += mix(uint64(i), x)
		}
	}
	return sum
}

// hashMap hashes a map. If it is too large, only its length is hashed: finding the same few
// entries on all members would take a pass over all of them.
func (h *hasher) hashMap(v reflect.Value, budget int) uint64 {
	sum := uint64(v.Len())
	if v.Len() == 0 || v.Len() > budget {
		h.partial = h.partial || v.Len() > 0
		return sum
	}
	budget = share(budget, v.Len())
	key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
	for entry := v.MapRange(); !h.endless && entry.Next(); {
		key.SetIterKey(entry)
		value.SetIterValue(entry)
		sum += mix(h.hash(key, budget), h.hash(value, budget))
	}
	return sum
}

// hashEncoded hashes a value by its own encoding. Its fields may differ between equal values,
// as those of a balanced tree do. It returns false if the fields must be hashed instead, because the value can't be
// encoded, or because its encoding is only that of an embedded field.
func (h *hasher) hashEncoded(v reflect.Value, l *layout, budget int) (sum uint64, ok bool) {
	if !v.CanAddr() {
		addressable := reflect.New(v.Type()).Elem()
		addressable.Set(v)
		v = addressable
	}
	if t, ok := v.Addr().Interface().(*time.Time); ok {
		if t.IsZero() {
			return 0, true
		}
		return mix(uint64(t.Unix()), uint64(t.Nanosecond())), true
	}
	if _, isRaw := v.Addr().Interface().(*json.RawMessage); isRaw && h.unordered {
		return 0, false // nil and null have the same encoding
	}
	if budget != unlimited && remaining(v, max(budget, 1000)) < 0 {
		h.partial = true
		return 0, true
	}
	if !h.unordered && v.IsZero() {
		return 0, true
	}
	data, err := h.encode(v)
	if err != nil {
		return 0, false
	}
	if l.embedded >= 0 {
		if inner, err := h.encode(reflect.Indirect(v.Field(l.embedded))); err == nil && bytes.Equal(inner, data) {
			return 0, false
		}
	}
	if !h.unordered {
		return hashBytes(data), true
	}
	if bytes.Equal(data, l.zero()) {
		return 0, true // a new field that is not used yet
	}
	var counts [256]uint64
	for _, b := range data {
		counts[b]++
	}
	for b, n := range counts {
		if n > 0 {
			sum += mix(uint64(b), n)
		}
	}
	return sum, true
}

// encode returns the encoding of an addressable value that encodes itself.
func (h *hasher) encode(v reflect.Value) (_ []byte, err error) {
	defer exact.Recover(&err)
	binary, isBinary := v.Addr().Interface().(encoding.BinaryMarshaler)
	switch m := v.Addr().Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler:
		if !isBinary || h.depth > 1 { // as in newCoder
			return json.Marshal(m)
		}
	}
	return binary.MarshalBinary()
}

// remaining subtracts the size of v in elements from budget. It stops when the result is negative.
func remaining(v reflect.Value, budget int) int {
	switch v.Kind() {
	case reflect.String:
		budget -= v.Len() / bytesPerElement
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() && budget >= 0 {
			budget = remaining(v.Elem(), budget-1)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && v.Type() != timeType; i++ {
			budget = remaining(v.Field(i), budget)
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return budget - v.Len()/bytesPerElement
		}
		budget -= v.Len()
		for i := 0; i < v.Len() && budget >= 0; i++ {
			budget = remaining(v.Index(i), budget)
		}
	case reflect.Map:
		budget -= v.Len()
		for entry := v.MapRange(); budget >= 0 && entry.Next(); {
			budget = remaining(entry.Value(), budget)
		}
	}
	return budget
}
