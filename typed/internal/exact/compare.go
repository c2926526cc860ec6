package exact

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/big"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// Level says which differences between a value and its copy count; each level counts more than the one before.
// Fields that are tagged `json:"-"`, functions, channels and the types of package sync never count.
type Level int

const (
	// NoLoss is the level of comparison that looks only for lost data: exported fields that have become empty,
	// entries of maps that are gone, and invalid UTF-8 that was replaced. A type with an unmarshaling method but no
	// marshaling method is assumed to empty its fields on purpose.
	NoLoss Level = iota

	// Equivalent counts all differences but these, which few encodings avoid: a slice that is nil instead of empty
	// or the reverse, a nil map that has become empty, and time zones. A type with unexported fields or its own
	// encoding is compared by its Equal method if it has one. Otherwise an unexported field is left out if it may be
	// a cache that was not built yet, or if it is a structure whose shape depends on its history, such as a tree.
	Equivalent

	// Same is like Equivalent, but counts nil and empty, and time zones.
	Same

	// identical is like Same, but compares all unexported fields, and calls no Equal method.
	identical
)

// Rules configures a comparison.
type Rules struct {
	Level        Level
	Shared       Shared // of the original; the copy must share the same parts
	ExportedOnly bool   // leave out the unexported fields, and call no Equal method

	// Sample, if not 0, limits the comparison to about that many elements of each map or slice, including nested
	// ones. Shared is then not needed. Unexported pointers, slices and maps are left out, and Equal is not called.
	Sample int
}

// Compare returns an error with the path of a difference between two values of one type. If partial is true,
// it has left out unexported fields that may hold data.
func (r Rules) Compare(original, copied any) (partial bool, err error) {
	t, v := root(original)
	return r.compare(t, v, reflect.ValueOf(copied).Elem())
}

func (r Rules) compare(t *typeInfo, a, b reflect.Value) (partial bool, err error) {
	defer Recover(&err)
	c := comparer{Rules: r, budget: r.Sample}
	if err = c.value(t, a, b); err == nil && r.Sample > 0 {
		err = c.sampleKeepsParts()
	}
	return c.partial, err
}

// ErrUnshared means that two references share memory in the original value, but not in its copy. No hash shows that
// difference.
var ErrUnshared = errors.New("the copy no longer shares this memory with another field; store a clone or a key")

var (
	errChanged = errors.New("the copy has another value")
	errLost    = errors.New("the value is lost")
	errNil     = errors.New("the copy is nil instead of empty, or the reverse")
	errSampled = errors.New("enough elements were compared")
)

type comparer struct {
	Rules
	copies  map[span]uintptr // the address of the copy of each shared region
	entered map[span]bool    // the references that may occur again, and have been compared
	decodes bool             // the nearest enclosing type with methods has only one that decodes
	hidden  bool             // within an unexported field
	budget  int              // the part of Sample for the current value
	depth   int
	partial bool
}

// changedIf returns errChanged if the values differ and the comparison's [Level] includes such a difference.
func (c *comparer) changedIf(differ bool) error {
	if differ && c.Level > NoLoss {
		return errChanged
	}
	return nil
}

// value compares the original a with the copy b. Both are addressable.
func (c *comparer) value(t *typeInfo, a, b reflect.Value) error {
	switch {
	case t.kind == reflect.String:
		differ := a.String() != b.String()
		if differ && !utf8.ValidString(a.String()) && !(c.hidden && b.Len() == 0) {
			return ErrInvalidUTF8
		}
		return c.changedIf(differ)
	case a.CanFloat():
		x, y := a.Float(), b.Float()
		return c.changedIf(x != y && !(math.IsNaN(x) && math.IsNaN(y)) || c.Level >= Same && math.Signbit(x) != math.Signbit(y))
	case t.kind <= reflect.Complex128:
		return c.changedIf(!a.Equal(b))
	case t.typ == timeType:
		x, y := *a.Addr().Interface().(*time.Time), *b.Addr().Interface().(*time.Time)
		return c.changedIf(!x.Equal(y) || c.Level >= Same && !sameZone(x, y))
	case t.comparison != nil && (c.Sample == 0 || len(t.encoded) == 0): // a protobuf message may be large
		return c.changedIf(c.Level > NoLoss && !t.comparison(a, b))
	case t.equal != nil && !c.ExportedOnly && c.Sample == 0 && (c.Level == Equivalent || c.Level == Same && !t.complete):
		return c.changedIf(!t.equal(a, b))
	case c.depth == maxDepth:
		return errTooDeep
	}
	c.depth++
	defer func(decodes bool) { c.depth, c.decodes = c.depth-1, decodes }(c.decodes)
	if t.methods != nil {
		c.decodes = !t.marshals
	}
	switch t.kind {
	case reflect.Struct:
		return c.fields(t, a, b)
	case reflect.Array:
		return c.elements(t, a, b)
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return c.reference(t, a, b)
	case reflect.Interface:
		if a.IsNil() || b.IsNil() || a.Elem().Type() != b.Elem().Type() {
			return c.changedIf(!a.IsNil() || !b.IsNil())
		}
		t = infoOf(a.Elem().Type())
		x, y := t.zero(), t.zero()
		x.Set(a.Elem())
		y.Set(b.Elem())
		return c.value(t, x, y)
	}
	return nil
}

func (c *comparer) reference(t *typeInfo, a, b reflect.Value) error {
	switch {
	case t.kind == reflect.Pointer && (a.IsNil() || b.IsNil()):
		return c.changedIf(a.IsNil() != b.IsNil())
	case t.kind == reflect.Pointer:
	case t.kind == reflect.Map && a.Len() > b.Len() && !c.hidden:
		return errors.New("entries of the map are lost")
	case a.Len() != b.Len():
		return c.changedIf(true)
	case a.IsNil() != b.IsNil() && !c.hidden && (c.Level >= Same || c.Level == Equivalent && t.kind == reflect.Map && b.IsNil()):
		return errNil
	}
	if s, ok := spanOf(t, a); ok {
		if first, err := c.enter(t, s, b.Pointer()); !first {
			return err
		}
	}
	switch {
	case a.Pointer() == b.Pointer():
		return nil
	case t.kind == reflect.Pointer:
		return c.value(t.elem, a.Elem(), b.Elem())
	case t.kind == reflect.Map:
		return c.entries(t, a, b)
	}
	return c.elements(t, a, b)
}

// enter checks that the copy of the pointer, slice or map s shares memory as s does. It reports whether the content of
// s has yet to be compared.
func (c *comparer) enter(t *typeInfo, s span, copied uintptr) (bool, error) {
	whole, mustShare := s, !c.hidden && c.Sample > 0
	if r := c.Shared[s]; r != nil && (!c.hidden || t.isRecord()) {
		whole, mustShare = r.span, true
	}
	if !mustShare && !t.recursive {
		return true, nil
	}
	if c.entered == nil {
		c.entered, c.copies = map[span]bool{}, map[span]uintptr{}
	}
	if mustShare {
		start := copied - (s.start - whole.start)
		if first, seen := c.copies[whole]; seen && first != start {
			return false, ErrUnshared
		}
		c.copies[whole] = start
	}
	if c.entered[s] || c.Sample > 0 && t.recursive && len(c.entered) > 4*c.Sample {
		return false, nil
	}
	c.entered[s] = true
	return true, nil
}

// sampleKeepsParts returns an error if two of the compared pointers or slices overlap in memory, and their copies don't
// overlap in the same way.
func (c *comparer) sampleKeepsParts() error {
	var last span // of the spans so far, the one that ends last
	for _, s := range slices.SortedFunc(maps.Keys(c.copies), byStart) {
		if s.start < last.end && c.copies[s]-s.start != c.copies[last]-last.start {
			return ErrUnshared
		}
		if s.end > last.end {
			last = s
		}
	}
	return nil
}

// sample returns how many of n elements are compared, and divides the remaining sample size among them.
func (c *comparer) sample(n int) int {
	if c.Sample > 0 && n > 0 {
		n = min(n, c.budget)
		c.budget /= n
	}
	return n
}

func (c *comparer) setBudget(budget int) { c.budget = budget }

func (c *comparer) elements(t *typeInfo, a, b reflect.Value) error {
	defer c.setBudget(c.budget)
	n := c.sample(a.Len())
	if t.isBytes {
		return c.changedIf(!bytes.Equal(a.Bytes()[:n], b.Bytes()[:n]))
	}
	for i := range n {
		if n < a.Len() {
			i = a.Len() - 1 - i*(a.Len()/n) // evenly spread, from the newest element
		}
		if err := c.value(t.elem, a.Index(i), b.Index(i)); err != nil {
			return inElement(i, err)
		}
	}
	return nil
}

func (c *comparer) entries(t *typeInfo, a, b reflect.Value) error {
	defer c.setBudget(c.budget)
	left, copied := c.sample(a.Len()), t.elem.zero()
	err := t.eachEntry(a, func(key, value reflect.Value) error {
		if left--; left < 0 {
			return errSampled
		}
		switch found := b.MapIndex(key); {
		case found.IsValid():
			copied.Set(found)
			return c.value(t.elem, value, copied)
		case t.key.kind == reflect.String && !utf8.ValidString(key.String()):
			return ErrInvalidUTF8
		case t.key.kind == reflect.Pointer:
			c.partial = true // the copy has other addresses
		case c.Level > NoLoss:
			return errors.New("the copy lacks a key of the map; use keys that are equal after decoding, such as times in UTC")
		}
		return nil
	})
	if errors.Is(err, errSampled) {
		return nil
	}
	return err
}

func (c *comparer) fields(t *typeInfo, a, b reflect.Value) error {
	for _, f := range t.declared {
		var err error
		switch x, y := f.of(a), f.of(b); {
		case f.hidden && !c.hidden:
			err = c.hiddenField(t, f, x, y)
		case c.Level == NoLoss && !c.hidden && !c.decodes && f.holdsData() && isEmpty(y) && !isEmpty(x):
			err = errLost
		default:
			err = c.value(f.typeInfo, x, y)
		}
		if err != nil {
			return inField(f.name, err)
		}
	}
	return nil
}

// holdsData reports whether a comparison should report lost data if a value of type t is empty in the copy but not in
// the original. It is false for a struct with exported fields, because each field is checked.
func (t *typeInfo) holdsData() bool {
	return t.kind != reflect.Func && t.kind != reflect.Chan && t.kind != reflect.Interface && len(t.encoded) == 0
}

// hiddenField compares the unexported field f of a struct of type t.
func (c *comparer) hiddenField(t *typeInfo, f *field, a, b reflect.Value) error {
	// A container from a library has more fields that depend on its history, such as the seed of a skip list.
	isContainer := t.linked && !t.encodesItself() && len(t.encoded) == 0
	notSampled := c.Sample > 0 && (f.isReference() || t.equal != nil || t.comparison != nil)
	if c.ExportedOnly || notSampled || c.Level != identical && (f.linked || isContainer) {
		c.partial = true
		return nil
	}
	mayBeCache := f.isReference() && (f.kind != reflect.Pointer || f.elem.kind == reflect.Struct)
	if c.Level != identical && mayBeCache && isEmpty(a) {
		return nil
	}
	c.hidden = true
	err := c.value(f.typeInfo, a, b)
	c.hidden = false
	if errors.Is(err, errChanged) {
		return fmt.Errorf("%w; if that is harmless, tag the field `json:\"-\"`, or give %v an Equal method", errChanged, t.typ)
	}
	return err
}

func (t *typeInfo) encodesItself() bool { return t.methods != nil || Implements[binaryCoder](t.typ) }

// equalMethod returns a function that calls the Equal method of the struct t. It returns nil if there is no such
// method, or if the exported fields show the whole value: an Equal method may compare only IDs.
func equalMethod(t *typeInfo) func(a, b reflect.Value) bool {
	pointer := reflect.PointerTo(t.typ)
	m, ok := pointer.MethodByName("Equal")
	switch {
	case !ok || m.Type.NumIn() != 2 || m.Type.NumOut() != 1 || m.Type.Out(0).Kind() != reflect.Bool:
	case !t.encodesItself() && !slices.ContainsFunc(t.declared, func(f *field) bool { return f.hidden }):
	case m.Type.In(1) == pointer:
		return func(a, b reflect.Value) bool { return m.Func.Call([]reflect.Value{a.Addr(), b.Addr()})[0].Bool() }
	case m.Type.In(1) == t.typ:
		return func(a, b reflect.Value) bool { return m.Func.Call([]reflect.Value{a.Addr(), b})[0].Bool() }
	}
	return nil
}

// knownComparison returns the comparison for a common type whose unexported fields differ between equal values.
// It returns nil for other types.
func knownComparison(t reflect.Type) func(a, b reflect.Value) bool {
	switch {
	case t == reflect.TypeFor[big.Int]():
		return byPointers(func(a, b *big.Int) bool { return a.Cmp(b) == 0 })
	case t == reflect.TypeFor[big.Rat]():
		return byPointers(func(a, b *big.Rat) bool { return a.Cmp(b) == 0 })
	case t == reflect.TypeFor[big.Float]():
		return byPointers(func(a, b *big.Float) bool { return a.Cmp(b) == 0 && a.Prec() == b.Prec() && a.Mode() == b.Mode() })
	case t == reflect.TypeFor[time.Location]():
		return byPointers(func(a, b *time.Location) bool { return a.String() == b.String() })
	case t.Kind() != reflect.Struct:
	case t.PkgPath() == "sync":
		return func(_, _ reflect.Value) bool { return true }
	case Implements[proto.Message](t) && t.NumField() > 0 && t.Field(0).Name == "state": // generated, not embedded
		return byPointers(proto.Equal)
	}
	return nil
}

func byPointers[P any](equal func(a, b P) bool) func(a, b reflect.Value) bool {
	return func(a, b reflect.Value) bool { return equal(a.Addr().Interface().(P), b.Addr().Interface().(P)) }
}
