package exact

import (
	"cmp"
	"fmt"
	"math/big"
	"net/url"
	"reflect"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
)

// In this package, "private memory" means the internals of a type: its unexported fields, and any tree or list nodes
// that such a type exports. Equal values may differ there, for example in the shape of a tree. A copy therefore counts
// as proven equal in two cases: the Equal or Hash method of an enclosing type says so, or the private memory is
// identical.

// remedies tells the user how to fix a field whose snapshots can't be verified.
const remedies = "the method Hash() uint64, which covers all of its data, or an Equal method; " +
	"if that type is from another module, wrap it, or tag the field that holds it `typed:\"json\"`; " +
	"tag an index `typed:\"derived\"`, and a cache `typed:\"-\"`"

// proof describes how to hash values of a type, and how to verify that a copy equals its original.
type proof struct {
	equal func(a, b reflect.Value) bool
	hash  func(reflect.Value) (uint64, error)
	known bool // this package supplies the two functions

	proves       bool // equal and hash are called, and the private memory is not compared
	isWrapper    bool // it encodes itself and has one field, which therefore holds data and no cache
	visible      bool // it contains no private memory and no interface
	holdsRecords bool // see links.comparePrivate
	hashing      hashing
	zeroHash     func() uint64
}

// hashing is a way to hash the values of a type.
type hashing int

const (
	byParts hashing = iota // without private memory
	byHash                 // proof.hash
	byText                 // the text of a single value, such as a decimal; it has no elements whose order could vary
)

var knownProofs = map[reflect.Type]proof{
	reflect.TypeFor[big.Int]():       byString(func(x *big.Int) string { return x.Text(16) }),
	reflect.TypeFor[big.Rat]():       byString((*big.Rat).String),
	reflect.TypeFor[big.Float]():     byString(func(x *big.Float) string { return fmt.Sprint(x.Prec(), x.Mode(), x.Text('p', 0)) }),
	reflect.TypeFor[time.Location](): byString(func(l *time.Location) string { return fmt.Sprint(l, time.Unix(0, 0).In(l)) }),
	reflect.TypeFor[url.Userinfo]():  byString((*url.Userinfo).String),
	timeType: {known: true, hash: func(v reflect.Value) (uint64, error) {
		if t := (*time.Time)(v.Addr().UnsafePointer()); !t.IsZero() {
			return Mix(uint64(t.Unix()), uint64(t.Nanosecond())), nil
		}
		return 0, nil
	}},
}

// byString returns a [proof] that hashes a value v of type T by hashing the string format(v).
func byString[T any](format func(*T) string) proof {
	zero, text := format(new(T)), func(v reflect.Value) string { return format(v.Addr().Interface().(*T)) }
	return proof{known: true, hash: func(v reflect.Value) (uint64, error) { return hashString(text(v)) - hashString(zero), nil }}
}

// isMessage reports whether t is a generated protobuf message. A struct that embeds one is not.
func isMessage(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && Implements[proto.Message](t) && t.NumField() > 0 && t.Field(0).Name == "state"
}

// HasHash reports whether t has a Hash method that [CallHash] can call.
func HasHash(t reflect.Type) bool {
	return Implements[interface{ Hash() uint64 }](t) || Implements[interface{ Hash() (uint64, error) }](t)
}

// CallHash calls the Hash method of a value.
func CallHash(value any) (_ uint64, err error) {
	defer Recover(&err)
	if v, ok := value.(interface{ Hash() uint64 }); ok {
		return v.Hash(), nil
	}
	return value.(interface{ Hash() (uint64, error) }).Hash()
}

func proofOf(t reflect.Type) proof {
	p, pointer := knownProofs[t], reflect.PointerTo(t)
	if HasHash(t) && Embedded(t, HasHash) < 0 { // a promoted method would ignore the other fields
		p.hash = func(v reflect.Value) (uint64, error) { return CallHash(v.Addr().Interface()) }
	}
	switch m, ok := pointer.MethodByName("Equal"); {
	case isMessage(t):
		return proof{known: true, equal: func(a, b reflect.Value) bool {
			return proto.Equal(a.Addr().Interface().(proto.Message), b.Addr().Interface().(proto.Message))
		}}
	case !ok || m.Type.NumIn() != 2 || m.Type.NumOut() != 1 || m.Type.Out(0).Kind() != reflect.Bool:
	case m.Type.In(1) == pointer:
		p.equal = func(a, b reflect.Value) bool { return m.Func.Call([]reflect.Value{a.Addr(), b.Addr()})[0].Bool() }
	case m.Type.In(1) == t:
		p.equal = func(a, b reflect.Value) bool { return m.Func.Call([]reflect.Value{a.Addr(), b})[0].Bool() }
	}
	return p
}

func (t *typeInfo) lacksProof() bool { return t.equal == nil && t.hash == nil }

// findPrivate marks the fields of t that are implementation details, in which equal values may differ. Besides
// unexported fields, these include exported internals such as the root node of some trees.
func (t *typeInfo) findPrivate() {
	ownsNodes := slices.ContainsFunc(t.declared, func(f *field) bool { return f.hidden }) || t.methods != nil && !t.lacksProof()
	for _, f := range t.declared {
		f.private = f.hidden || t.known || f.isUnreadable() || ownsNodes && f.innermost().cyclic && f.innermost().lacksProof()
	}
}

func (t *typeInfo) hasPrivate() bool {
	return slices.ContainsFunc(t.declared, func(f *field) bool { return f.private })
}

// hasShape reports whether equal values of f may have different internal structure, as trees do, and f has no Equal or
// Hash method.
func (f *field) hasShape() bool {
	return f.private && f.lacksProof() && f.contains((*typeInfo).lacksProof, func(p *typeInfo) bool {
		return p.cyclic || p.kind == reflect.Interface || p.isUnreadable()
	})
}

// chooseProof decides how values of t are hashed, and whether t's own Equal and Hash methods are trusted to compare
// them. A struct of plain exported data is compared by its fields instead, because its methods may look at only some of
// them, such as an ID.
func (t *typeInfo) chooseProof() {
	t.visible = !t.contains(always, func(p *typeInfo) bool { return p.hasPrivate() || p.kind == reflect.Interface })
	t.holdsRecords = t.contains(always, func(p *typeInfo) bool { return p.recursive || p.isRecord() })
	if t.methods == nil && t.lacksProof() {
		return
	}
	hasTrees := t.contains((*typeInfo).lacksProof, func(p *typeInfo) bool { return p.hasField((*field).hasShape) })
	isSingle := t.typ != rawType && !t.known && !t.contains(always, func(p *typeInfo) bool {
		return p.recursive || p.isUnreadable() || p.typ == timeType || p.kind == reflect.Map || p.kind == reflect.Slice && !p.isBytes
	})
	encodes := t.methods != nil || slices.ContainsFunc(t.declared, func(f *field) bool {
		return t.typ.FieldByIndex(f.index).Anonymous && f.target().methods != nil && f.target().lacksProof()
	})
	t.proves = t.known || t.equal != nil && t.hasPrivate() || !t.lacksProof() && (hasTrees || !t.visible && encodes)
	t.isWrapper = len(t.declared) == 1 && t.hasPrivate() && !t.proves && !hasTrees && t.methods != nil
	allPrivate := !slices.ContainsFunc(t.declared, func(f *field) bool { return !f.private })
	t.zeroHash = sync.OnceValue(func() uint64 { sum, _ := t.ownHash(t.zero()); return sum })
	switch {
	case isSingle && t.marshals && t.unmarshals && (allPrivate || t.hasPrivate() && t.proves && t.hash == nil):
		t.hashing = byText
	case t.proves && t.hash != nil:
		t.hashing = byHash
	}
}

// ownHash hashes v with its Hash method or through its text encoding, as t.hashing selects.
func (t *typeInfo) ownHash(v reflect.Value) (uint64, error) {
	if t.hashing == byHash {
		return t.hash(v)
	}
	m := t.methods[max(0, slices.Index(t.methods, textMethod))]
	text, err := m.encode(v)
	if decoded := t.zero(); t.proves && err == nil && m.decode(decoded, text) == nil {
		text, err = m.encode(decoded) // Equal may allow a snapshot to change the text in this way
	}
	return HashBytes(text), err
}

// prove returns an error unless the methods Equal and Hash of t agree that a and b are equal.
func (t *typeInfo) prove(a, b reflect.Value) error {
	switch {
	case !t.known && b.IsZero() && a.IsZero(): // the methods may not expect a zero value
		return nil
	case t.equal != nil && !t.equal(a, b):
		return fmt.Errorf("the copy is not Equal to the %v", t.typ)
	case t.hash == nil:
		return nil
	}
	before, beforeErr := t.hash(a)
	after, afterErr := t.hash(b)
	if err := cmp.Or(beforeErr, afterErr); err != nil || before == after {
		return err
	}
	return fmt.Errorf("the copy of the %v has another hash", t.typ)
}
