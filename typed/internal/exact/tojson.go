package exact

import (
	"cmp"
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"unicode/utf8"
)

// jsonConverter reads an encoded value without a type, and converts it to JSON or discards it.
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

// unconvertible returns err unless the value is discarded.
func (c *jsonConverter) unconvertible(err error) error {
	if c.hasData = true; c.discard {
		return nil
	}
	return err
}

func (c *jsonConverter) value(tag byte) error {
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
		return c.scalar(c.bytes())
	case tagTime:
		t, err := parseTime(c.bytes())
		return cmp.Or(err, c.scalar(t))
	case tagJSON:
		data := string(c.bytes())
		c.hasData = c.hasData || !slices.Contains([]string{"", "null", "{}", "[]"}, data)
		c.write(data)
		return nil
	case tagBinary, tagGob:
		c.bytes()
		return c.unconvertible(errors.New("the type has lost the method that decodes the data"))
	case tagReference:
		c.uvarint()
		return c.unconvertible(errSharedTypeChanged)
	case tagList, tagMap:
		return c.items(tag == tagMap)
	case tagStruct:
		return c.fields()
	case tagEmpty:
		defer func(before bool) { c.hasData = before }(c.hasData)
	case tagShared:
		c.shared = append(c.shared, reflect.Value{})
	case tagPointer:
		c.hasData = true // a pointer to an empty struct often selects the kind of a command
	case tagPlain:
	default:
		return errMalformed
	}
	return c.value(c.tag())
}

// items converts a list or a map.
func (c *jsonConverter) items(isMap bool) error {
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
			if err := c.value(c.tag()); err != nil {
				return err
			}
			if start < len(c.out) && c.out[start] != '"' { // a number
				c.out = append(slices.Insert(c.out, start, '"'), '"')
			}
			c.write(":")
		}
		if err := c.value(c.tag()); err != nil {
			return err
		}
	}
	c.write(brackets[1:])
	return nil
}

func (c *jsonConverter) fields() error {
	c.write("{")
	for separator := ""; ; separator = "," {
		name := string(c.bytes())
		if name == "" {
			c.write("}")
			return nil
		}
		if !c.discard {
			quoted, _ := json.Marshal(name) // never fails
			c.write(separator + string(quoted) + ":")
		}
		if err := c.value(c.tag()); err != nil {
			return inField(name, err)
		}
	}
}
