package transport

import (
	"cmp"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/network/wire"
)

const (
	frameTarget = 1 << 20 // bytes: a frame of this size is sent at once
	maxKeep     = 4 << 20 // bytes: larger buffers are not reused
)

// framer packs batches of outgoing messages into frames of about framer.target bytes.
type framer struct {
	target   int // 0: frameTarget
	buf      []byte
	write    func(frame []byte) error
	tooLarge error // set by add if it has left out a message that fits into no frame
}

// add encodes a batch, and writes frames as they fill up.
func (f *framer) add(b *wire.Batch) error {
	for i, m := range b.Raft {
		size := messageSize(m)
		if size > frameTarget {
			size = proto.Size(m) + messageOverhead
		}
		if err := f.addPart(wire.Batch{Raft: b.Raft[i : i+1]}, size); err != nil {
			return err
		}
	}
	for i := range b.Forwards {
		if err := f.addPart(wire.Batch{Forwards: b.Forwards[i : i+1]}, forwardSize(&b.Forwards[i])); err != nil {
			return err
		}
	}
	rest := wire.Batch{Rejects: b.Rejects, Stall: b.Stall}
	if len(rest.Rejects) == 0 && rest.Stall == nil {
		return nil
	}
	return f.addPart(rest, batchSize(&rest))
}

// addPart adds b to the current frame. size is an upper bound on b's encoded size.
func (f *framer) addPart(b wire.Batch, size int) error {
	if size > wire.MaxFrame {
		f.tooLarge = fmt.Errorf("message of %d bytes, more than the %d that a frame may hold", size, wire.MaxFrame)
		return nil
	}
	if len(f.buf)+size > wire.MaxFrame {
		if err := f.flush(); err != nil {
			return err
		}
	}
	if len(f.buf) == 0 {
		f.buf = append(f.buf, make([]byte, wire.FrameHeaderLen)...)
	}
	var err error
	if f.buf, err = wire.AppendBatch(f.buf, &b); err != nil {
		return err
	}
	if len(f.buf) >= cmp.Or(f.target, frameTarget) {
		return f.flush()
	}
	return nil
}

// flush writes the current frame, if there is one.
func (f *framer) flush() error {
	if len(f.buf) == 0 {
		return nil
	}
	wire.SealFrame(f.buf, wire.KindMessages)
	err := f.write(f.buf)
	if cap(f.buf) > maxKeep {
		f.buf = nil
	}
	f.buf = f.buf[:0]
	return err
}

// keepAliveFrame is an empty frame, which shows that its sender is alive.
var keepAliveFrame = wire.AppendFrame(nil, wire.KindMessages, nil)

// frameReader reads message frames into a reusable buffer.
type frameReader struct {
	r   io.Reader
	buf []byte
}

// next returns the payload of the next frame. It is valid until the next call.
func (f *frameReader) next(limit int) ([]byte, error) {
	if cap(f.buf) > maxKeep {
		f.buf = nil
	}
	kind, payload, err := wire.ReadFrame(f.r, &f.buf, limit)
	if err != nil {
		return nil, err
	}
	if kind != wire.KindMessages {
		return nil, fmt.Errorf("%w: unexpected frame kind %d on a connection for Raft messages", wire.ErrCorruptFrame, kind)
	}
	return payload, nil
}
