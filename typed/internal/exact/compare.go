package exact

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"
	"unicode/utf8"
)

// Level is the strictness with which a value is compared with its copy. Each level is stricter than the one before.
type Level int

const (
	// NoLoss is the level of comparison that looks only for lost data: exported fields that have become empty,
	// entries of maps that are gone, and invalid UTF-8 that was replaced. A type with an unmarshaling method but no
	// marshaling method is assumed to empty its fields on purpose.
	NoLoss Level = iota

	// Equivalent reports every difference except three that few encodings preserve: a nil versus an empty slice, a nil
	// map that has become empty, and the sign of zero. See proof.go for how unexported fields are compared.
	Equivalent

	// Same is like Equivalent, but tells -0 from 0, and nil from empty in exported fields.
	Same

	// identical is like Same, but doesn't call the application's Equal or Hash methods.
	identical
)

// Rules configures a comparison.
type Rules struct {
	Level        Level
	Shared       Shared // of the original; if it is set, the comparison needs less time and memory
	ExportedOnly bool   // ignore unexported fields and shared memory, and call no Equal or Hash method of the program
	Fingerprint  uint64 // if it is not 0, the copy must have this [Fingerprint]
}

// Compare returns nil only if it can show that two values of the same type are equal. Otherwise the error has the path
// of the difference.
func (r Rules) Compare(original, copied any) error {
	t, a := root(original)
	b := reflect.ValueOf(copied).Elem()
	private, err := r.compare(t, a, b)
	if private && t.hash != nil && !t.proves {
		t = new(*t) // the Hash method of a state is the proof for all of its parts
		t.proves, t.equal = true, nil
		private, err = r.compare(t, a, b)
	}
	if private {
		return fmt.Errorf("%w; correct the encoding if it loses data, or else give the type that encodes it %s", err, remedies)
	} else if err == nil && r.Fingerprint != 0 && Fingerprint(copied) != r.Fingerprint {
		return ErrChanged
	}
	return err
}

// compare compares a and b once. private reports whether the difference is in private memory; see proof.go.
func (r Rules) compare(t *typeInfo, a, b reflect.Value) (private bool, err error) {
	defer Recover(&err)
	c := comparer{Rules: r, tracks: (t.references || t.recursive) && r.Level > NoLoss && !r.ExportedOnly}
	c.strict = !r.ExportedOnly && (r.Level == Equivalent || r.Level == Same)
	if !t.visible {
		c.Shared = nil // it lacks the references in private memory
	}
	if c.tracks {
		c.links.add(span{a.UnsafeAddr(), a.UnsafeAddr() + t.typ.Size()}, b.UnsafeAddr())
	}
	if err = c.value(t, a, b); err == nil && c.tracks && (!c.links.sort() || c.scans) {
		c.second, c.entered, c.place = true, nil, place{}
		err = c.value(t, a, b)
	}
	return c.private && c.strict, err
}

var (
	errChanged = errors.New("the copy has another value")
	errLost    = errors.New("the value is lost")
	errNil     = errors.New("the copy is nil instead of empty, or the reverse")
	errZone    = errors.New("the copy has another time zone; store times in UTC")
)

// A comparer checks that a copy has the same data as the original, and the same aliasing among its pointers, slices and
// maps. The first pass compares the data and records addresses. A second pass runs only if needed to identify a field
// that lost its aliasing, or to check aliasing within unexported fields.
type comparer struct {
	Rules
	walk
	links  links
	strict bool // the comparison must prove equality
	tracks bool // the copy must share memory as the original does
	scans  bool // the first pass has skipped private memory that may hold references
	second bool

	place
	private bool // the difference is in private memory
}

// place holds the properties of the enclosing fields and types that affect how a nested value is compared.
type place struct {
	decodes bool // the nearest outer type with methods has only one that decodes
	covered bool // an outer type brings the proof for private memory
	hidden  bool // the value is directly in an unexported field, or with NoLoss anywhere below one
	inside  bool // the value is anywhere in private memory
}

// errIf returns err if differ is true. At level NoLoss, which checks only for lost data, it always returns nil.
func (c *comparer) errIf(differ bool, err error) error {
	if differ && c.Level > NoLoss {
		return err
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
		return c.errIf(differ, errChanged)
	case a.CanFloat():
		return c.float(a.Float(), b.Float())
	case a.CanComplex():
		return cmp.Or(c.float(real(a.Complex()), real(b.Complex())), c.float(imag(a.Complex()), imag(b.Complex())))
	case t.kind < reflect.Float32:
		return c.errIf(!a.Equal(b), errChanged)
	case t.typ == timeType:
		x, y := *(*time.Time)(a.Addr().UnsafePointer()), *(*time.Time)(b.Addr().UnsafePointer())
		return cmp.Or(c.errIf(!x.Equal(y), errChanged), c.errIf(!sameZone(x, y), errZone))
	case t.kind == reflect.Func, t.kind == reflect.Chan && a.Len() == 0: // they hold no data
		return nil
	case t.isUnreadable():
		return c.errIf(c.strict && !c.covered && a.Pointer() != b.Pointer(), errChanged)
	case t.isConcurrent() && c.strict:
		x, y := c.load(a), c.load(b)
		t, a := root(&x)
		return c.value(t, a, reflect.ValueOf(&y).Elem())
	case t.kind == reflect.Interface && (a.IsNil() || b.IsNil() || a.Elem().Type() != b.Elem().Type()):
		return c.errIf(!a.IsNil() || !b.IsNil(), errChanged)
	case t.isReference():
		if enter, err := c.reference(t, a, b); !enter {
			return err
		}
	}
	if t.isBytes {
		return c.errIf(!bytes.Equal(a.Bytes(), b.Bytes()), errChanged)
	}
	return c.parts(t, a, b)
}

func (c *comparer) float(x, y float64) error {
	return c.errIf(cmp.Compare(x, y) != 0 || c.Level >= Same && x == 0 && math.Signbit(x) != math.Signbit(y), errChanged)
}

// reference compares the nilness, length and aliasing of two pointers, slices or maps, and reports whether their
// contents must be compared too.
func (c *comparer) reference(t *typeInfo, a, b reflect.Value) (enter bool, err error) {
	switch {
	case t.kind == reflect.Pointer && (a.IsNil() || b.IsNil()):
		return false, c.errIf(a.IsNil() != b.IsNil(), errChanged)
	case t.kind == reflect.Pointer:
	case t.kind == reflect.Map && a.Len() > b.Len() && !c.hidden:
		return false, errors.New("entries of the map are lost")
	case a.Len() != b.Len():
		return false, c.errIf(true, errChanged)
	case a.IsNil() != b.IsNil():
		differ := c.Level >= Same && !c.hidden || t.kind == reflect.Map && b.IsNil()
		return false, c.errIf(differ && !(c.inside && c.strict), errNil)
	}
	if s, ok := spanOf(t, a); ok {
		if err := c.track(s, b.Pointer()); err != nil {
			return false, err
		}
	}
	return a.Pointer() != b.Pointer() && c.isNew(t, a), nil
}

// track records that the memory s has its copy at the given address. The second pass checks the address instead.
func (c *comparer) track(s span, copied uintptr) error {
	switch {
	case !c.tracks || c.Shared != nil && c.Shared[s] == nil:
	case !c.second:
		c.links.add(s, copied)
	case !c.links.keeps(s, copied):
		return ErrUnshared
	}
	return nil
}

// parts compares a and b recursively, through their fields, elements or pointers, and then with their Equal and Hash
// methods.
func (c *comparer) parts(t *typeInfo, a, b reflect.Value) error {
	at, proves := c.place, t.proves && (c.strict || t.known)
	at.covered = at.covered || proves
	if t.hasJSONMethods() {
		at.decodes = !t.marshals
	}
	var entry reflect.Value
	err := c.each(t, a, !c.ExportedOnly, func(p part) error {
		switch c.place = at; t.kind {
		case reflect.Struct:
			return c.field(p.field, p.v, p.field.of(b))
		case reflect.Pointer, reflect.Interface:
			return c.value(p.t, p.v, addressable(b.Elem()))
		case reflect.Slice, reflect.Array:
			return c.value(p.t, p.v, b.Index(p.index))
		}
		found := b.MapIndex(p.key)
		if !found.IsValid() && t.key.kind == reflect.String && !utf8.ValidString(p.key.String()) {
			return ErrInvalidUTF8
		} else if !found.IsValid() {
			return c.errIf(true, errors.New("the copy lacks a key of the map; use keys without pointers, and times in UTC"))
		} else if !entry.IsValid() {
			entry = p.t.zero()
		}
		entry.Set(found)
		return c.value(p.t, p.v, entry)
	})
	if err == nil && proves && !c.second && c.Level > NoLoss {
		return t.prove(a, b)
	}
	return err
}

func (c *comparer) field(f *field, a, b reflect.Value) error {
	c.inside = c.inside || f.private
	switch c.hidden = f.hidden || c.hidden && c.Level == NoLoss; {
	case f.private && c.covered:
		scan := c.strict && f.holdsRecords
		if c.scans = c.scans || scan; scan && c.second {
			return c.links.comparePrivate(&c.walk, f.typeInfo, a, b)
		}
		return nil
	case c.Level == NoLoss && f.hidden && f.linked:
		return nil
	case c.Level == NoLoss && !c.hidden && !c.decodes && f.holdsData() && isEmpty(b) && !isEmpty(a):
		return errLost
	}
	err := c.value(f.typeInfo, a, b)
	c.private = c.private || err != nil && f.private
	return err
}

// holdsData reports whether emptying a value of type t counts as data loss. It returns false for structs with exported
// fields, which are checked field by field instead.
func (t *typeInfo) holdsData() bool {
	return !t.isUnreadable() && t.kind != reflect.Interface && len(t.encoded) == 0
}
