package snapshot

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

var errInvalidResponse = fmt.Errorf("%w: the receiver sent an unexpected response", ErrInvalid)

// SendOptions configures [Send].
type SendOptions struct {
	Limit    *rate.Limiter           // in bytes per second; may be shared by several transfers; nil: unlimited
	Progress func(sent, total int64) // called often with the number of bytes that the receiver has; may be nil
	Message  []byte                  // the encoded Raft message, at most 4 MiB
}

// Send sends a snapshot, but not the parts that the receiver has already. It
// returns nil only if the receiver has verified the snapshot and made it durable.
// The snapshot must be acquired (see [Store.Acquire]).
//
// The error is a *[Refusal] if the receiver does not accept the snapshot. It wraps
// [ErrDamaged] or [ErrStorage] if the snapshot can't be read. Otherwise the
// connection broke, and the next Send continues at the same place. Send closes conn
// only if ctx ends.
func Send(ctx context.Context, conn net.Conn, snap *Snapshot, opt SendOptions) error {
	if opt.Progress == nil {
		opt.Progress = func(int64, int64) {}
	}
	s := &sender{
		stream: &stream{conn: conn}, snap: snap, opt: opt, total: snap.Size(),
		frame: append(make([]byte, wire.FrameHeaderLen), buffer(snap.Size())...), responses: make(chan response, 1),
		waits: make(chan struct{}, 1),
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	go s.receiveResponses()
	defer func() {
		_ = conn.SetReadDeadline(time.Unix(1, 0))
		for range s.responses { // until receiveResponses has returned
		}
	}()
	err := s.send(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("send snapshot at index %d: %w", snap.Index, err)
	}
	return nil
}

// sender is the state of one Send.
type sender struct {
	*stream
	snap      *Snapshot
	opt       SendOptions
	total     int64
	sent      int64         // bytes that the receiver has or that are in flight
	frame     []byte        // buffer for chunks
	responses chan response // from the receiver; closed after the last one
	waits     chan struct{} // the receiver has sent "wait"
}

type response struct {
	packet packet
	err    error
}

// receiveResponses runs until the receiver is done, refuses or hangs up.
func (s *sender) receiveResponses() {
	defer close(s.responses)
	for {
		p, err := s.receive()
		if err == nil && p.Wait {
			wait.Notify(s.waits)
			continue
		}
		if err == nil && p.Refused != nil {
			err = p.Refused
		}
		s.responses <- response{p, err}
		if err != nil || p.Done {
			return
		}
	}
}

// response returns the next response of the receiver.
func (s *sender) response(timeout time.Duration) (packet, error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		select {
		case a, ok := <-s.responses:
			if !ok {
				return packet{}, io.ErrUnexpectedEOF
			}
			return a.packet, a.err
		case <-s.waits:
			timer.Reset(timeout)
		case <-timer.C:
			return packet{}, fmt.Errorf("no response from the receiver: %w", os.ErrDeadlineExceeded)
		}
	}
}

func (s *sender) send(ctx context.Context) error {
	if len(s.opt.Message) > maxMessage {
		return fmt.Errorf("%w: a message of %d bytes, more than %d", ErrInvalid, len(s.opt.Message), maxMessage)
	}
	offer := s.snap.manifest().portable()
	err := s.stream.send(packet{Offer: &offer})
	if err == nil {
		err = s.sendChunk(append(make([]byte, wire.FrameHeaderLen), s.opt.Message...))
	}
	if err != nil {
		return s.cause(err)
	}
	p, err := s.response(idleTimeout)
	if err != nil {
		return err
	}
	at := p.Have
	if at == nil || at.File < 0 || at.File > len(offer.Files) || at.Offset < 0 ||
		(at.File == len(offer.Files) && at.Offset > 0) || (at.File < len(offer.Files) && at.Offset > offer.Files[at.File].Size) {
		return errInvalidResponse
	}
	s.sent = totalSize(offer.Files[:at.File]) + at.Offset
	s.opt.Progress(s.sent, s.total)
	offset := at.Offset
	for _, f := range offer.Files[at.File:] {
		if err := s.sendFile(ctx, f, offset); err != nil {
			return s.cause(err)
		}
		offset = 0
	}
	if p, err = s.response(idleTimeout); err != nil {
		return err
	}
	if !p.Done {
		return errInvalidResponse
	}
	return nil
}

// cause returns the best explanation for a transfer that failed with err: the receiver's
// refusal if one arrives, or else err. If the local snapshot could not be read, cause
// reports that to the receiver.
func (s *sender) cause(err error) error {
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrStorage) {
		_ = s.stream.send(packet{Failed: err.Error()})
		return err
	}
	_, response := s.response(time.Second)
	if refusal, ok := errors.AsType[*Refusal](response); ok {
		return refusal
	}
	return err
}

// sendFile sends f, starting at offset. If offset is 0, it also verifies the file's
// checksum. Otherwise only the receiver can verify the checksum.
func (s *sender) sendFile(ctx context.Context, f File, offset int64) error {
	name := filepath.Join(s.snap.Dir(), f.Path)
	file, err := s.snap.disk.fs.Open(name)
	if err != nil {
		return readError(storageError(err))
	}
	defer file.Close()
	sum, whole := crc32.New(castagnoli), offset == 0
	for offset < f.Size {
		b := s.frame[wire.FrameHeaderLen:]
		b = b[:min(int64(len(b)), f.Size-offset, s.chunkSize())]
		if err := s.throttle(ctx, len(b)); err != nil {
			return err
		}
		n, err := file.ReadAt(b, offset)
		if n < len(b) {
			if err == io.EOF {
				return fmt.Errorf("%w: %s ends at %d of %d bytes", ErrDamaged, name, offset+int64(n), f.Size)
			}
			return readError(storageError(err))
		}
		sum.Write(b)
		if err := s.sendChunk(s.frame[:wire.FrameHeaderLen+n]); err != nil {
			return err
		}
		offset += int64(n)
		s.sent += int64(n)
		s.opt.Progress(s.sent, s.total)
	}
	if whole && sum.Sum32() != f.CRC32C {
		return changed(name, f, f.Size, sum.Sum32())
	}
	return nil
}

// chunkSize returns the maximum size of a chunk. With a rate limit, chunks are small
// enough that four are sent per second.
func (s *sender) chunkSize() int64 {
	if s.opt.Limit == nil || s.opt.Limit.Limit() == rate.Inf {
		return blockSize
	}
	return int64(max(1<<10, min(blockSize, float64(s.opt.Limit.Limit())/4)))
}

// throttle waits until n bytes may be sent.
func (s *sender) throttle(ctx context.Context, n int) error {
	for n > 0 && s.opt.Limit != nil {
		k := n
		if burst := s.opt.Limit.Burst(); burst > 0 {
			k = min(n, burst)
		}
		if err := s.opt.Limit.WaitN(ctx, k); err != nil {
			return fmt.Errorf("throttle: %w", err)
		}
		n -= k
	}
	return nil
}
