package exact

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"
)

// Dropped marks a struct whose data the decoder discards: it is that struct's only field. Such a struct is never
// encoded.
type Dropped struct{}

var (
	timeType = reflect.TypeFor[time.Time]()
	rawType  = reflect.TypeFor[json.RawMessage]()
)

// Implements reports whether a pointer to t implements I.
func Implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// WithUnexported returns a pointer through which the unexported fields of a struct are encoded and decoded too.
// It returns nil if a part of the value would still be left out.
func WithUnexported(value any) any {
	t, v := root(value)
	if t.kind == reflect.Struct {
		var fields []reflect.StructField
		for f := range t.typ.Fields() {
			fields = append(fields, reflect.StructField{Name: "X" + f.Name, Type: f.Type})
			if f.Name == "_" {
				return nil // the name need not be unique
			}
		}
		t = infoOf(reflect.StructOf(fields)) // has the same layout
	}
	if !t.complete {
		return nil
	}
	return reflect.NewAt(t.typ, v.Addr().UnsafePointer()).Interface()
}

// typeInfo holds what this package needs to know about a type.
type typeInfo struct {
	typ       reflect.Type
	kind      reflect.Kind
	key, elem *typeInfo
	declared  []*field // the fields as they are declared, without those that are tagged `json:"-"`
	encoded   []*field // the exported fields by JSON name, including those of embedded structs

	methods    []*method // the type's own encodings, the preferred one first
	equal      func(a, b reflect.Value) bool
	comparison func(a, b reflect.Value) bool // see knownComparison

	marshals   bool // it has MarshalJSON or MarshalText
	dropped    bool
	isBytes    bool // a slice or an array of plain bytes
	opaque     bool // it has a field that is not encoded, or a kind that can't be
	complete   bool // a value can be encoded without the methods of this type
	references bool // a value may hold pointers, slices or maps that FindShared looks at
	recursive  bool // a value may refer to another value of this type
	linked     bool // it contains a recursive type or an unsafe pointer, as trees and hash tables do
}

type field struct {
	*typeInfo
	name      string
	index     []int
	hidden    bool // not exported
	omittable bool // tagged omitempty or omitzero
}

// of returns the field of the addressable struct v. The result can be read and set even if the field is not exported.
func (f *field) of(v reflect.Value) reflect.Value {
	if v = v.FieldByIndex(f.index); v.CanSet() {
		return v
	}
	return reflect.NewAt(f.typ, unsafe.Pointer(v.UnsafeAddr())).Elem()
}

// target returns the type that t points to, through any number of pointers. For nil, which stands for an unknown
// type, it returns a type without a kind.
func (t *typeInfo) target() *typeInfo {
	for t != nil && t.kind == reflect.Pointer {
		t = t.elem
	}
	return cmp.Or(t, unknownType)
}

var unknownType = &typeInfo{}

// zero returns an addressable zero value.
func (t *typeInfo) zero() reflect.Value { return reflect.New(t.typ).Elem() }

// fieldNamed returns the encoded field with the name, or nil. As in package json, the case may differ.
func (t *typeInfo) fieldNamed(name string) *field {
	var folded *field
	for _, f := range t.encoded {
		if f.name == name {
			return f
		}
		if folded == nil && strings.EqualFold(f.name, name) {
			folded = f
		}
	}
	return folded
}

// root returns the value that a pointer refers to, and its type.
func root(pointer any) (*typeInfo, reflect.Value) {
	v := reflect.ValueOf(pointer).Elem()
	return infoOf(v.Type()), v
}

var infos sync.Map // from reflect.Type to *typeInfo

func infoOf(typ reflect.Type) *typeInfo {
	if t, ok := infos.Load(typ); ok {
		return t.(*typeInfo)
	}
	graph := typeGraph{}
	result := graph.add(typ)
	// These properties depend on other types, so they are derived only after all types that this one is built from
	// are known.
	for _, t := range graph {
		t.addEncoded(t, nil)
		t.recursive = t.reaches(always, func(p *typeInfo) bool { return p == t || p.kind == reflect.Interface })
	}
	for _, t := range graph {
		plain := func(p *typeInfo) bool { return p.methods == nil }
		t.complete = !t.opaque && !t.reaches(plain, func(p *typeInfo) bool { return p.opaque && plain(p) })
		t.linked = t.reaches(always, func(p *typeInfo) bool {
			return p.kind == reflect.UnsafePointer || p.recursive && p.reaches(always, func(q *typeInfo) bool { return q == p })
		})
	}
	for _, t := range graph {
		t.references = t.hasReferences()
		// For the key of a map, package json calls methods only if the type has UnmarshalText.
		if t.key != nil && t.key.kind != reflect.Struct && !Implements[encoding.TextUnmarshaler](t.key.typ) {
			t.key = new(*t.key)
			t.key.methods = nil
		}
	}
	infos.Store(typ, result)
	return result
}

// typeGraph holds a type and all types that it is built from.
type typeGraph map[reflect.Type]*typeInfo

func (g typeGraph) add(typ reflect.Type) *typeInfo {
	if t := g[typ]; t != nil {
		return t
	}
	t := &typeInfo{
		typ:        typ,
		kind:       typ.Kind(),
		methods:    methodsOf(typ),
		marshals:   Implements[json.Marshaler](typ) || Implements[encoding.TextMarshaler](typ),
		comparison: knownComparison(typ),
		dropped:    typ.Kind() == reflect.Struct && typ.NumField() == 1 && typ.Field(0).Type == reflect.TypeFor[Dropped](),
	}
	g[typ] = t
	switch t.kind {
	case reflect.Map:
		t.key, t.elem = g.add(typ.Key()), g.add(typ.Elem())
	case reflect.Pointer, reflect.Slice, reflect.Array:
		t.elem = g.add(typ.Elem())
		t.isBytes = t.kind != reflect.Pointer && t.elem.kind == reflect.Uint8 && t.elem.methods == nil
	case reflect.Struct:
		for f := range typ.Fields() {
			hidden := !f.IsExported() && !(f.Anonymous && f.Type.Kind() == reflect.Struct)
			ignored := f.Tag.Get("json") == "-"
			t.opaque = t.opaque || f.Name != "_" && (hidden || ignored)
			if !ignored && f.Name != "_" {
				t.declared = append(t.declared, &field{typeInfo: g.add(f.Type), name: f.Name, index: f.Index, hidden: hidden})
			}
		}
		t.equal = equalMethod(t)
	case reflect.Interface, reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		t.opaque = true
	}
	return t
}

// addEncoded adds the exported fields of from, which is t itself or is embedded in t at index.
func (t *typeInfo) addEncoded(from *typeInfo, index []int) {
	for _, f := range from.declared {
		declared, index := from.typ.Field(f.index[0]), slices.Concat(index, f.index)
		name, options, _ := strings.Cut(declared.Tag.Get("json"), ",")
		switch {
		case f.hidden:
		case declared.Anonymous && name == "" && f.kind == reflect.Struct && f.methods == nil:
			t.addEncoded(f.typeInfo, index)
		default:
			name = cmp.Or(name, f.name)
			for slices.ContainsFunc(t.encoded, func(other *field) bool { return other.name == name }) {
				name += "'"
			}
			omittable := strings.Contains(options, "omit")
			t.encoded = append(t.encoded, &field{typeInfo: f.typeInfo, name: name, index: index, omittable: omittable})
		}
	}
}

func always(*typeInfo) bool { return true }

// CallsMethods reports whether encoding or decoding a value of the type may call a method of the program.
func CallsMethods(typ reflect.Type) bool {
	has := func(t *typeInfo) bool { return t.methods != nil && t.typ != timeType }
	return has(infoOf(typ)) || infoOf(typ).reaches(always, has)
}

// reaches reports whether a type that t is built from matches. It looks into the types for which enter returns true.
func (t *typeInfo) reaches(enter, match func(*typeInfo) bool) bool {
	seen := map[*typeInfo]bool{nil: true}
	for todo := []*typeInfo{t}; len(todo) > 0; todo = todo[1:] {
		parts := []*typeInfo{todo[0].key, todo[0].elem}
		for _, f := range todo[0].declared {
			parts = append(parts, f.typeInfo)
		}
		for _, part := range parts {
			if seen[part] {
				continue
			}
			if seen[part] = true; match(part) {
				return true
			}
			if enter(part) {
				todo = append(todo, part)
			}
		}
	}
	return false
}

func (t *typeInfo) isReference() bool {
	return t.kind == reflect.Pointer || t.kind == reflect.Slice || t.kind == reflect.Map
}

func (t *typeInfo) hasReferences() bool {
	return t.isReference() || t.kind == reflect.Array && t.elem.hasReferences() ||
		slices.ContainsFunc(t.declared, func(f *field) bool { return t.mayShare(f) && f.hasReferences() })
}

// eachEntry calls f with addressable copies of each key and value of the map v, until f returns an error.
func (t *typeInfo) eachEntry(v reflect.Value, f func(key, value reflect.Value) error) error {
	if v.Len() == 0 {
		return nil
	}
	key, value := t.key.zero(), t.elem.zero()
	for entry := v.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		value.SetIterValue(entry)
		if err := f(key, value); err != nil {
			return inMap(err)
		}
	}
	return nil
}

// isEmpty reports whether v is zero or has no elements.
func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

// MakeMaps sets the value to an empty map if it is a map. If it is a struct, it does so for the exported fields.
func MakeMaps(value any) { makeMaps(reflect.ValueOf(value).Elem()) }

func makeMaps(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Map && v.CanSet():
		v.Set(reflect.MakeMap(v.Type()))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			makeMaps(v.Field(i))
		}
	}
}
