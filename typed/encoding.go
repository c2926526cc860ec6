package typed

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
)

// Codec encodes states, commands and results. Its methods get a pointer to the value, and may be
// called concurrently. Unmarshal must restore everything that the apply function depends on.
// It should return an error for data that it doesn't understand completely.
type Codec interface {
	Marshal(v any) ([]byte, error)
	Unmarshal(data []byte, v any) error
}

// coder encodes the values of one type.
type coder struct {
	codec Codec // nil: JSON

	plain    bool // the exported fields show the whole value; see checkJSON
	fallible bool // decoding may fail for data that the same program has encoded
}

// newCoder returns the coder for t, or an error if values of t would lose data.
func newCoder(t reflect.Type, codec Codec, isState bool) (coder, error) {
	fallible, err := checkJSON(t, isState)
	c := coder{codec: codec, plain: err == nil, fallible: true}
	marshals, unmarshals := implements[encoding.BinaryMarshaler](t), implements[encoding.BinaryUnmarshaler](t)
	switch {
	case marshals && unmarshals && !embedsTime(t):
		c.codec = binaryCodec{}
	case codec != nil:
	case marshals != unmarshals:
		return c, fmt.Errorf("%v must have both MarshalBinary and UnmarshalBinary, or neither", t)
	default:
		c.fallible = fallible
		return c, err
	}
	return c, nil
}

// binaryCodec uses the methods of the value.
type binaryCodec struct{}

func (binaryCodec) Marshal(v any) ([]byte, error) {
	return v.(encoding.BinaryMarshaler).MarshalBinary()
}

func (binaryCodec) Unmarshal(data []byte, v any) error {
	return v.(encoding.BinaryUnmarshaler).UnmarshalBinary(data)
}

// encode returns the encoding of the value that v points to.
func (c coder) encode(v any) ([]byte, error) {
	if c.codec != nil {
		return c.codec.Marshal(v)
	}
	return json.Marshal(v)
}

// decode decodes data into the value that v points to. It ignores unknown JSON fields. The
// value doesn't refer to data afterwards.
func (c coder) decode(data []byte, v any) error {
	switch c.codec.(type) {
	case nil:
		return json.Unmarshal(data, v)
	case binaryCodec: // UnmarshalBinary must copy what it keeps
		return c.codec.Unmarshal(data, v)
	}
	return c.codec.Unmarshal(bytes.Clone(data), v)
}

// decodeAll is like decode, but returns an error for an unknown JSON field that is not empty.
// An empty field is ignored, because a later version of the program writes its new fields before it uses them.
func (c coder) decodeAll(data []byte, v any) error {
	if c.codec != nil {
		return c.decode(data, v)
	}
	if decodeKnownFields(data, v) {
		return nil
	}
	if err := json.Unmarshal(data, v); err != nil {
		return err
	}
	kept, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var before, after any
	if err := errors.Join(json.Unmarshal(data, &before), json.Unmarshal(kept, &after)); err != nil {
		return err
	}
	if path, lost := lostField(before, after); lost {
		return fmt.Errorf("unknown field %q", strings.TrimPrefix(path, "."))
	}
	return nil
}

// strictDecoder is a reusable JSON decoder that refuses unknown fields.
type strictDecoder struct {
	input   bytes.Reader
	decoder *json.Decoder
}

var strictDecoders = sync.Pool{New: func() any {
	d := new(strictDecoder)
	d.decoder = json.NewDecoder(&d.input)
	d.decoder.DisallowUnknownFields()
	return d
}}

// maxPooled is the size of the largest input after which a strictDecoder and its buffer are kept.
const maxPooled = 64 << 10

// decodeKnownFields decodes data into v, and reports whether data is one valid JSON value
// without unknown fields.
func decodeKnownFields(data []byte, v any) bool {
	d := strictDecoders.Get().(*strictDecoder)
	d.input.Reset(data)
	end := d.decoder.InputOffset() + int64(len(data))
	if d.decoder.Decode(v) != nil || d.decoder.InputOffset() != end {
		return false
	}
	if len(data) <= maxPooled {
		d.input.Reset(nil)
		strictDecoders.Put(d)
	}
	return true
}

// lostField compares two decoded JSON documents. It returns the path of a non-empty value that is in
// before, but not in after.
func lostField(before, after any) (path string, lost bool) {
	switch before := before.(type) {
	case map[string]any:
		fields, _ := after.(map[string]any)
		for name, value := range before {
			if path, lost := lostField(value, fields[name]); lost {
				return "." + name + path, true
			}
		}
	case []any:
		elements, _ := after.([]any)
		for i, value := range before {
			var kept any
			if i < len(elements) {
				kept = elements[i]
			}
			if path, lost := lostField(value, kept); lost {
				return fmt.Sprintf("[%d]%s", i, path), true
			}
		}
	case nil:
	default:
		return "", after == nil && !reflect.ValueOf(before).IsZero() && before != zeroTimeJSON
	}
	return "", false
}

// zeroTimeJSON is the encoding of the zero time.Time.
const zeroTimeJSON = "0001-01-01T00:00:00Z"

// replacedInvalidUTF8 reports whether json.Marshal has replaced bytes of a string while it
// produced data. Marshal writes \ufffd for an invalid byte, but doesn't escape a real U+FFFD.
func replacedInvalidUTF8(data []byte) bool {
	for {
		i := bytes.IndexByte(data, '\\')
		if i < 0 || i+2 > len(data) {
			return false
		}
		if bytes.HasPrefix(data[i:], []byte(`\ufffd`)) {
			return true
		}
		data = data[i+2:]
	}
}
