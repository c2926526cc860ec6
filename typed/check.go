package typed

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
)

var timeType = reflect.TypeFor[time.Time]()

// embedded returns the index of an embedded field of t whose type matches. It returns -1 if there is none, or if t
// is not a struct with further fields.
func embedded(t reflect.Type, match func(reflect.Type) bool) int {
	for i := 0; t.Kind() == reflect.Struct && t.NumField() > 1 && i < t.NumField(); i++ {
		if f := t.Field(i); f.Anonymous && (match(f.Type) || f.Type.Kind() == reflect.Pointer && match(f.Type.Elem())) {
			return i
		}
	}
	return -1
}

// embedsTime reports whether t is a struct that embeds time.Time. Such a struct inherits the methods
// that encode a time, and these ignore its other fields.
func embedsTime(t reflect.Type) bool {
	if t.Kind() != reflect.Struct || t.NumField() < 2 {
		return false
	}
	f, ok := t.FieldByName("Time")
	return ok && f.Anonymous && f.Type == timeType
}

// checkJSON returns an error if a value of t could lose data in a round trip through JSON.
// fallible is true if decoding may fail for some values.
func checkJSON(t reflect.Type, isState bool) (fallible bool, err error) {
	c := jsonCheck{isState: isState}
	err = c.check(t, t.String(), place{addressable: true, made: true})
	return c.fallible, err
}

type jsonCheck struct {
	isState  bool
	fallible bool
	outer    []reflect.Type // the types that are being checked
}

// place describes the position of a value within the type that is checked.
type place struct {
	addressable bool // package json can call methods with a pointer receiver
	made        bool // exact.MakeMaps reaches the value
}

func (c *jsonCheck) check(t reflect.Type, path string, at place) error {
	if slices.Contains(c.outer, t) {
		c.fallible = true // package json limits the depth only when it decodes
		return nil
	}
	c.outer = append(c.outer, t)
	defer func() { c.outer = c.outer[:len(c.outer)-1] }()

	marshals := exact.Implements[json.Marshaler](t) || exact.Implements[encoding.TextMarshaler](t)
	unmarshals := exact.Implements[json.Unmarshaler](t) || exact.Implements[encoding.TextUnmarshaler](t)
	byValue := t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	c.fallible = c.fallible || unmarshals && t != timeType
	switch {
	case embedsTime(t):
		return fmt.Errorf("%s embeds time.Time, so JSON would lose its other fields; give the field a name", path)
	case marshals && !unmarshals:
		return fmt.Errorf("%s has a method that encodes it as JSON or text, but none that decodes it", path)
	case marshals && !byValue && !at.addressable:
		return fmt.Errorf("%s is in a map, where JSON doesn't call the methods of *%v; store a pointer", path, t)
	case marshals:
		return nil
	}
	switch t.Kind() {
	case reflect.Struct:
		return c.checkFields(t, path, at, map[string]bool{})
	case reflect.Pointer:
		return c.check(t.Elem(), path, place{addressable: true})
	case reflect.Slice, reflect.Array:
		return c.check(t.Elem(), path+"[]", place{addressable: at.addressable || t.Kind() == reflect.Slice})
	case reflect.Map:
		key := reflect.Zero(t.Key())
		_, isText := key.Interface().(encoding.TextMarshaler)
		isText = isText && exact.Implements[encoding.TextUnmarshaler](t.Key())
		if !isText && key.Kind() != reflect.String && !key.CanInt() && !key.CanUint() {
			return fmt.Errorf("%s has keys of type %v, which JSON can't encode; use strings or integers", path, t.Key())
		}
		c.fallible = c.fallible || exact.Implements[encoding.TextUnmarshaler](t.Key())
		return c.check(t.Elem(), path+"[]", place{})
	case reflect.Interface:
		return fmt.Errorf("%s is an interface, so JSON would lose the type of its value; "+
			"use a struct with a pointer for each alternative, or json.RawMessage", path)
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf("%s has the type %v, which JSON can't encode", path, t)
	}
	return nil
}

// checkFields checks the fields of a struct. names holds the JSON names that are taken.
func (c *jsonCheck) checkFields(t reflect.Type, path string, at place, names map[string]bool) error {
	for f := range t.Fields() {
		tag, path := f.Tag.Get("json"), path+"."+f.Name
		name, options, _ := strings.Cut(tag, ",")
		inlined := f.Anonymous && name == ""
		var err error
		switch {
		case tag == "-" || f.Name == "_":
		case inlined && f.Type.Kind() == reflect.Struct:
			err = c.checkFields(f.Type, path, at, names)
		case !f.IsExported():
			err = fmt.Errorf("%s is not exported, so JSON would lose it; export it, or tag it `json:\"-\"` if it may be lost", path)
		case f.Type == reflect.TypeFor[Dropped]() && !strings.Contains(options, "omitzero"):
			err = fmt.Errorf("%s is dropped; tag it `json:\",omitzero\"`, so that it is not written", path)
		case names[cmp.Or(name, f.Name)]:
			err = fmt.Errorf("%s has the same JSON name as another field, so one of them would be lost", path)
		case c.isState && !at.made && f.Type.Kind() == reflect.Map && slices.Contains(strings.Split(options, ","), "omitempty"):
			err = fmt.Errorf("%s is tagged omitempty, so an empty map would be nil after a snapshot; use omitzero", path)
		default:
			names[cmp.Or(name, f.Name)] = true
			c.fallible = c.fallible || inlined // the fields behind an embedded pointer may be shadowed
			err = c.check(f.Type, path, at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isFlat reports whether a copy of a value of type t shares no mutable memory with the original.
func isFlat(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Struct:
		for f := range t.Fields() {
			if t != timeType && !isFlat(f.Type) {
				return false
			}
		}
	case reflect.Array:
		return isFlat(t.Elem())
	case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface, reflect.Chan, reflect.Func, reflect.UnsafePointer:
		return false
	}
	return true
}
