package exact

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"strings"
)

// jsonDashRemedies tells the user how to fix a field for which hasOnlyJSONDash is true.
const jsonDashRemedies = "add `typed:\"-\"` if that is intended, or `typed:\"keep\"` to store it " +
	"(an encoding of your own must store it too; in a running cluster, raise AppVersion, " +
	"and give the commands that fill it a MinVersion); " +
	"if its type is from another module, tag a field that holds that type: " +
	"`typed:\"json\"` leaves out such fields, and `typed:\"keep\"` stores them"

// hasOnlyJSONDash reports whether the field f of the struct t can hold data, and is tagged `json:"-"` without a typed
// tag. Programs use that tag both for secrets, which must be stored, and for caches, which must not.
func hasOnlyJSONDash(t reflect.Type, f reflect.StructField) bool {
	// Older generators of protobuf put their bookkeeping into such fields.
	isGenerated := strings.HasPrefix(f.Name, "XXX_") && Implements[interface{ ProtoMessage() }](t)
	return f.Tag.Get("json") == "-" && f.Tag.Get("typed") == "" && !isLock(f.Type) && f.Type.Size() > 0 && !isGenerated
}

// jsonDashFields returns the names of the fields that the struct t leaves out only because of `json:"-"`.
func (t *typeInfo) jsonDashFields() (names []string) {
	for _, f := range t.omitted {
		if t.outer.tag == "" && hasOnlyJSONDash(t.typ, t.typ.FieldByIndex(f.index)) {
			names = append(names, f.name)
		}
	}
	return names
}

// findJSONDash returns an error for each field within t that only `json:"-"` leaves out, unless a wrapper encodes it.
func (t *typeInfo) findJSONDash() (err error) {
	type step struct {
		*typeInfo
		wrapperPkg string // the package of the enclosing wrapper, if there is one
	}
	seen := map[step]bool{}
	var find func(p step, path string)
	find = func(p step, path string) {
		if p.typeInfo == nil || seen[p] {
			return
		}
		// The program can tag the types of its own package. The items of a container aren't what was wrapped.
		if seen[p] = true; p.typ.PkgPath() == p.wrapperPkg || p.cyclic && p.hasPrivate() {
			p.wrapperPkg = ""
		}
		for _, name := range p.jsonDashFields() {
			if p.wrapperPkg == "" {
				err = errors.Join(err, errors.New(path+"."+name+" is tagged `json:\"-\"`, so it may be lost; "+jsonDashRemedies))
			}
		}
		if p.typeInfo != t && p.wrapsStruct() {
			p.wrapperPkg = cmp.Or(p.wrapperPkg, p.typ.PkgPath())
		}
		for _, f := range p.declared {
			find(step{f.typeInfo, p.wrapperPkg}, path+"."+f.name)
		}
		find(step{p.key, p.wrapperPkg}, path)
		find(step{p.elem, p.wrapperPkg}, path)
	}
	find(step{typeInfo: t}, t.typ.String())
	return err
}

// wrapsStruct reports whether t is a wrapper: it has one field, which is or points to a struct, and its own methods
// encode and decode that struct. A generic type is no wrapper, because its methods know nothing of the struct's fields.
func (t *typeInfo) wrapsStruct() bool {
	if len(t.declared) != 1 || t.declared[0].target().kind != reflect.Struct || strings.Contains(t.typ.Name(), "[") {
		return false
	}
	f := t.declared[0]
	mayInherit := t.typ.FieldByIndex(f.index).Anonymous && methodsOf(f.target().typ) != nil
	return t.methods != nil && t.marshals == t.unmarshals && !mayInherit
}

// An outerTag is the typed tag of an enclosing field. It says how to treat the fields tagged `json:"-"` in types of
// other packages, which the program can't tag: "keep" stores them, and "json" leaves them out. See also trustJSON.
type outerTag struct {
	tag string
	pkg string // the package of the tagged field, whose own types need their own tags
}

// outerTagOf returns the outerTag for the value of the field f of t.
func (t *typeInfo) outerTagOf(f *field) outerTag {
	if tag := f.tag.Get("typed"); tag != "" {
		return outerTag{tag, cmp.Or(t.outer.pkg, t.typ.PkgPath())}
	}
	return t.outer
}

// trustJSON makes two values of t equal if their JSON is, provided that the program has asked for that with
// `typed:"json"`. It doesn't if t holds a struct of the program with a field that package json would leave out.
func (t *typeInfo) trustJSON() {
	if t.outer.tag != "json" || !t.hasJSONMethods() || !t.lacksProof() || !t.contains(always, (*typeInfo).hasPrivate) {
		return
	}
	if !t.contains(always, func(p *typeInfo) bool {
		return p.outer.tag == "" && !p.hasJSONMethods() && p.hasField(func(f *field) bool {
			return f.hidden || f.tag.Get("typed") == "keep"
		})
	}) {
		t.equal = sameJSON
	}
}

// sameJSON reports whether a and b have the same JSON. The order may differ only if it varies for a itself, as for a
// set. The order of a small map rarely varies, so sameJSON tries many times.
func sameJSON(a, b reflect.Value) bool {
	x, errA := jsonMethod.encode(a)
	y, errB := jsonMethod.encode(b)
	if errA != nil || errB != nil || !sameBytes(x, y) {
		return false
	}
	equal := bytes.Equal(x, y)
	for i := 0; i < 100 && !equal; i++ {
		again, _ := jsonMethod.encode(a)
		equal = !bytes.Equal(again, x)
	}
	return equal
}

// sameBytes reports whether two encodings have the same bytes in any order.
func sameBytes(a, b []byte) bool {
	var counts [2][256]int
	for side, data := range [][]byte{a, b} {
		for _, c := range data {
			counts[side][c]++
		}
	}
	return counts[0] == counts[1]
}
