package exact

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Report says whether a state, command or result type can be encoded, verified and hashed. Each error and warning
// names the field that causes it.
type Report struct {
	Refused    error // why this package can't encode the type
	BadTag     error
	JSONDash   error    // a field that only `json:"-"` leaves out, which may not be what the program means
	Container  error    // a container whose snapshots can't be verified
	Unhashed   []string // a warning for each type whose private memory is not hashed
	Derived    string   // the path of a derived field, if there is one
	BeyondJSON bool     // package json would refuse values, or lose a part of them
	Fallible   bool     // decoding may fail for data that the same program has encoded, or give another value
	HasItems   bool     // [ItemFields] may return paths
	Shape      string   // equal for types that are hashed alike
	CallsHash  bool     // the hash depends on a Hash method of the program
	NewHash    bool     // a hash that muster 0.4.0 has saved for the same value may differ
}

// Inspect checks whether values of a type can be encoded, verified and hashed.
func Inspect(typ reflect.Type) Report {
	root := infoOf(typ)
	r, noted := Report{Shape: root.shape(), CallsHash: root.callsHash()}, map[*field]bool{}
	r.JSONDash, r.Container = root.findJSONDash(), root.findContainer()
	root.eachType(typ.String(), func(t *typeInfo, _ *field, path string) bool {
		r.Fallible = r.Fallible || t.cyclic || t.methods != nil && t.typ != timeType || Embedded(t.typ, isPointer) >= 0
		r.HasItems = r.HasItems || t.methods != nil && !t.visible && !t.known
		r.NewHash = r.NewHash || t.typ != timeType && t.typ != rawType && (t.marshals || t.marshalsBinary || t.known) ||
			!t.visible || t.hasOwnTags() || t.zero().CanComplex()
		for _, f := range t.omitted {
			if !noted[f] {
				noted[f] = true
				r.noteOmitted(f, path+"."+f.name)
			}
		}
		return true
	})
	root.eachType(typ.String(), func(t *typeInfo, _ *field, path string) bool {
		isPlainKey := strings.HasSuffix(path, "[key]") && (t.kind == reflect.String || t.kind <= reflect.Uintptr)
		if isPlainKey || t.marshals && t.unmarshals && !EmbedsTime(t.typ) {
			return false
		}
		isBinary := t.methods != nil && (!t.hasJSONMethods() || !t.complete && len(t.methods) > 1 && !EmbedsTime(t.typ))
		r.BeyondJSON = r.BeyondJSON || isBinary || t.isBeyondJSON()
		if why := cmp.Or(t.refusal(), t.nameConflict()); why != "" && !isBinary && r.Refused == nil {
			r.Refused = errors.New(path + why)
		}
		return !isBinary
	})
	r.findUnhashed(root)
	return r
}

func isPointer(t reflect.Type) bool { return t.Kind() == reflect.Pointer }

// noteOmitted checks the tag of a field that is not stored.
func (r *Report) noteOmitted(f *field, path string) {
	switch tag := f.tag.Get("typed"); {
	case tag == "derived":
		r.Derived = path
	case tag != "" && tag != "-":
		r.BadTag = fmt.Errorf(`%s has the tag typed:%q; use "keep", "derived", "json" or "-"`, path, tag)
	}
}

// findUnhashed adds a warning to r.Unhashed for each type with unexported fields that are not hashed.
func (r *Report) findUnhashed(root *typeInfo) {
	root.eachType(root.typ.String(), func(t *typeInfo, _ *field, path string) bool {
		skips := t.hashing == byParts && slices.ContainsFunc(t.declared, func(f *field) bool { return !(scope{}).hashes(t, f) })
		if skips && root.hash == nil && t.outer.tag != "json" && !(t.flat && strings.HasSuffix(path, "[key]")) {
			r.Unhashed = append(r.Unhashed, "the members don't compare the unexported fields of "+path+"; give it a Hash method")
		}
		return t.hashing == byParts && !skips
	})
}

// eachType calls visit for t, and recursively for the types of its fields, keys and elements. It descends into a type
// only if visit returns true, and at most once.
func (t *typeInfo) eachType(path string, visit func(t *typeInfo, f *field, path string) bool) {
	entered := map[*typeInfo]bool{}
	var step func(t *typeInfo, f *field, path string)
	step = func(t *typeInfo, f *field, path string) {
		if t == nil || !visit(t, f, path) || entered[t] {
			return
		}
		entered[t] = true
		for _, f := range t.declared {
			step(f.typeInfo, f, path+"."+f.name)
		}
		if step(t.key, nil, path+"[key]"); t.kind != reflect.Pointer {
			path += "[]"
		}
		step(t.elem, nil, path)
	}
	step(t, nil, path)
}

// refusal returns the reason why t can't be encoded without marshaling methods, or "" if it can be. The caller puts
// the path of the field before the reason.
func (t *typeInfo) refusal() string {
	switch hidden := slices.IndexFunc(t.declared, func(f *field) bool { return f.hidden }); {
	case t.kind == reflect.Interface:
		return " is an interface, so the type of its value would be lost; use a struct with a pointer for each alternative"
	case t.isUnreadable() || t.known:
		return fmt.Sprintf(" has the type %v, which the binary format and JSON can't encode; tag it `typed:\"derived\"`", t.typ)
	case t.key != nil && t.key.kind == reflect.Pointer:
		return " has pointers as keys, whose addresses differ between members; use IDs"
	case hidden >= 0:
		return "." + t.declared[hidden].name + " is not exported, so it would be lost; export it, or tag it `typed:\"keep\"`; " +
			"or wrap its type in one with MarshalBinary, UnmarshalBinary and Hash; or tag an index `typed:\"derived\"`"
	}
	return ""
}

// nameConflict returns why the fields of t can't be stored under their JSON names, such as a duplicate name, or "".
func (t *typeInfo) nameConflict() string {
	for _, f := range t.encoded {
		if name := "." + t.typ.FieldByIndex(f.index).Name; strings.HasSuffix(f.name, "'") && !f.dropped {
			return name + " has the same JSON name as another field; fields are stored by that name, so change one"
		} else if f.dropped && f.unmarshals && !f.omittable {
			return name + " is dropped; tag it `json:\",omitzero\"`, so that it is not written"
		}
	}
	return ""
}

// hasOwnTags reports whether t's encoded fields may differ from its JSON fields, for example because of `typed` tags.
func (t *typeInfo) hasOwnTags() bool {
	return slices.ContainsFunc(t.declared, func(f *field) bool { return f.tag.Get("typed") != "" }) ||
		slices.ContainsFunc(t.omitted, func(f *field) bool { return f.tag.Get("json") != "-" })
}

// isBeyondJSON reports whether package json would refuse t, or lose a part of it. It is not called for types whose
// own methods encode and decode all of their JSON.
func (t *typeInfo) isBeyondJSON() bool {
	if t.key == nil {
		return t.marshals || t.hasOwnTags() || t.zero().CanComplex()
	}
	// For the keys and values of a map, package json ignores marshaling methods with a pointer receiver.
	text, key := reflect.TypeFor[encoding.TextMarshaler](), t.key.zero()
	byValue := func(p *typeInfo) bool {
		return p.typ.Implements(text) || p.typ.Implements(reflect.TypeFor[json.Marshaler]())
	}
	isKey := key.Kind() == reflect.String || key.CanInt() || key.CanUint() || t.key.typ.Implements(text) && t.key.unmarshals
	inPlace := func(p *typeInfo) bool { return !p.isReference() && !byValue(p) }
	return t.marshals || !isKey || t.reaches(inPlace, func(p *typeInfo) bool { return p.marshals && p != t.key })
}

// Embedded returns the index of the first embedded field of t whose type satisfies match. It returns -1 if there is
// none, or if t is not a struct with at least two fields.
func Embedded(t reflect.Type, match func(reflect.Type) bool) int {
	for i := 0; t.Kind() == reflect.Struct && t.NumField() > 1 && i < t.NumField(); i++ {
		if f := t.Field(i); f.Anonymous && (match(f.Type) || isPointer(f.Type) && match(f.Type.Elem())) {
			return i
		}
	}
	return -1
}

// EmbedsTime reports whether t is a struct that embeds time.Time. Such a struct inherits the marshaling methods of
// time.Time, which ignore the other fields.
func EmbedsTime(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t.NumField() < 2 {
		return false
	}
	f, ok := t.FieldByName("Time")
	return ok && f.Anonymous && f.Type == timeType
}
