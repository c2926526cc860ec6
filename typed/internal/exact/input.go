package exact

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"
)

var errMalformed = errors.New("the encoded value is malformed")

// Input reads encoded data from memory or from a stream. After an error it returns zero values.
type Input struct {
	data []byte    // not read yet
	r    io.Reader // has what follows data; may be nil
	buf  []byte    // the memory of data, if r is set
	err  error
}

// NewInput returns an Input that reads data, and then r unless r is nil.
func NewInput(data []byte, r io.Reader) Input { return Input{data: data, r: r} }

// Err returns the first error.
func (in *Input) Err() error { return in.err }

// Buffered returns the bytes in memory that are not read yet.
func (in *Input) Buffered() []byte { return in.data }

func (in *Input) fail(err error) { in.data, in.r, in.err = nil, nil, cmp.Or(in.err, err) }

// has tries to buffer n bytes in in.data, and reports whether it could. The buffer grows only as input arrives, so a
// corrupt length can't cause a huge allocation.
func (in *Input) has(n int) bool {
	if len(in.data) < n && in.r != nil {
		b := bytes.NewBuffer(append(in.buf[:0], in.data...))
		_, err := b.ReadFrom(io.LimitReader(in.r, int64(max(n-b.Len(), bufferBytes))))
		if in.buf, in.data = b.Bytes(), b.Bytes(); err != nil {
			in.fail(err)
		}
	}
	return len(in.data) >= n
}

// Take returns n bytes, which are valid until the next read.
func (in *Input) Take(n int) []byte {
	if len(in.data) < n && !in.has(n) {
		in.fail(errMalformed)
		return nil
	}
	b := in.data[:n:n]
	in.data = in.data[n:]
	return b
}

func (in *Input) tag() byte {
	if b := in.Take(1); b != nil {
		return b[0]
	}
	return tagNil
}

// Uvarint reads a number.
func (in *Input) Uvarint() uint64 {
	if b := in.data; len(b) > 0 && b[0] < 0x80 {
		in.data = b[1:]
		return uint64(b[0])
	}
	in.has(binary.MaxVarintLen64)
	x, n := binary.Uvarint(in.data)
	if n <= 0 {
		in.fail(errMalformed)
		return 0
	}
	in.data = in.data[n:]
	return x
}

// UpTo reads a number that must not exceed limit.
func (in *Input) UpTo(limit int) int {
	if n := in.Uvarint(); n <= uint64(limit) {
		return int(n)
	}
	in.fail(errMalformed)
	return 0
}

// Length reads an item count. Each item takes at least one byte, so a count beyond the remaining input is an error.
func (in *Input) Length() int {
	if n := in.Uvarint(); n <= math.MaxInt && in.has(int(n)) {
		return int(n)
	}
	in.fail(errMalformed)
	return 0
}

// Bytes reads a length and that many bytes, which are valid until the next read.
func (in *Input) Bytes() []byte { return in.Take(in.Length()) }

// Fixed reads a big-endian number of 8 bytes.
func (in *Input) Fixed() uint64 {
	if b := in.Take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}
