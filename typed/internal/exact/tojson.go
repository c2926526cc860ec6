package exact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Print reads an encoded value from r, and writes it to w as JSON. A value that JSON can't represent becomes a string,
// or an object whose keys begin with "$".
func Print(w io.Writer, r io.Reader) error {
	c := jsonConverter{decoder: &decoder{Input: Input{r: r}}, w: w}
	if err := cmp.Or(c.value(c.tag(), nil), c.err); err != nil || c.has(1) {
		return cmp.Or(err, errMalformed)
	}
	_, err := w.Write(c.out)
	return err
}

// jsonConverter reads an encoded value, and converts it to JSON.
type jsonConverter struct {
	*decoder
	w       io.Writer // nil: all JSON stays in out to be decoded, and a value that JSON would change is an error
	out     []byte
	keys    int  // the number of unfinished map keys in out
	hasData bool // the value is not empty
}

func (c *jsonConverter) write(s string) { c.out = append(c.out, s...) }

// scalar converts a value that has no parts.
func (c *jsonConverter) scalar(v any) error {
	if c.hasData = c.hasData || !isEmpty(reflect.ValueOf(v)); c.w == io.Discard {
		return nil
	}
	if s, ok := v.(string); ok && !utf8.ValidString(s) {
		return c.substitute(ErrInvalidUTF8, map[string][]byte{"$base64": []byte(s)})
	}
	data, err := json.Marshal(v)
	if err != nil {
		return c.substitute(err, fmt.Sprint(v)) // NaN, an infinity, or a time after the year 9999
	}
	c.out = append(c.out, data...)
	return nil
}

// substitute writes v in place of a value that JSON can't represent. If the JSON is meant for decoding and not for
// display, it returns err instead.
func (c *jsonConverter) substitute(err error, v any) error {
	if c.w == nil {
		return err
	}
	return c.scalar(v)
}

// after writes prefix, followed by the next encoded value as JSON.
func (c *jsonConverter) after(prefix string, t *typeInfo) error {
	c.write(prefix)
	return c.value(c.tag(), t)
}

// value converts the next value to JSON, in the form that package json expects for type t. t is nil if unknown.
func (c *jsonConverter) value(tag byte, t *typeInfo) error {
	t = t.target()
	if c.w != nil && c.keys == 0 && len(c.out) >= bufferBytes {
		if _, err := c.w.Write(c.out); err != nil {
			return err
		}
		c.out = c.out[:0]
	}
	if c.err != nil || c.depth >= 3*maxDepth || c.keys > 8 { // each key within a key doubles the backslashes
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
		return c.scalar(c.Uvarint())
	case tagNegative:
		return c.scalar(^int64(c.Uvarint()))
	case tagFloat:
		return c.scalar(math.Float64frombits(c.Fixed()))
	case tagString, tagText:
		return c.scalar(string(c.Bytes()))
	case tagBytes:
		data := c.Bytes()
		if t.kind != reflect.Array || t.methods != nil {
			return c.scalar(data)
		}
		c.write(strings.ReplaceAll(fmt.Sprint(data), " ", ",")) // only slices are in base64
		return nil
	case tagTime:
		at, err := parseTime(c.Bytes())
		if at.Location() != time.Local && !isFixed(at) || err != nil && !errors.Is(err, errMalformed) {
			text := fmt.Sprintf("%s[%v]", at.Format(time.RFC3339Nano), at.Location())
			return c.substitute(errors.New("the type now decodes this time as JSON, which would lose its time zone"), text)
		}
		return cmp.Or(err, c.scalar(at))
	case tagJSON:
		data := c.Bytes()
		if c.w != nil && c.w != io.Discard && (!json.Valid(data) || !utf8.Valid(data)) {
			return c.scalar(map[string][]byte{"$base64": data})
		}
		c.hasData = c.hasData || !slices.Contains([]string{"", "null", "{}", "[]"}, string(data))
		c.out = append(c.out, data...)
		return nil
	case tagBinary, tagGob:
		err := errors.New("the data needs the method UnmarshalBinary or GobDecode of its earlier type")
		return c.substitute(err, map[string][]byte{"$base64": c.Bytes()})
	case tagReference:
		return c.substitute(errSharedTypeChanged, map[string]uint64{"$ref": c.Uvarint()})
	case tagPart:
		defer c.write("}")
		err := c.after(`{"$of":`, nil)
		c.write(`,"$part":`)
		part := map[string]uint64{"offset": c.Uvarint(), "length": c.Uvarint(), "capacity": c.Uvarint()}
		return cmp.Or(err, c.substitute(errSharedTypeChanged, part))
	case tagPatched:
		if c.hasData = true; c.w == nil {
			return errors.New("the type now decodes this value as JSON, which would change it")
		}
		defer c.write("}")
		return cmp.Or(c.after(`{"$marshaled":`, nil), c.after(`,"$fields":`, nil))
	case tagList:
		return c.items("[", "]", func() error { return c.value(c.tag(), t.elem) })
	case tagMap:
		return c.items("{", "}", func() error { return cmp.Or(c.mapKey(), c.after(":", t.elem)) })
	case tagStruct:
		return c.fields(t)
	case tagEmpty:
		defer func(before bool) { c.hasData = before }(c.hasData)
	case tagShared:
		if c.shared = append(c.shared, reflect.Value{}); c.w != nil {
			defer c.write("}")
			c.out = fmt.Appendf(c.out, `{"$id":%d,"$value":`, len(c.shared))
		}
	case tagPointer:
		c.hasData = true // a pointer to an empty struct often selects the kind of a command
	case tagSpare:
		c.Uvarint()
	case tagPlain:
	default:
		return errMalformed
	}
	return c.value(c.tag(), t)
}

// items converts an encoded list or map, by calling item for each element or entry.
func (c *jsonConverter) items(begin, end string, item func() error) (err error) {
	c.write(begin)
	for i, n := 0, c.Length(); i < n && err == nil; i++ {
		if c.hasData = true; i > 0 {
			c.write(",")
		}
		err = item()
	}
	c.write(end)
	return err
}

// mapKey converts a map key to JSON, and quotes the result unless it is already a string.
func (c *jsonConverter) mapKey() error {
	start := len(c.out)
	c.keys++
	err := c.value(c.tag(), nil)
	if c.keys--; err == nil && start < len(c.out) && c.out[start] != '"' {
		c.out = append(c.out[:start], quote(string(c.out[start:]))...)
	}
	return err
}

func (c *jsonConverter) fields(t *typeInfo) error {
	c.write("{")
	for name := string(c.Bytes()); name != ""; name = string(c.Bytes()) {
		if err := c.field(t, name); err != nil {
			return inField(name, err)
		}
	}
	c.out = bytes.TrimSuffix(c.out, []byte(","))
	c.write("}")
	return nil
}

// field converts the named field of struct type t to JSON. Its output, if any, ends with a comma.
func (c *jsonConverter) field(t *typeInfo, name string) error {
	f, start := t.fieldNamed(name), len(c.out)
	if (f == nil || f.dropped) && c.skipDerived() {
		return nil
	}
	tag := c.tag()
	if tag == tagZero && c.w == nil {
		return nil // null would not decode to the zero value
	}
	c.out = append(append(c.out, quote(name)...), ':')
	valueStart := len(c.out)
	if err := c.value(tag, cmp.Or(f, &field{}).typeInfo); err != nil || f == nil {
		c.write(",")
		return err
	}
	value, inner, declared := c.out[valueStart:], f.target(), t.typ.FieldByIndex(f.index)
	tagName, options, _ := strings.Cut(declared.Tag.Get("json"), ",")
	switch {
	case declared.Anonymous && tagName == "" && inner.kind == reflect.Struct && inner.methods == nil:
		// Package json expects the fields of an embedded struct pointer directly in the outer object, so remove the
		// name and the braces around them.
		if c.out = c.out[:start]; tag != tagNil && len(value) > len("{}") {
			c.out = append(append(c.out, value[1:len(value)-1]...), ',')
		}
		return nil
	case strings.Contains(options, "string") && tag != tagNil && inner.methods == nil && inner.elem == nil && inner.kind != reflect.Struct:
		c.out = append(c.out[:valueStart], quote(string(value))...)
	}
	c.write(",")
	return nil
}

func quote(s string) []byte {
	quoted, _ := json.Marshal(s) // never fails
	return quoted
}
