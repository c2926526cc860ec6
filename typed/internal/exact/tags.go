package exact

import (
	"cmp"
	"reflect"
	"strings"
)

// excludedRemedies tells the user how to fix a field for which isExcluded is true.
const excludedRemedies = "add `typed:\"-\"` if that is intended, or `typed:\"keep\"` to store it " +
	"(in a running cluster, also raise AppVersion, and give the commands that fill it a MinVersion); " +
	"if its type is from another module, tag the field that holds that type: " +
	"`typed:\"json\"` leaves out such fields, and `typed:\"keep\"` stores them"

// isExcluded reports whether the field f of the struct t can hold data, and only `json:"-"` leaves it out. That tag
// is used both for secrets, which must be stored, and for caches, which must not.
func isExcluded(t reflect.Type, f reflect.StructField) bool {
	// Older generators of protobuf put their bookkeeping into such fields.
	isGenerated := strings.HasPrefix(f.Name, "XXX_") && Implements[interface{ ProtoMessage() }](t)
	return f.Tag.Get("json") == "-" && f.Tag.Get("typed") == "" && !isLock(f.Type) && f.Type.Size() > 0 && !isGenerated
}

// An outerTag stands in for the tags that a program can't add to the types of other packages. It comes from the field
// that holds a value of such a type, and applies at any depth. It decides about the fields tagged `json:"-"`:
//
//	"keep"      they are stored
//	"json"      they are left out; see also trustJSON
//	wrapperTag  a wrapper encodes them, so they are verified like unexported fields
type outerTag struct {
	tag string
	pkg string // the package of the tagged field, whose own types need their own tags
}

// wrapperTag is the implicit tag of the only field of a type that encodes itself.
const wrapperTag = "(wrapper)"

// outerTagOf returns the outerTag for the value of the field f of t. typ is the field's type.
func (t *typeInfo) outerTagOf(f *field, typ reflect.Type) outerTag {
	// The Hash or Equal method of a collection may well forget a field of the items, and so may that of a container.
	isCollection := typ.Kind() != reflect.Struct && typ.Kind() != reflect.Pointer
	switch tag := f.tag.Get("typed"); {
	case tag != "":
		return outerTag{tag, cmp.Or(t.outer.pkg, t.typ.PkgPath())}
	case t.outer.tag == wrapperTag && f.hidden && !f.wrapped:
		return outerTag{}
	case t.outer.tag == "" && t.methods != nil && t.typ.NumField() == 1 && (t.lacksProof() || !isCollection):
		return outerTag{wrapperTag, t.typ.PkgPath()}
	}
	return t.outer
}

// trustJSON lets the JSON of t stand for its private memory, if the program has asked for that with `typed:"json"`.
func (t *typeInfo) trustJSON() {
	if t.outer.tag == "json" && t.hasJSONMethods() && t.lacksProof() && t.contains(always, (*typeInfo).hasPrivate) {
		t.equal = func(a, b reflect.Value) bool {
			x, errA := jsonMethod.encode(a)
			y, errB := jsonMethod.encode(b)
			return errA == nil && errB == nil && sameBytes(x, y)
		}
	}
}

// sameBytes reports whether two encodings have the same bytes in any order. The order is ignored, because encoders
// may write a map or a set in random order.
func sameBytes(a, b []byte) bool {
	var counts [2][256]int
	for side, data := range [][]byte{a, b} {
		for _, c := range data {
			counts[side][c]++
		}
	}
	return counts[0] == counts[1]
}
