package snapshot

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

// idleTimeout is how long a read or write of a transfer may block. A busy receiver sends
// "wait" packets to keep the sender from timing out.
const idleTimeout = 30 * time.Second

// maxMessage is the size limit of the Raft message that is sent with a snapshot.
const maxMessage = 4 << 20

// packet is a control message of a snapshot transfer, sent in a wire.KindSnapshot frame.
// Exactly one field is set.
type packet struct {
	Offer   *manifest `json:"offer,omitempty"`   // from the sender; a chunk with the Raft message follows
	Have    *position `json:"have,omitempty"`    // from the receiver: continue here
	Done    bool      `json:"done,omitempty"`    // from the receiver: the snapshot is verified and durable
	Refused *Refusal  `json:"refused,omitempty"` // from the receiver
	Failed  string    `json:"failed,omitempty"`  // from the sender: why it gives up
	Wait    bool      `json:"wait,omitempty"`    // from the receiver: it is still working
	Want    uint64    `json:"want,omitempty"`    // from the receiver, in Store.Fetch: the lowest acceptable index
}

// position is the point at which a transfer resumes: byte Offset of the file with index
// File in the manifest.
type position struct {
	File   int   `json:"file"`
	Offset int64 `json:"offset"`
}

// stream sends and receives frames. One goroutine at a time may read, and several
// may write.
type stream struct {
	conn net.Conn
	buf  []byte     // for received chunks
	mu   sync.Mutex // held while a frame is written
}

// Write implements [io.Writer]. It writes one frame.
func (s *stream) Write(frame []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.conn.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
		return 0, err
	}
	return s.conn.Write(frame)
}

func (s *stream) send(p packet) error { return wire.WriteJSON(s, wire.KindSnapshot, p) }

// sendChunk sends a chunk of file data. The first wire.FrameHeaderLen bytes of frame are
// reserved for the header, which sendChunk fills in.
func (s *stream) sendChunk(frame []byte) error {
	wire.SealFrame(frame, wire.KindChunk)
	_, err := s.Write(frame)
	return err
}

func (s *stream) receive() (packet, error) {
	var p packet
	err := wire.ReadJSON(s.conn, wire.KindSnapshot, &p)
	return p, err
}

// receiveChunk returns at most limit bytes, which are valid until the next call.
// If the sender gives up, it returns an error with the reason.
func (s *stream) receiveChunk(limit int) ([]byte, error) {
	if err := s.conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return nil, err
	}
	kind, b, err := wire.ReadFrame(s.conn, &s.buf, max(limit, 64<<10))
	switch {
	case err == io.EOF:
		return nil, io.ErrUnexpectedEOF
	case err != nil:
		return nil, err
	case kind == wire.KindSnapshot:
		var p packet
		if json.Unmarshal(b, &p) == nil && p.Failed != "" {
			return nil, fmt.Errorf("%w: %s", ErrSender, p.Failed)
		}
		return nil, fmt.Errorf("%w: unexpected packet", wire.ErrCorruptFrame)
	case kind != wire.KindChunk:
		return nil, fmt.Errorf("%w: got a frame of kind %d, want %d", wire.ErrCorruptFrame, kind, wire.KindChunk)
	case len(b) > limit:
		return nil, fmt.Errorf("%w: chunk of %d bytes, want at most %d", wire.ErrCorruptFrame, len(b), limit)
	}
	return b, nil
}

// withKeepalive calls f, and sends "wait" packets while f runs so that the sender does
// not time out.
func (s *stream) withKeepalive(f func() error) error {
	_, stop := wait.Go(context.Background(), func(ctx context.Context) {
		for wait.Sleep(ctx, idleTimeout/3) == nil {
			if s.send(packet{Wait: true}) != nil {
				return // the next read or write fails too
			}
		}
	})
	defer stop()
	return f()
}

// refuse tells the sender why its snapshot was rejected. It also drains incoming data, because unread data would cause
// a TCP reset, and the sender might miss the response.
func (s *stream) refuse(r *Refusal) {
	if s.send(packet{Refused: r}) == nil {
		_ = s.conn.SetReadDeadline(time.Now().Add(time.Second))
		_, _ = io.Copy(io.Discard, s.conn)
	}
}
