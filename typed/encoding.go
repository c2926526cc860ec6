package typed

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/musterhq/muster/typed/internal/exact"
)

// Codec encodes states, commands and results. Its methods get a pointer to the value, and may be
// called concurrently. Unmarshal must restore everything that the apply function depends on.
// It should return an error for data that it doesn't understand completely.
//
// When a snapshot from a Codec is verified, a nil slice counts as equal to an empty one, and capacities are not compared.
// [Replica.Submit] refuses a command if encoding and decoding it loses an exported field.
type Codec interface {
	Marshal(v any) ([]byte, error)
	Unmarshal(data []byte, v any) error
}

// coder encodes values of one type with the program's own encoding, unless package exact does. It also decodes the JSON
// in commands and snapshots of format 1.
type coder struct {
	codec Codec // nil if the program has no encoding of its own

	exact.Report
	exact bool // package exact encodes the values; always true if codec is nil
	plain bool // exact.Digest covers the whole value
}

// newCoder returns the coder for t, or an error if values of type t can't be encoded without loss.
func newCoder(t reflect.Type, codec Codec) (coder, error) {
	c := coder{codec: codec, Report: exact.Inspect(t)}
	c.plain = c.Refused == nil && !c.BeyondJSON
	marshals, unmarshals := exact.Implements[encoding.BinaryMarshaler](t), exact.Implements[encoding.BinaryUnmarshaler](t)
	switch {
	case marshals && unmarshals && !exact.EmbedsTime(t):
		// Use the type's MarshalBinary, unless the method may be promoted from an embedded field and so would ignore
		// the other fields. In that case prefer package exact's field-by-field encoding.
		c.codec, c.exact = binaryCodec{}, c.plain && exact.Embedded(t, exact.Implements[encoding.BinaryMarshaler]) >= 0
	case codec != nil:
	case marshals != unmarshals:
		return c, fmt.Errorf("%v must have both MarshalBinary and UnmarshalBinary, or neither", t)
	default:
		c.exact, c.plain = true, true
		return c, cmp.Or(c.BadTag, c.Refused)
	}
	c.Fallible = true
	return c, c.BadTag
}

// binaryCodec is a Codec that calls the value's MarshalBinary and UnmarshalBinary methods.
type binaryCodec struct{}

func (binaryCodec) Marshal(v any) ([]byte, error) {
	return v.(encoding.BinaryMarshaler).MarshalBinary()
}

func (binaryCodec) Unmarshal(data []byte, v any) error {
	return v.(encoding.BinaryUnmarshaler).UnmarshalBinary(data)
}

// encode returns the program's own encoding of the value that v points to.
func (c coder) encode(v any) (_ []byte, err error) {
	defer exact.Recover(&err)
	return c.codec.Marshal(v)
}

// decode decodes data into the value that v points to. The value doesn't refer to data afterwards.
// The strictness applies only to JSON.
func (c coder) decode(data []byte, v any, s exact.Strictness) (err error) {
	defer exact.Recover(&err)
	switch c.codec.(type) {
	case nil:
		if s == exact.TrustMethods && decodeKnownFields(data, v) {
			return nil
		}
		return exact.UnmarshalJSON(data, v, s)
	case binaryCodec: // UnmarshalBinary must copy what it keeps
		return c.codec.Unmarshal(data, v)
	}
	return c.codec.Unmarshal(bytes.Clone(data), v)
}

// encodeWithoutLoss encodes v, and returns an error unless the result decodes to a value that has all the data of v.
func encodeWithoutLoss[T any](c coder, v *T) ([]byte, error) {
	data, err := c.encode(v)
	if err != nil {
		return nil, err
	}
	decoded := new(T)
	if err = c.decode(data, decoded, exact.TrustMethods); err == nil {
		err = exact.Rules{Level: exact.NoLoss}.Compare(v, decoded)
	}
	return data, err
}

// decodeKnownFields decodes data into v, and reports whether data is one valid JSON value
// without unknown fields.
func decodeKnownFields(data []byte, v any) bool {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	return d.Decode(v) == nil && d.InputOffset() == int64(len(data))
}
