package elements

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// file has lists of messages, of strings and of packed numbers, and messages that contain their own type.
type file = descriptorpb.FileDescriptorProto

var fileType = (&file{}).ProtoReflect().Descriptor()

func encode(m proto.Message) []byte {
	b, _ := proto.Marshal(m)
	return b
}

func decodedEntries(m protoreflect.Message) (n int) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsList():
			n += v.List().Len()
			for i := 0; f.Message() != nil && i < v.List().Len(); i++ {
				n += decodedEntries(v.List().Get(i).Message())
			}
		case f.Message() != nil:
			n += decodedEntries(v.Message())
		}
		return true
	})
	return n
}

// FuzzCountProto: a decoder never builds more elements than were counted, even if it fails later.
func FuzzCountProto(f *testing.F) {
	seed := encode(&file{
		Dependency: []string{"a", ""}, PublicDependency: []int32{1, 300},
		MessageType:    []*descriptorpb.DescriptorProto{{NestedType: []*descriptorpb.DescriptorProto{{}, {}}}, {}},
		SourceCodeInfo: &descriptorpb.SourceCodeInfo{Location: []*descriptorpb.SourceCodeInfo_Location{{Path: []int32{1, 2, 3}}}},
	})
	f.Add(seed)
	f.Add(bytes.Repeat(seed, 3))                                   // messages are merged
	f.Add(append([]byte{0xa3, 6, 0x22, 0, 0xa4, 6}, seed...))      // after an unknown group
	f.Add(append(bytes.Clone(seed), 0x22, 0xff, 0xff, 0xff, 0x0f)) // before a length that is too large
	f.Fuzz(func(t *testing.T, b []byte) {
		n, err := CountProto(b, fileType, math.MaxInt)
		if err != nil {
			return
		}
		var m file
		_ = proto.Unmarshal(b, &m)
		if got := decodedEntries(m.ProtoReflect()); got > n {
			t.Errorf("counted %d elements, but %d were decoded", n, got)
		}
	})
}

func TestProtoLimits(t *testing.T) {
	nested := func(depth int) (b []byte) {
		for range depth - 1 {
			b = protowire.AppendBytes([]byte{3<<3 | 2}, b) // nested_type
		}
		return b
	}
	message := (&descriptorpb.DescriptorProto{}).ProtoReflect().Descriptor()
	for name, c := range map[string]struct {
		input   []byte
		limit   int
		refused bool
	}{
		"at the limit":    {bytes.Repeat([]byte{3<<3 | 2, 0}, 10), 10, false},
		"above the limit": {bytes.Repeat([]byte{3<<3 | 2, 0}, 11), 10, true},
		"deep":            {nested(MaxDepth), 1000, false},
		"too deep":        {nested(MaxDepth + 2), 1000, true},
		"too many groups": {bytes.Repeat([]byte{0xa3, 6}, 2*MaxDepth), 1000, true},
	} {
		if _, err := CountProto(c.input, message, c.limit); errors.Is(err, ErrLimit) != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// tokenEntries counts the entries of all arrays in valid JSON with package json.
func tokenEntries(b []byte) (n int) {
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	for open := []json.Token{nil}; ; {
		token, err := d.Token()
		if err != nil {
			return n
		}
		if token == json.Delim(']') || token == json.Delim('}') {
			open = open[:len(open)-1]
			continue
		}
		if open[len(open)-1] == json.Delim('[') {
			n++
		}
		if _, ok := token.(json.Delim); ok {
			open = append(open, token)
		}
	}
}

// FuzzJSON: the count is exact for valid JSON, however the input is divided.
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{
		`{"compare":[{},{"key":"a"}],"success":[ ],"failure":[[1,2],null]}`, `["\\",",[\"",1,"\\\\\"]","\u005c"]`, `]]}[,,:"`,
	} {
		for size := range uint8(4) {
			f.Add([]byte(seed), size)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte, size uint8) {
		c := JSON{Limit: 1 << 20}
		for rest := b; len(rest) > 0; {
			n, err := c.Scan(rest[:min(len(rest), int(size)+1)])
			if err != nil {
				return
			}
			rest = rest[n:]
		}
		if json.Valid(b) && c.Most != tokenEntries(b) {
			t.Errorf("counted %d elements, want %d", c.Most, tokenEntries(b))
		}
	})
}

func TestJSONLimits(t *testing.T) {
	list := func(n int) string { return "[" + strings.Repeat("{},", n-1) + "{}]" }
	for name, c := range map[string]struct {
		input   string
		refused bool
	}{
		"at the limit":    {list(MaxInBody), false},
		"above the limit": {list(MaxInBody + 1), true},
		"two values":      {list(MaxInBody) + list(MaxInBody), false},
		"in a string":     {`"` + list(2*MaxInBody) + `"`, false},
		"deep":            {strings.Repeat(`{"a":`, MaxDepth), false},
		"too deep":        {strings.Repeat(`{"a":`, MaxDepth+1), true},
		"too many fields": {"{" + strings.Repeat(`"a":1,`, FieldsPerElement*MaxInBody+1), true},
	} {
		if err := CheckBody([]byte(c.input)); errors.Is(err, ErrLimit) != c.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}
