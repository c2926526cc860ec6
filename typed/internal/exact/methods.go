package exact

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"net/url"
	"reflect"

	"google.golang.org/protobuf/proto"
)

// method is a pair of methods with which a type may encode itself.
type method struct {
	tag       byte
	marshal   func(v any) ([]byte, error)
	unmarshal func(v any, data []byte) error
}

type (
	textCoder interface {
		encoding.TextMarshaler
		encoding.TextUnmarshaler
	}
	binaryCoder interface {
		encoding.BinaryMarshaler
		encoding.BinaryUnmarshaler
	}
	gobCoder interface {
		GobEncode() ([]byte, error)
		GobDecode([]byte) error
	}
)

var (
	jsonMethod   = &method{tagJSON, json.Marshal, func(v any, data []byte) error { return json.Unmarshal(data, v) }}
	textMethod   = methodOf(tagText, textCoder.MarshalText, textCoder.UnmarshalText)
	binaryMethod = methodOf(tagBinary, binaryCoder.MarshalBinary, binaryCoder.UnmarshalBinary)
	gobMethod    = methodOf(tagGob, gobCoder.GobEncode, gobCoder.GobDecode)
	protoMethod  = methodOf(tagBinary, proto.Marshal, func(m proto.Message, data []byte) error { return proto.Unmarshal(data, m) })
	// userinfoMethod encodes a url.Userinfo, so that a url.URL can be encoded field by field. URL's own marshaling
	// methods alter or reject some URLs.
	userinfoMethod = methodOf(tagText, func(u *url.Userinfo) ([]byte, error) { return []byte(u.String()), nil }, parseUserinfo)
)

func parseUserinfo(user *url.Userinfo, text []byte) error {
	u, err := url.Parse("//" + string(text) + "@host")
	if err == nil {
		*user = *u.User
	}
	return err
}

func methodOf[T any](tag byte, marshal func(T) ([]byte, error), unmarshal func(T, []byte) error) *method {
	return &method{
		tag,
		func(v any) ([]byte, error) { return marshal(v.(T)) },
		func(v any, data []byte) error { return unmarshal(v.(T), data) },
	}
}

// methodsOf returns the pairs of marshaling methods that t has. A pair that package json would use comes first.
func methodsOf(t reflect.Type) []*method {
	var all []*method
	if Implements[json.Marshaler](t) || Implements[json.Unmarshaler](t) ||
		Implements[encoding.TextUnmarshaler](t) && !Implements[textCoder](t) {
		all = append(all, jsonMethod)
	}
	if Implements[textCoder](t) {
		all = append(all, textMethod)
	}
	switch {
	case Implements[binaryCoder](t):
		all = append(all, binaryMethod)
	case isMessage(t):
		all = append(all, protoMethod)
	case t == reflect.TypeFor[url.Userinfo]():
		all = append(all, userinfoMethod)
	}
	if Implements[gobCoder](t) {
		all = append(all, gobMethod)
	}
	return all
}

func (t *typeInfo) hasJSONMethods() bool {
	return t.methods != nil && (t.methods[0] == jsonMethod || t.methods[0] == textMethod)
}

func (m *method) encode(v reflect.Value) (_ []byte, err error) {
	defer Recover(&err)
	return m.marshal(v.Addr().Interface())
}

// decode calls v's unmarshaling method with a copy of data, because some methods keep their argument.
func (m *method) decode(v reflect.Value, data []byte) (err error) {
	defer Recover(&err)
	return m.unmarshal(v.Addr().Interface(), bytes.Clone(data))
}

// withMethods encodes a value whose type has marshaling methods. It prefers them to field-by-field encoding, because a
// later version of the program may need them to read the data. Since the methods may be lossy, it checks their output
// with a round trip.
func (e *encoder) withMethods(t *typeInfo, v reflect.Value) error {
	rules := Rules{Level: identical}
	if e.command {
		rules.Level = NoLoss
	} else if t.proves && len(t.declared) == 1 {
		rules.Level = Same // a wrapper of a container keeps its encoding, which the program without the wrapper can read
	}
	var first *method // the first that has encoded v
	var firstData []byte
	var firstDecoded reflect.Value
	var firstErr error
	for i, m := range t.methods {
		if i == 0 && t.complete && (!t.unmarshals || e.shared.within(t, v)) {
			break
		}
		decoded := t.zero()
		data, err := m.encode(v)
		if err == nil {
			if first == nil {
				first, firstData, firstDecoded = m, data, decoded
			}
			err = m.decode(decoded, data)
		}
		if err != nil && e.command && i == 0 {
			return err // programs validate commands in these methods
		}
		if err == nil {
			_, err = rules.compare(t, v, decoded)
		}
		if err == nil {
			e.methodData(m, v, data)
			return nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	switch {
	case t.complete:
		e.buf = append(e.buf, tagPlain)
		return e.plain(t, v)
	case v.IsZero():
		e.buf = append(e.buf, tagZero)
	case first == nil || e.command:
		return firstErr
	default: // the caller of Encode decides whether a remaining difference matters
		patch := patchFor(t, v, firstDecoded)
		if patch != nil {
			e.buf = append(e.buf, tagPatched)
		}
		e.methodData(first, v, firstData)
		e.buf = append(e.buf, patch...)
	}
	return nil
}

func (e *encoder) methodData(m *method, v reflect.Value, data []byte) {
	if v.IsZero() {
		e.buf = append(e.buf, tagEmpty)
	}
	e.bytes(m.tag, data)
}

// rawMessage encodes a json.RawMessage verbatim. JSON marshaling would turn nil into null and strip whitespace.
func (e *encoder) rawMessage(v reflect.Value) error {
	switch {
	case v.IsNil():
		e.buf = append(e.buf, tagZero)
	case e.command && v.Len() > 0 && !json.Valid(v.Bytes()):
		return errors.New("the json.RawMessage is not valid JSON")
	default:
		e.bytes(tagJSON, v.Bytes())
	}
	return nil
}

// withMethods decodes a value that a marshaling method has written, or whose destination type has unmarshaling methods.
func (d *decoder) withMethods(tag byte, t *typeInfo, v reflect.Value) error {
	if d.patching {
		v.SetZero() // a method may add to the value that it finds
	}
	for _, m := range t.methods {
		if m.tag == tag && tag != tagJSON {
			data := d.Bytes()
			if d.err != nil {
				return d.err
			}
			if err := m.decode(v, data); err != nil || d.strictness != Strict || t.known {
				return err
			}
			return m.checkLoss(t, v, data)
		}
	}
	return d.throughJSON(tag, t, v)
}

// throughJSON converts the encoded value to JSON and unmarshals that into v. This lets a program change a field's type
// between versions in the ways that package json allows.
func (d *decoder) throughJSON(tag byte, t *typeInfo, v reflect.Value) error {
	converter := jsonConverter{decoder: d, out: []byte{}}
	if err := cmp.Or(converter.value(tag, t), d.err); err != nil {
		return err
	}
	if t.typ == rawType {
		v.SetBytes(converter.out)
		return nil
	}
	return d.strictness.unmarshalJSON(converter.out, t, v)
}
