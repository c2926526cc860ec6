package differential

import (
	"bytes"
	"fmt"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// notUTF8 is a placeholder for invalid UTF-8 in a program's strings. Go's protobuf encoder
// refuses such strings, but other clients can send them.
const notUTF8 = "\ue000"

var invalid = []byte("\xff\xfe\xfd") // as long as notUTF8, lest lengths change

// wireCodec encodes protobufs as gRPC does, and may damage the encoded request.
type wireCodec struct {
	encoding.CodecV2
	damage string // one of damages; "" none
}

// damages are the ways to damage an encoded request.
var damages = []string{"", "unknown", "twice", "cut", "garbage", "empty"}

func newWireCodec(damage string) wireCodec {
	return wireCodec{CodecV2: encoding.GetCodecV2("proto"), damage: damage}
}

// Marshal implements encoding.CodecV2.
func (c wireCodec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is no message", v)
	}
	b, err := proto.Marshal(m)
	if err != nil {
		return nil, err
	}
	b = bytes.ReplaceAll(b, []byte(notUTF8), invalid)
	switch c.damage {
	case "unknown": // a field that no version has
		b = append(b, 0xc2, 0x3e, 1, 'x') // number 1000, of one byte
	case "twice": // the fields of the second stand, lists are joined
		b = append(b, b...)
	case "cut":
		b = b[:len(b)-len(b)/3]
	case "garbage":
		b = []byte{0xff, 0xff, 0xff}
	case "empty":
		b = nil
	}
	return mem.BufferSlice{mem.SliceBuffer(b)}, nil
}
