package exact

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"slices"
)

var errMalformed = errors.New("the encoded value is malformed")

// input reads encoded data from memory or from a stream. After an error it returns zero values.
type input struct {
	data []byte    // not read yet
	r    io.Reader // has what follows data; may be nil
	buf  []byte    // the memory of data, if r is set
	err  error
}

func (in *input) fail(err error) { in.data, in.r, in.err = nil, nil, cmp.Or(in.err, err) }

// has reports whether n more bytes exist, and reads them into data. The buffer grows only as data arrives,
// so a wrong length allocates little.
func (in *input) has(n int) bool {
	if len(in.data) >= n || in.r == nil {
		return len(in.data) >= n
	}
	b := append(in.buf[:0], in.data...)
	for len(b) < n && in.r != nil {
		if len(b) == cap(b) {
			b = slices.Grow(b, max(bufferBytes, min(len(b), n-len(b))))
		}
		read, err := in.r.Read(b[len(b):cap(b)])
		if b = b[:len(b)+read]; err == io.EOF {
			in.r = nil
		} else if err != nil {
			in.fail(err)
			return false
		}
	}
	in.buf, in.data = b, b
	return len(b) >= n
}

// take returns n bytes, which are valid until the next read.
func (in *input) take(n int) []byte {
	if len(in.data) < n && !in.has(n) {
		in.fail(errMalformed)
		return nil
	}
	b := in.data[:n:n]
	in.data = in.data[n:]
	return b
}

func (in *input) tag() byte {
	if b := in.take(1); b != nil {
		return b[0]
	}
	return tagNil
}

func (in *input) uvarint() uint64 {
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

// length reads the number of the items that follow, each of which has at least one byte.
func (in *input) length() int {
	n := in.uvarint()
	if n > math.MaxInt || !in.has(int(n)) {
		in.fail(errMalformed)
		return 0
	}
	return int(n)
}

func (in *input) bytes() []byte { return in.take(in.length()) }

func (in *input) float() float64 {
	if b := in.take(8); b != nil {
		return math.Float64frombits(binary.BigEndian.Uint64(b))
	}
	return 0
}
