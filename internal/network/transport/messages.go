package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

var errMoved = errors.New("the address changed")

var errOutdated = errors.New("the token or authority of the connection is no longer valid")

// sendMessages sends the queued messages on c until the connection breaks or the
// address of the peer changes. It closes c and returns the reason.
func (p *peer) sendMessages(c *conn, addr string) error {
	ctx, end := context.WithCancelCause(p.ctx)
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	readEnded := make(chan struct{})
	go func() {
		defer close(readEnded)
		end(p.readKeepAlives(c))
	}()
	err := p.sendQueued(ctx, c, addr)
	if half, ok := c.stream.(interface{ CloseWrite() error }); ok && errors.Is(err, errOutdated) && half.CloseWrite() == nil {
		// Wait for the peer to close the connection, which it does after reading all messages. That way no message is
		// lost, or overtaken by messages on the next connection.
		<-readEnded
	}
	end(err)
	c.Close()
	<-readEnded
	return context.Cause(ctx) // the first error
}

// readKeepAlives reads the keep-alive frames that the peer sends back on an outgoing connection.
func (p *peer) readKeepAlives(c *conn) error {
	in := frameReader{r: bufio.NewReaderSize(c, 512)}
	for {
		if err := c.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			return err
		}
		if _, err := in.next(wire.MaxControl); err != nil {
			if isTimeout(err) {
				return fmt.Errorf("silent for %s: %w", idleTimeout, err)
			}
			return fmt.Errorf("connection lost: %w", err)
		}
	}
}

// sendQueued sends messages until ctx ends or there is an error. Its writes have no
// deadline, because a large frame takes long on a slow link: readKeepAlives notices
// if no data arrives any more.
func (p *peer) sendQueued(ctx context.Context, c *conn, addr string) error {
	out := framer{write: func(frame []byte) error {
		_, err := c.Write(frame)
		return err
	}}
	if p.t.isWitness() {
		out.target = maxWitnessFrame / 2
	}
	keepAlive := time.NewTicker(keepAliveInterval)
	defer keepAlive.Stop()
	idle := true // nothing was sent since the last tick
	for ctx.Err() == nil {
		if c.outdated.Load() {
			return errOutdated
		}
		sent, err := p.flushQueue(&out)
		if err != nil {
			return fmt.Errorf("send: %w", err)
		}
		if sent {
			idle = false
			continue
		}
		select {
		case <-p.queued:
		case <-ctx.Done():
		case <-p.connectNow:
			if p.address() != addr {
				return errMoved
			}
		case <-keepAlive.C:
			if idle {
				if _, err := c.Write(keepAliveFrame); err != nil {
					return fmt.Errorf("send a keep-alive: %w", err)
				}
			}
			idle = true
		}
	}
	return ctx.Err()
}

// flushQueue sends all queued messages. It returns false if there were none.
func (p *peer) flushQueue(out *framer) (sent bool, err error) {
	p.mu.Lock()
	items := p.queue.take()
	p.mu.Unlock()
	if len(items) == 0 {
		return false, nil
	}
	for i := range items {
		if err = out.add(items[i].batch); err != nil {
			break
		}
		if out.tooLarge != nil {
			p.t.cfg.Logger.Error("a message was dropped", "peer", p.id.String(), "err", out.tooLarge)
			p.t.unreachable.add(p.id)
			out.tooLarge = nil
		}
	}
	if err == nil {
		err = out.flush()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// Don't resend the batches after an error, because some may have arrived. Raft retransmits whatever it still needs.
	if err != nil {
		p.queue.dropped += uint64(len(items))
	}
	p.queue.reuse(items)
	return true, err
}

// A message connection starts with a small read buffer, because a process may run hundreds of idle nodes. It switches
// to the large buffer at the first burst of data.
const (
	idleReadBuffer = 4 << 10
	busyReadBuffer = 64 << 10
)

// serveMessages passes received batches to the Handler until the connection ends.
func (t *Transport) serveMessages(c *conn, peer wire.Hello) error {
	defer func() {
		if p := t.peer(peer.Self.NodeID); p != nil {
			p.mu.Lock()
			p.state.Incoming = false
			p.mu.Unlock()
		}
	}()
	small := bufio.NewReaderSize(&messageReader{conn: c, peer: peer.Self.NodeID}, idleReadBuffer)
	in, limit := frameReader{r: small}, wire.MaxFrame
	if witnessOf(c) != nil {
		limit = maxWitnessFrame
	}
	for {
		payload, err := in.next(limit)
		if err != nil {
			return fmt.Errorf("read messages: %w", err)
		}
		if in.r == small && len(payload)+small.Buffered() > idleReadBuffer/2 {
			// Wrap the small reader, so that its buffered bytes aren't lost. Once it is empty, large reads bypass it.
			in.r = bufio.NewReaderSize(small, busyReadBuffer)
		}
		if len(payload) == 0 { // a keep-alive frame
			continue
		}
		b, err := wire.DecodeBatch(payload)
		if err != nil {
			return fmt.Errorf("read messages: %w", err)
		}
		if witnessOf(c) != nil {
			b = &wire.Batch{Raft: b.Raft, Stall: b.Stall, FromWitness: true}
		}
		if err := t.cfg.Handler.Messages(peer, b); err != nil {
			return fmt.Errorf("handle messages: %w", err)
		}
	}
}

// messageReader reads an inbound message connection. It returns an error if nothing arrives for idleTimeout.
//
// As long as data arrives, it sends keep-alive frames back. The sender then knows that the connection works, even if
// one large frame takes longer than idleTimeout.
type messageReader struct {
	*conn
	peer     cluster.NodeID
	answered time.Time // when the last keep-alive frame was sent
}

func (r *messageReader) Read(b []byte) (int, error) {
	if err := r.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return 0, err
	}
	n, err := r.conn.Read(b)
	if now := time.Now(); n > 0 && now.Sub(r.answered) >= keepAliveInterval/2 {
		r.answered = now
		if p := r.t.peer(r.peer); p != nil {
			p.mu.Lock()
			p.state.Heard, p.state.Incoming = now, true
			p.mu.Unlock()
		}
		if err := r.writeFrame(keepAliveFrame); err != nil {
			return n, fmt.Errorf("answer a keep-alive: %w", err)
		}
	}
	return n, err
}
