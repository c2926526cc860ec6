// Package protofield reads the fields of small protobuf messages without reflection, and without allocating memory.
// It handles only the common encodings; callers leave all others to protobuf's own decoder.
package protofield

import "encoding/binary"

// Each calls visit for each field of the message b, and reports whether all calls have returned true. A varint is
// passed as number, with a nil content. Bytes and embedded messages are passed as content, which is a part of b.
//
// Each also returns false if b is invalid, has a field of another type, or has a field number above 15.
func Each(b []byte, visit func(field int, number uint64, content []byte) bool) bool {
	const varintType, bytesType = 0, 2
	for len(b) > 0 {
		field, wireType := int(b[0]>>3), b[0]&7
		number, n := binary.Uvarint(b[1:])
		if n <= 0 || field > 15 {
			return false
		}
		var content []byte
		if b = b[1+n:]; wireType == bytesType && number <= uint64(len(b)) {
			content, b = b[:number:number], b[number:]
		} else if wireType != varintType {
			return false
		}
		if !visit(field, number, content) {
			return false
		}
	}
	return true
}
