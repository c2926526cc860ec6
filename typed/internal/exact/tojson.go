package exact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// jsonConverter reads an encoded value, and converts it to JSON or discards it.
type jsonConverter struct {
	*decoder
	discard bool
	out     []byte
	hasData bool // the value is not empty
}

func (c *jsonConverter) write(s string) {
	if !c.discard {
		c.out = append(c.out, s...)
	}
}

// scalar converts a value that package json can encode.
func (c *jsonConverter) scalar(v any) error {
	c.hasData = c.hasData || !isEmpty(reflect.ValueOf(v))
	if c.discard {
		return nil
	}
	if s, ok := v.(string); ok && !utf8.ValidString(s) {
		return ErrInvalidUTF8
	}
	data, err := json.Marshal(v)
	c.out = append(c.out, data...)
	return err
}

// unconvertible returns err, the error for a value that JSON can't represent, unless the value is being discarded
// anyway.
func (c *jsonConverter) unconvertible(err error) error {
	if c.hasData = true; c.discard {
		return nil
	}
	return err
}

// value converts the next value to the JSON that package json expects for t, which is nil if it is not known.
func (c *jsonConverter) value(tag byte, t *typeInfo) error {
	t = t.target()
	if c.err != nil || c.depth >= 3*maxDepth {
		return cmp.Or(c.err, errTooDeep)
	}
	c.depth++
	defer func() { c.depth-- }()
	switch tag {
	case tagNil, tagZero:
		c.write("null")
		return nil
	case tagFalse, tagTrue:
		return c.scalar(tag == tagTrue)
	case tagUint:
		return c.scalar(c.uvarint())
	case tagNegative:
		return c.scalar(^int64(c.uvarint()))
	case tagFloat:
		return c.scalar(c.float())
	case tagString, tagText:
		return c.scalar(string(c.bytes()))
	case tagBytes:
		data := c.bytes()
		if t.kind != reflect.Array || t.methods != nil {
			return c.scalar(data)
		}
		c.write(strings.ReplaceAll(fmt.Sprint(data), " ", ",")) // only slices are in base64
		return nil
	case tagTime:
		at, err := parseTime(c.bytes())
		if at.Location() != time.Local && !isFixed(at) {
			return c.unconvertible(errors.New("the type now decodes this time as JSON, which would lose its time zone"))
		}
		return cmp.Or(err, c.scalar(at))
	case tagJSON:
		data := string(c.bytes())
		c.hasData = c.hasData || !slices.Contains([]string{"", "null", "{}", "[]"}, data)
		c.write(data)
		return nil
	case tagBinary, tagGob:
		c.bytes()
		return c.unconvertible(errors.New("the data needs the method UnmarshalBinary or GobDecode of its earlier type"))
	case tagReference:
		c.uvarint()
		return c.unconvertible(errSharedTypeChanged)
	case tagPart:
		err := c.value(c.tag(), nil)
		_, _, _ = c.uvarint(), c.uvarint(), c.uvarint()
		return cmp.Or(err, c.unconvertible(errSharedTypeChanged))
	case tagPatched:
		err := cmp.Or(c.value(c.tag(), nil), c.value(c.tag(), nil))
		return cmp.Or(err, c.unconvertible(errors.New("the type now decodes this value as JSON, which would change it")))
	case tagList, tagMap:
		return c.items(tag == tagMap, t.elem)
	case tagStruct:
		return c.fields(t)
	case tagEmpty:
		defer func(before bool) { c.hasData = before }(c.hasData)
	case tagShared:
		c.shared = append(c.shared, reflect.Value{})
	case tagPointer:
		c.hasData = true // a pointer to an empty struct often selects the kind of a command
	case tagSpare:
		c.uvarint()
	case tagPlain:
	default:
		return errMalformed
	}
	return c.value(c.tag(), t)
}

// items converts an encoded list or map to JSON.
func (c *jsonConverter) items(isMap bool, elem *typeInfo) error {
	brackets := "[]"
	if isMap {
		brackets = "{}"
	}
	c.write(brackets[:1])
	for i := range c.length() {
		if c.hasData = true; i > 0 {
			c.write(",")
		}
		if start := len(c.out); isMap {
			if err := c.value(c.tag(), nil); err != nil {
				return err
			}
			if start < len(c.out) && c.out[start] != '"' { // a number
				c.out = append(slices.Insert(c.out, start, '"'), '"')
			}
			c.write(":")
		}
		if err := c.value(c.tag(), elem); err != nil {
			return err
		}
	}
	c.write(brackets[1:])
	return nil
}

func (c *jsonConverter) fields(t *typeInfo) error {
	c.write("{")
	for name := string(c.bytes()); name != ""; name = string(c.bytes()) {
		if err := c.field(t, name); err != nil {
			return inField(name, err)
		}
	}
	c.out = bytes.TrimSuffix(c.out, []byte(","))
	c.write("}")
	return nil
}

// field converts a field of the struct t, and adds a comma unless it has written nothing.
func (c *jsonConverter) field(t *typeInfo, name string) error {
	tag := c.tag()
	if tag == tagZero {
		return nil // null would not decode to the zero value
	}
	f, declared := &field{}, reflect.StructField{}
	if known := t.fieldNamed(name); known != nil {
		f, declared = known, t.typ.FieldByIndex(known.index)
	}
	start := len(c.out)
	if err := c.value(tag, f.typeInfo); err != nil || c.discard {
		return err
	}
	value, inner := c.out[start:], f.target()
	tagName, options, _ := strings.Cut(declared.Tag.Get("json"), ",")
	switch {
	case declared.Anonymous && tagName == "" && inner.kind == reflect.Struct && inner.methods == nil:
		// Package json inlines the fields behind an embedded pointer.
		if c.out = c.out[:start]; tag != tagNil && len(value) > len("{}") {
			c.out = append(append(c.out, value[1:len(value)-1]...), ',')
		}
		return nil
	case strings.Contains(options, "string") && tag != tagNil && inner.methods == nil && inner.elem == nil && inner.kind != reflect.Struct:
		c.out = append(c.out[:start], quote(string(value))...)
	}
	c.out = append(slices.Insert(c.out, start, append(quote(name), ':')...), ',')
	return nil
}

func quote(s string) []byte {
	quoted, _ := json.Marshal(s) // never fails
	return quoted
}
