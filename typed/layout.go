package typed

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"strings"
	"sync"

	"github.com/musterhq/muster/typed/internal/exact"
)

// layout is what a hasher needs to know about a type.
type layout struct {
	encodesItself bool
	zero          func() []byte // returns the encoding of the zero value as a field
	embedded      int           // index of an embedded field that encodes itself, or -1
	fields        []field       // the fields that are encoded
	containers    int           // the number of those that may hold any number of elements
}

type field struct {
	index          int
	name, jsonName uint64 // hashes of the names
	flat           bool
}

var layouts sync.Map // from reflect.Type to *layout

func layoutOf(t reflect.Type) *layout {
	if l, ok := layouts.Load(t); ok {
		return l.(*layout)
	}
	l := &layout{encodesItself: encodesItself(t), embedded: embedded(t, encodesItself)}
	l.zero = sync.OnceValue(func() []byte {
		data, _ := (&hasher{depth: 2}).encode(reflect.New(t).Elem())
		return data
	})
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		f := t.Field(i)
		if f.Tag.Get("json") == "-" || !f.IsExported() && (!f.Anonymous || f.Type.Kind() != reflect.Struct) {
			continue
		}
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		l.fields = append(l.fields, field{i, hashString(f.Name), hashString(strings.ToLower(cmp.Or(tag, f.Name))), isFlat(f.Type)})
		if !isFlat(f.Type) {
			l.containers++
		}
	}
	layouts.Store(t, l)
	return l
}

// usedContainers counts the fields of the struct v that hold elements. Empty fields are not counted, because a field
// that a new version adds but doesn't use yet must not change which elements of the other fields are hashed.
func (l *layout) usedContainers(v reflect.Value) (n int) {
	for _, f := range l.fields {
		switch x := v.Field(f.index); {
		case f.flat:
		case x.Kind() == reflect.Struct:
			n += min(1, layoutOf(x.Type()).usedContainers(x))
		case x.Kind() == reflect.Slice || x.Kind() == reflect.Map || x.Kind() == reflect.Array:
			n += min(1, x.Len())
		case !x.IsNil():
			n++
		}
	}
	return n
}

func encodesItself(t reflect.Type) bool {
	return exact.Implements[json.Marshaler](t) || exact.Implements[encoding.TextMarshaler](t) ||
		exact.Implements[encoding.BinaryMarshaler](t)
}
