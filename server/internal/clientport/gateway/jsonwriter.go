package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// wholeBytes is the protobuf size up to which a message is encoded in one piece by package protojson.
	wholeBytes = 256
	// base64Bytes is how many bytes are encoded at a time. It is a multiple of three, so only
	// the last piece is padded.
	base64Bytes = 3 << 10
)

// jsonWriter writes the same JSON as package protojson, but in pieces, so that it needs
// little memory for a message of any size. It does nothing after the first error.
type jsonWriter struct {
	*bufio.Writer
	scratch []byte
	err     error
}

func (w *jsonWriter) put(b []byte) {
	if w.err == nil {
		_, w.err = w.Write(b)
	}
}

func (w *jsonWriter) text(s string) {
	if w.err == nil {
		_, w.err = w.WriteString(s)
	}
}

// finish flushes the buffer, and returns the first error.
func (w *jsonWriter) finish() error { return cmp.Or(w.err, w.Flush()) }

// marshal returns m as JSON, which is valid until the next call.
func (w *jsonWriter) marshal(m protoreflect.Message) []byte {
	if w.err == nil {
		w.scratch, w.err = jsonOptions.MarshalAppend(w.scratch[:0], m.Interface())
	}
	return w.scratch
}

func (w *jsonWriter) message(m protoreflect.Message) {
	if proto.Size(m.Interface()) <= wholeBytes {
		w.put(w.marshal(m))
		return
	}
	fields, separator := m.Descriptor().Fields(), "{"
	for i := range fields.Len() {
		if f := fields.Get(i); m.Has(f) {
			w.text(separator)
			w.field(m, f)
			separator = ","
		}
	}
	w.text("}")
}

// field writes the name and the value of a field. etcd's messages have no maps.
func (w *jsonWriter) field(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	var value func(protoreflect.Value)
	switch f.Kind() {
	case protoreflect.MessageKind:
		value = func(v protoreflect.Value) { w.message(v.Message()) }
	case protoreflect.BytesKind:
		value = w.base64
	case protoreflect.Int64Kind:
		value = w.int64
	default:
		alone := m.New()
		alone.Set(f, m.Get(f))
		w.put(bytes.TrimSuffix(bytes.TrimPrefix(w.marshal(alone), []byte("{")), []byte("}")))
		return
	}
	w.text(`"`)
	w.text(f.TextName())
	w.text(`":`)
	if !f.IsList() {
		value(m.Get(f))
		return
	}
	list, separator := m.Get(f).List(), "["
	for i := 0; i < list.Len() && w.err == nil; i++ {
		w.text(separator)
		value(list.Get(i))
		separator = ","
	}
	w.text("]")
}

func (w *jsonWriter) base64(v protoreflect.Value) {
	w.text(`"`)
	for piece := range slices.Chunk(v.Bytes(), base64Bytes) {
		w.scratch = base64.StdEncoding.AppendEncode(w.scratch[:0], piece)
		w.put(w.scratch)
	}
	w.text(`"`)
}

func (w *jsonWriter) int64(v protoreflect.Value) {
	w.scratch = append(strconv.AppendInt(append(w.scratch[:0], '"'), v.Int(), 10), '"')
	w.put(w.scratch)
}
