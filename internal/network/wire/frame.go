package wire

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/musterhq/muster/internal/elements"
)

// Kind is the type of a frame.
type Kind byte

const (
	KindHello    Kind = 1  // Hello of the dialler, in JSON
	KindOpening  Kind = 2  // answer of the acceptor, in JSON
	KindRequest  Kind = 3  // JSON Request
	KindResponse Kind = 4  // JSON Response
	KindMessages Kind = 5  // Batch, see AppendBatch
	KindSnapshot Kind = 6  // JSON, see package snapshot
	KindChunk    Kind = 7  // data, see package snapshot
	KindQuestion Kind = 8  // see Question
	KindAnswer   Kind = 9  // see Answer
	KindGivenUp  Kind = 10 // see AppendGivenUp
)

// FrameHeaderLen is the size of a frame without its payload:
//
//	length uint32 LE | crc32c uint32 LE | kind byte | payload
//
// The length and the checksum are those of kind and payload.
const FrameHeaderLen = 9

// Limits of one frame's payload, in bytes.
const (
	MaxControl = 8 << 20  // JSON frames
	MaxFrame   = 64 << 20 // any frame
)

// MaxElements limits the entries in all lists of a [Hello] or a [Request].
const MaxElements = 64 << 10

// ErrCorruptFrame is returned if the other side uses another protocol, or if a frame was
// damaged.
var ErrCorruptFrame = errors.New("not a muster peer, or a damaged frame")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendFrame appends a frame to dst.
func AppendFrame(dst []byte, kind Kind, payload []byte) []byte {
	at := len(dst)
	dst = append(dst, make([]byte, FrameHeaderLen)...)
	dst = append(dst, payload...)
	SealFrame(dst[at:], kind)
	return dst
}

// SealFrame writes the header of a frame. Its payload begins at FrameHeaderLen.
func SealFrame(frame []byte, kind Kind) {
	frame[8] = byte(kind)
	binary.LittleEndian.PutUint32(frame, uint32(len(frame)-8))
	binary.LittleEndian.PutUint32(frame[4:], crc32.Checksum(frame[8:], castagnoli))
}

// ReadFrame reads a frame with a payload of at most limit bytes. If buf is not nil,
// the payload is stored in *buf, which grows as necessary. The error is io.EOF only if
// the stream ends before the frame.
func ReadFrame(r io.Reader, buf *[]byte, limit int) (Kind, []byte, error) {
	var head [8]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.LittleEndian.Uint32(head[:])
	// Check the length before allocating. The checksum can be verified only later, and garbage could claim 4 GiB.
	if n < 1 || uint64(n) > uint64(limit)+1 {
		return 0, nil, fmt.Errorf("%w: length %d", ErrCorruptFrame, n)
	}
	if buf == nil {
		buf = new([]byte)
	}
	if cap(*buf) < int(n) {
		*buf = make([]byte, n)
	}
	b := (*buf)[:n]
	if _, err := io.ReadFull(r, b); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return 0, nil, err
	}
	if crc32.Checksum(b, castagnoli) != binary.LittleEndian.Uint32(head[4:]) {
		return 0, nil, fmt.Errorf("%w: checksum", ErrCorruptFrame)
	}
	return Kind(b[0]), b[1:], nil
}

// WriteJSON writes v as one frame.
func WriteJSON(w io.Writer, kind Kind, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode frame %d: %w", kind, err)
	}
	if len(b) > MaxControl {
		return fmt.Errorf("encode frame %d: %d bytes, more than %d", kind, len(b), MaxControl)
	}
	_, err = w.Write(AppendFrame(nil, kind, b))
	return err
}

// ReadJSON reads one frame of the given kind into v.
func ReadJSON(r io.Reader, kind Kind, v any) error {
	k, b, err := ReadFrame(r, nil, MaxControl)
	if err != nil {
		return err
	}
	if k != kind {
		return fmt.Errorf("%w: got a frame of kind %d, want %d", ErrCorruptFrame, k, kind)
	}
	if kind == KindHello || kind == KindRequest { // any node that reaches the port can send these
		if _, err := (&elements.JSON{Limit: MaxElements}).Scan(b); err != nil {
			return fmt.Errorf("%w: %w", ErrCorruptFrame, err)
		}
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%w: %w", ErrCorruptFrame, err)
	}
	return nil
}

// WriteOpening writes the response to a dialler's Hello: refusal if it is not nil, and
// h otherwise.
func WriteOpening(w io.Writer, h Hello, refusal *Refusal) error {
	if refusal != nil {
		return WriteJSON(w, KindOpening, opening{Refusal: refusal})
	}
	return WriteJSON(w, KindOpening, opening{Hello: &h})
}

// ReadOpening reads the peer's response to this node's [Hello]. A refusal is returned as an error of type *[Refusal].
func ReadOpening(r io.Reader) (Hello, error) {
	var o opening
	if err := ReadJSON(r, KindOpening, &o); err != nil {
		return Hello{}, err
	}
	switch {
	case o.Refusal != nil:
		return Hello{}, o.Refusal
	case o.Hello != nil:
		return *o.Hello, nil
	}
	return Hello{}, fmt.Errorf("%w: empty opening", ErrCorruptFrame)
}
