package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
)

// accept accepts connections until the listener is closed.
func (t *Transport) accept(l net.Listener) {
	var pause time.Duration
	pool := t.cfg.Descriptors.For(l)
	for {
		raw, err := l.Accept()
		if err != nil {
			if t.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			// The process may be temporarily out of file descriptors. Try to free some, back off and retry.
			pool.Relieve(err)
			t.cfg.Logger.Warn("can't accept peer connections", "err", err)
			pause = wait.Backoff(pause, 5*time.Millisecond, time.Second)
			if wait.Sleep(t.ctx, pause) != nil {
				return
			}
			continue
		}
		pause = 0
		// Until a connection has shown that it comes from a peer, it counts against a limit. Otherwise silent
		// connections could take the file descriptors that the log and the members need.
		slot, err := pool.Admit(t.ctx, descriptors.Stranger, raw)
		if err != nil {
			return
		}
		c, err := t.track(raw, true)
		if err != nil {
			slot.Release()
			return
		}
		if c.nth > 2*t.cfg.MaxConns {
			c.Close()
			slot.Release()
			continue
		}
		c.slot = slot
		t.wg.Go(func() { t.serve(c) })
	}
}

// serve handles an incoming connection until it closes. It also handles the spare connections that this node opens on
// behalf of a witness, which can't dial. A spare counts as incoming once the witness starts using it.
func (t *Transport) serve(c *conn) {
	defer c.slot.Release()
	peer, err := t.greetDialler(c)
	if err == nil && peer.Purpose == wire.ForCallback {
		c.slot.Release()
		if err = t.holdSpare(c, peer); err == nil {
			c.untrack()
			return
		}
	}
	defer c.Close()
	if err == nil {
		if peer.Purpose != wire.ForControl { // any node may send a control request; the rest is only for members
			c.slot.Release()
		}
		switch peer.Purpose {
		case wire.ForControl:
			err = t.serveControl(c, peer)
		case wire.ForMessages:
			if p := t.peer(peer.Self.NodeID); p != nil {
				wait.Notify(p.connectNow)
			}
			// Report the connection before delivering messages, or a follower could think their sender crashed.
			t.cfg.OnLink(peer.Self.NodeID, wire.PeerConnected)
			err = t.serveMessages(c, peer)
			if isTimeout(err) {
				t.cfg.OnLink(peer.Self.NodeID, wire.PeerTimedOut)
			} else {
				t.cfg.OnLink(peer.Self.NodeID, wire.PeerHungUp)
			}
		case wire.ForSnapshot, wire.ForFetch:
			t.cfg.Handler.Snapshot(t.ctx, peer, c)
		case wire.ForQuestions:
			err = t.serveQuestions(c, peer)
		}
	}
	addr := c.RemoteAddr().String()
	switch {
	case t.reportTLS(addr, true, err), err == nil, t.ctx.Err() != nil, errors.Is(err, net.ErrClosed):
	case errors.Is(err, errSharedPort):
		t.cfg.Logger.Warn("a connection to the peer port came from a node with a shared port", "addr", addr, "err", err)
	case errors.Is(err, ErrNotMuster):
		t.cfg.Logger.Warn("a connection to the peer port did not come from a muster node", "addr", addr, "err", err)
	default:
		t.cfg.Logger.Debug("peer connection ended", "addr", addr, "peer", peer.Self.NodeID.String(), "err", err)
	}
}

// greetDialler performs the accepting side of the handshake: it reads the peer's [wire.Hello] and responds within
// handshakeTimeout. After an error the caller must close the connection.
func (t *Transport) greetDialler(c *conn) (wire.Hello, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return wire.Hello{}, err
	}
	if witnessOf(c) == nil { // a spare connection has had its TLS handshake
		if err := t.acceptStream(c); err != nil {
			return wire.Hello{}, err
		}
	}
	first := &firstBytes{r: c}
	var peer wire.Hello
	if err := wire.ReadJSON(first, wire.KindHello, &peer); err != nil {
		if witnessOf(c) == nil && t.serveHTTP(c, first) {
			return wire.Hello{}, io.EOF
		}
		first.answer(c)
		return wire.Hello{}, first.explain(err)
	}
	own := t.cfg.Handler.Hello()
	own.TLS = t.cfg.Move.Active()
	// Verify the certificate first: Handler.Check trusts the Hello, and skips the join token if peer.Issuer is set.
	refusal := t.authenticate(c, &peer, peer.Purpose)
	if refusal == nil {
		refusal = t.check(c, peer)
	}
	if refusal != nil && refusal.From.NodeID == 0 {
		refusal.From, refusal.Member = own.Self, own.ClusterID
	}
	if err := wire.WriteOpening(c, own, refusal); err != nil {
		return peer, fmt.Errorf("answer the greeting: %w", err)
	}
	if refusal != nil {
		return peer, refusal
	}
	return peer, nil
}

// check returns a refusal unless the peer may use the accepted connection.
func (t *Transport) check(c *conn, peer wire.Hello) *wire.Refusal {
	if c.nth > t.cfg.MaxConns {
		return &wire.Refusal{Code: wire.RefusedBusy, Reason: fmt.Sprintf("more than %d connections are open already", t.cfg.MaxConns)}
	}
	switch peer.Purpose {
	case wire.ForControl, wire.ForCallback:
	case wire.ForMessages, wire.ForQuestions, wire.ForSnapshot, wire.ForFetch:
		// Record the peer's ID before calling Handler.Check, so that SetPeers finds and closes this connection even if
		// it removes the peer right after the check.
		t.mu.Lock()
		c.from = peer.Self.NodeID
		t.mu.Unlock()
	default:
		return &wire.Refusal{Code: wire.RefusedMalformed, Reason: fmt.Sprintf("unknown purpose %q", peer.Purpose)}
	}
	if r := t.cfg.Handler.Check(peer, true); r != nil {
		refusal := *r // the caller changes it
		return &refusal
	}
	if p := t.peer(peer.Self.NodeID); p != nil {
		c.traffic.Store(&p.traffic)
	}
	return nil
}

// serveControl answers one request. It must arrive before the deadline that
// greetDialler has set.
func (t *Transport) serveControl(c *conn, peer wire.Hello) error {
	var req wire.Request
	if err := wire.ReadJSON(c, wire.KindRequest, &req); err != nil {
		return fmt.Errorf("read request: %w", err)
	}
	c.slot.BeginRequest()
	defer c.slot.EndRequest()
	if err := c.SetDeadline(time.Time{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	readEnded := make(chan struct{})
	go func() { // cancels the request if the peer closes the connection
		defer close(readEnded)
		if _, err := c.Read(make([]byte, 1)); !isTimeout(err) {
			cancel()
		}
	}()
	resp := t.cfg.Handler.Control(ctx, peer, req)
	_ = c.SetReadDeadline(time.Unix(1, 0)) // ends the Read above
	<-readEnded
	if ctx.Err() != nil {
		return io.EOF
	}
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	if err := wire.WriteJSON(c, wire.KindResponse, resp); err != nil {
		return fmt.Errorf("write response: %w", err)
	}
	return nil
}

func isTimeout(err error) bool {
	ne, ok := errors.AsType[net.Error](err)
	return ok && ne.Timeout()
}

// maxHTTPRequest is the number of bytes that Config.HTTP may read.
const maxHTTPRequest = 64 << 10

// serveHTTP passes a connection that begins with an HTTP request to Config.HTTP. It reports whether the request was
// answered. The handshake's deadline also applies to the request.
func (t *Transport) serveHTTP(c *conn, first *firstBytes) bool {
	if t.cfg.HTTP == nil || first.protocol() != "HTTP" {
		return false
	}
	// Put back the bytes that ReadFrame has consumed as a frame header. first.head holds all of them.
	request := io.MultiReader(bytes.NewReader(first.head[:first.n]), io.LimitReader(c, maxHTTPRequest))
	return t.cfg.HTTP(request, c)
}
