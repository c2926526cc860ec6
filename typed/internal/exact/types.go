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

// Dropped is a marker type. If it is the only field of a struct, that struct is never encoded, and the decoder discards
// any data for it.
type Dropped struct{}

var (
	timeType = reflect.TypeFor[time.Time]()
	rawType  = reflect.TypeFor[json.RawMessage]()
)

// Implements reports whether a pointer to t implements I.
func Implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// WithUnexported makes a struct's unexported fields visible to encoding and decoding. It casts the struct pointer to a
// type with the same layout and only exported fields. It returns nil if a nested field would still be omitted.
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

// typeInfo describes a type, and says which of its fields hold data. Encoding, comparison and hashing all use it.
type typeInfo struct {
	typ       reflect.Type
	kind      reflect.Kind
	key, elem *typeInfo
	declared  []*field // the fields that belong to the value
	omitted   []*field // the other fields: locks, and those that a tag leaves out
	encoded   []*field // the exported fields by JSON name, including those of embedded structs
	mutex     *field   // guards the unexported fields; may be nil

	methods              []*method // the type's own encodings, the preferred one first
	marshals, unmarshals bool      // it has such a method for JSON or text
	marshalsBinary       bool
	proof
	outer outerTag

	dropped     bool
	isBytes     bool // a slice or an array of plain bytes
	flat        bool // see IsFlat
	opaque      bool // it has a field that is not encoded, or a kind that can't be
	complete    bool // a value can be encoded without the methods of this type
	references  bool // a value may hold pointers, slices or maps that FindShared looks at
	holdsMemory bool // a value may refer to memory that can change, even if FindShared can't see it
	cyclic      bool // it is built from itself
	recursive   bool // it is cyclic, or may be so through an interface or an unsafe pointer
	linked      bool // it is or contains a recursive type
}

type field struct {
	*typeInfo
	name      string
	index     []int
	tag       reflect.StructTag
	inlined   bool // an embedded struct whose fields are encoded as those of the outer one
	hidden    bool // not exported, and not tagged "keep"
	private   bool // equal values may differ in it; see proof.go
	derived   bool
	omittable bool      // tagged omitempty or omitzero
	hashes    [2]uint64 // of name, and of the JSON name in lower case
}

// jsonName returns the name under which the field is stored: the name in its json tag, or else its Go name.
func (f *field) jsonName() string {
	if name, _, _ := strings.Cut(f.tag.Get("json"), ","); name != "" && f.tag.Get("json") != "-" {
		return name
	}
	return f.name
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

// slice returns the type of a slice of t.
func (t *typeInfo) slice() *typeInfo {
	slice := *infoOf(reflect.SliceOf(t.typ))
	slice.elem = t // infoOf knows no outerTag
	return &slice
}

func (t *typeInfo) hasField(match func(*field) bool) bool {
	return slices.ContainsFunc(t.declared, match)
}

// zero returns an addressable zero value.
func (t *typeInfo) zero() reflect.Value { return reflect.New(t.typ).Elem() }

// fieldNamed returns the encoded field with the given name, or nil. As in package json, the match is case-insensitive.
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
	result := graph.add(typ, outerTag{})
	// Finish each step for all types before starting the next, because a step uses earlier results for nested types.
	for _, step := range []func(*typeInfo){
		(*typeInfo).findCycles, (*typeInfo).findPrivate, (*typeInfo).chooseMethods, (*typeInfo).trustJSON,
		(*typeInfo).chooseProof, (*typeInfo).describeEncoding, (*typeInfo).describeKey,
	} {
		for _, t := range graph {
			step(t)
		}
	}
	infos.Store(typ, result)
	return result
}

// typeGraph holds a type and all types that it is built from. A type occurs once for each outerTag that applies to it.
type typeGraph map[taggedType]*typeInfo

type taggedType struct {
	reflect.Type
	outerTag
}

func (g typeGraph) add(typ reflect.Type, outer outerTag) *typeInfo {
	if outer.pkg != "" && outer.pkg == typ.PkgPath() {
		outer = outerTag{}
	}
	if t := g[taggedType{typ, outer}]; t != nil {
		return t
	}
	t := &typeInfo{
		typ:            typ,
		outer:          outer,
		kind:           typ.Kind(),
		methods:        methodsOf(typ),
		marshals:       Implements[json.Marshaler](typ) || Implements[encoding.TextMarshaler](typ),
		unmarshals:     Implements[json.Unmarshaler](typ) || Implements[encoding.TextUnmarshaler](typ),
		marshalsBinary: Implements[encoding.BinaryMarshaler](typ),
		proof:          proofOf(typ),
		flat:           IsFlat(typ),
		dropped:        typ.Kind() == reflect.Struct && typ.NumField() == 1 && typ.Field(0).Type == reflect.TypeFor[Dropped](),
	}
	g[taggedType{typ, outer}] = t
	t.opaque = t.known || t.kind == reflect.Interface || t.isUnreadable()
	switch t.kind {
	case reflect.Map:
		t.key, t.elem = g.add(typ.Key(), outer), g.add(typ.Elem(), outer)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		t.elem = g.add(typ.Elem(), outer)
		t.isBytes = t.kind != reflect.Pointer && t.elem.kind == reflect.Uint8 && !t.elem.hasJSONMethods()
	case reflect.Struct:
		for f := range typ.Fields() {
			if f.Name != "_" && (!t.known || strings.HasPrefix(string(f.Tag), "protobuf")) {
				g.addField(t, f)
			}
		}
	}
	return t
}

// addField adds a field of the struct t to t.declared, or to t.omitted if it is a lock or a tag excludes it.
func (g typeGraph) addField(t *typeInfo, from reflect.StructField) {
	tag, isEmbedded := from.Tag.Get("typed"), from.Anonymous && from.Type.Kind() == reflect.Struct
	name, options, _ := strings.Cut(from.Tag.Get("json"), ",")
	f := &field{name: from.Name, index: from.Index, tag: from.Tag, omittable: strings.Contains(options, "omit")}
	stored := tag == "keep" || tag == "json"
	f.hidden, f.inlined = !from.IsExported() && !isEmbedded && !stored, isEmbedded && name == ""
	f.hashes = [2]uint64{hashString(f.name), hashString(strings.ToLower(f.jsonName()))}
	if t.outer.tag == "keep" && hasOnlyJSONDash(t.typ, from) {
		stored, f.hidden = true, false
	}
	if stored || tag == "" && from.Tag.Get("json") != "-" && !isLock(from.Type) {
		f.typeInfo = g.add(from.Type, t.outerTagOf(f))
		t.declared, t.opaque = append(t.declared, f), t.opaque || f.hidden
		return
	}
	f.typeInfo, f.derived = &typeInfo{typ: from.Type, dropped: true}, tag == "derived"
	t.omitted, t.opaque = append(t.omitted, f), true
	if from.Type == reflect.TypeFor[sync.Mutex]() || from.Type == reflect.TypeFor[sync.RWMutex]() {
		t.mutex = cmp.Or(t.mutex, f)
	}
}

// isLock reports whether t is or points to a type of package sync that holds no data.
func isLock(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == "sync" && t.Name() != "Map"
}

func (t *typeInfo) findCycles() {
	t.cyclic = t.reaches(always, func(p *typeInfo) bool { return p.typ == t.typ })
	t.recursive = t.cyclic || t.contains(always, func(p *typeInfo) bool {
		return p.kind == reflect.Interface || p.kind == reflect.UnsafePointer
	})
}

// chooseMethods decides whether the encoder uses t's binary marshaling methods. They are used only if t also has JSON
// or text methods, or if encoding t field by field is impossible or would leave out a field tagged `json:"-"`.
func (t *typeInfo) chooseMethods() {
	withoutMethods := func(p *typeInfo) bool { return p.methods == nil }
	if t.methods != nil && !t.hasJSONMethods() && !t.contains(withoutMethods, func(p *typeInfo) bool {
		return p.known || p.refusal() != "" || p.jsonDashFields() != nil && t.wrapsStruct()
	}) {
		t.methods = nil
	}
}

func (t *typeInfo) describeEncoding() {
	t.addEncoded(t, nil)
	isOpaque := func(p *typeInfo) bool { return p.opaque }
	t.complete = !t.contains(func(p *typeInfo) bool { return p.methods == nil }, isOpaque)
	t.linked = t.contains(always, func(p *typeInfo) bool { return p.recursive })
	t.references = t.contains(always, (*typeInfo).isReference)
	t.holdsMemory = t.recursive || t.contains(always, func(p *typeInfo) bool { return p.isReference() || p.known && !p.flat })
}

// describeKey decides how the keys of map type t are encoded. As in package json, the key type's marshaling methods are
// ignored unless it has UnmarshalText.
func (t *typeInfo) describeKey() {
	if t.key != nil && t.key.kind != reflect.Struct && t.key.complete && !Implements[encoding.TextUnmarshaler](t.key.typ) {
		t.key = new(*t.key)
		t.key.methods, t.key.hashing = nil, byParts
	}
}

// addEncoded appends a struct's exported fields to t.encoded. The struct is either t itself or is embedded in t at the
// given index. Even fields excluded by a `typed` tag are added, because older data may contain them.
func (t *typeInfo) addEncoded(from *typeInfo, index []int) {
	for _, f := range slices.Concat(from.declared, from.omitted) {
		switch index := slices.Concat(index, f.index); {
		case f.hidden && (!f.derived || t.fieldNamed(f.name) != nil), f.dropped && f.tag.Get("json") == "-" && f.tag.Get("typed") == "":
		case f.inlined && f.methods == nil:
			t.addEncoded(f.typeInfo, index)
		default:
			name := f.jsonName()
			for slices.ContainsFunc(t.encoded, func(other *field) bool { return other.name == name }) {
				name += "'"
			}
			t.encoded = append(t.encoded, &field{typeInfo: f.typeInfo, name: name, index: index, omittable: f.omittable, derived: f.derived})
		}
	}
}

func always(*typeInfo) bool { return true }

// contains reports whether match returns true for t or for a type nested in t. It skips nested types for which enter
// returns false.
func (t *typeInfo) contains(enter, match func(*typeInfo) bool) bool {
	return match(t) || t.reaches(enter, match)
}

// reaches reports whether any type nested in t satisfies match, skipping types for which enter returns false. Unlike
// contains, it tests t itself only if t is recursive.
func (t *typeInfo) reaches(enter, match func(*typeInfo) bool) bool {
	seen := map[*typeInfo]bool{nil: true}
	for todo := []*typeInfo{t}; len(todo) > 0; todo = todo[1:] {
		parts := []*typeInfo{todo[0].key, todo[0].elem}
		for _, f := range todo[0].declared {
			parts = append(parts, f.typeInfo)
		}
		for _, part := range parts {
			if seen[part] || !enter(part) {
				continue
			}
			if seen[part] = true; match(part) {
				return true
			}
			todo = append(todo, part)
		}
	}
	return false
}

func (t *typeInfo) isReference() bool {
	return t.kind == reflect.Pointer || t.kind == reflect.Slice || t.kind == reflect.Map
}

// isUnreadable reports whether t is a function, channel or unsafe pointer, whose content reflection can't inspect.
func (t *typeInfo) isUnreadable() bool {
	return t.kind == reflect.Func || t.kind == reflect.Chan || t.kind == reflect.UnsafePointer
}

// IsFlat reports whether a copy of a value of type t shares no mutable memory with the original.
func IsFlat(t reflect.Type) bool {
	if t.Kind() == reflect.Struct && t != timeType {
		return !slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool { return !IsFlat(f.Type) })
	}
	return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String || t == timeType || t.Kind() == reflect.Array && IsFlat(t.Elem())
}

// isEmpty reports whether v is zero or has no elements.
func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

// MakeMaps initializes *value to an empty map or, for a struct, does so for each exported map field, recursively.
func MakeMaps(value any) { makeMaps(reflect.ValueOf(value).Elem()) }

func makeMaps(v reflect.Value) {
	switch {
	case v.Kind() == reflect.Map && v.CanSet():
		v.Set(reflect.MakeMap(v.Type()))
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			makeMaps(field)
		}
	}
}
