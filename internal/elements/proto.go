package elements

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// CountProto returns the number of elements in b, which encodes a message of the given type. It returns [ErrLimit] if
// there are more than limit, or if the message is deeper than [MaxDepth].
func CountProto(b []byte, message protoreflect.MessageDescriptor, limit int) (int, error) {
	c := protoCounter{limit: limit}
	err := c.message(b, message.Fields(), 1)
	return c.count, err
}

type protoCounter struct{ count, outermost, limit int }

// message counts the elements of one message. It skips the rest of a malformed message, at which a decoder stops too.
func (c *protoCounter) message(b []byte, fields protoreflect.FieldDescriptors, depth int) error {
	for groups := 0; len(b) > 0; {
		if depth+groups > MaxDepth {
			return errTooDeep
		}
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil
		}
		b = b[n:]
		var value []byte
		switch wire {
		case protowire.StartGroupType: // proto3 has no groups, but its decoder skips them recursively
			groups++
			continue
		case protowire.EndGroupType:
			groups = max(groups-1, 0)
			continue
		case protowire.BytesType:
			value, n = protowire.ConsumeBytes(b)
		default:
			n = protowire.ConsumeFieldValue(number, wire, b)
		}
		if n < 0 {
			return nil
		}
		b = b[n:]
		field := fields.ByNumber(number)
		if field == nil || groups > 0 {
			continue
		}
		if field.Cardinality() == protoreflect.Repeated {
			added := entries(field.Kind(), wire, value)
			if depth == 1 {
				c.outermost += added
			}
			if c.count += added; c.count > c.limit {
				return TooManyError{c.limit, c.outermost}
			}
		}
		if nested := field.Message(); nested != nil {
			if err := c.message(value, nested.Fields(), depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// entries returns how many entries one occurrence of a repeated field adds to its list. In a packed list of numbers,
// each byte counts as an entry.
func entries(kind protoreflect.Kind, wire protowire.Type, value []byte) int {
	if wire != protowire.BytesType || kind == protoreflect.MessageKind || kind == protoreflect.StringKind || kind == protoreflect.BytesKind {
		return 1
	}
	return len(value)
}
