package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// OwnRefusal is the error if this node, and not the peer, refused a connection
// that this node had dialled.
type OwnRefusal struct {
	Refusal *wire.Refusal
}

// Error implements error.
func (e *OwnRefusal) Error() string {
	return fmt.Sprintf("this node refused the peer (%s): %s", e.Refusal.Code, e.Refusal.Reason)
}

// Unwrap returns the *[wire.Refusal].
func (e *OwnRefusal) Unwrap() error { return e.Refusal }

// connect dials addr, completes the handshake within DialTimeout, and returns the connection and the peer's Hello. The
// peer must have the given node ID, unless that ID is 0. The Hello is valid even if the error is an [OwnRefusal].
func (t *Transport) connect(ctx context.Context, addr string, purpose wire.Purpose, to cluster.NodeID) (*conn, wire.Hello, error) {
	keyring, forced := t.cfg.Keyring, ctx.Value(tokenOnly{}) != nil
	moving := keyring != nil && !keyring.Exclusive() && !forced
	var c *conn
	var peer wire.Hello
	attempt := func(dial dialFunc) (err error) {
		c, peer, err = t.connectWith(ctx, dial, addr, purpose, to)
		return err
	}
	var err error
	if t.isWitness() {
		err = attempt(t.dialCallback)
	} else if keyring != nil && !moving {
		// Don't fall back if dialling with the cluster token fails, or an impostor could force the use of plain text.
		err = attempt(t.dialWithToken)
	} else if err = t.connectWithoutToken(ctx, addr, attempt); err == nil {
		t.cfg.Move.learn(addr, peer)
	}
	if isTLSRefusal(err) && moving {
		// Retry with the cluster token: the cluster is switching to it, and the peer may already require it.
		if c2, peer2, err2 := t.connectWith(ctx, t.dialWithToken, addr, purpose, to); !errors.Is(err2, errNoToken) {
			c, peer, err = c2, peer2, err2
		}
	}
	if !forced {
		t.reportTLS(addr, false, err)
	}
	return c, peer, err
}

// dialFunc opens a connection in one protocol: plain text, TLS, or TLS with the cluster token.
type dialFunc func(ctx context.Context, addr string) (net.Conn, error)

// connectWith opens a connection with dial, and completes the handshake within DialTimeout.
func (t *Transport) connectWith(ctx context.Context, dial dialFunc,
	addr string, purpose wire.Purpose, to cluster.NodeID,
) (*conn, wire.Hello, error) {
	short, cancel := context.WithTimeout(ctx, t.cfg.DialTimeout)
	defer cancel()
	raw, err := dial(short, addr)
	if err != nil {
		return nil, wire.Hello{}, t.explain(ctx, short, addr, err)
	}
	c, err := t.track(raw, false)
	if err != nil {
		return nil, wire.Hello{}, err
	}
	stop := context.AfterFunc(short, func() { c.Close() })
	peer, err := t.greetAcceptor(c, purpose, to)
	if !stop() && err == nil {
		err = short.Err()
	}
	if err == nil {
		return c, peer, nil
	}
	c.Close()
	if errors.Is(short.Err(), context.DeadlineExceeded) && ctx.Err() == nil {
		return nil, peer, fmt.Errorf("%s: connected, but no greeting within %s: it may be frozen, overloaded, or not a muster node: %w",
			addr, t.cfg.DialTimeout, short.Err())
	}
	return nil, peer, t.explain(ctx, short, addr, err)
}

// greetAcceptor performs the dialling side of the handshake: it sends this node's [wire.Hello] and reads the peer's.
func (t *Transport) greetAcceptor(c *conn, purpose wire.Purpose, to cluster.NodeID) (wire.Hello, error) {
	own := t.cfg.Handler.Hello()
	own.Purpose, own.To = purpose, to
	if to != 0 && t.cfg.PeerName != nil {
		own.ToName = t.cfg.PeerName(to)
		_, own.ToSecure = t.secure.Load(to)
	}
	start := time.Now()
	first := &firstBytes{r: c}
	var peer wire.Hello
	err := wire.WriteJSON(c, wire.KindHello, own)
	if err == nil || isHangUp(err) {
		// Read the response even if the write failed. A peer that rejects this node's certificate sends its reason and
		// closes the connection without reading the Hello.
		var answer error
		if peer, answer = wire.ReadOpening(first); err == nil || errors.As(answer, new(*wire.Refusal)) {
			err = answer
		}
	}
	took := time.Since(start)
	if r, refused := errors.AsType[*wire.Refusal](err); refused && witnessOf(c) != nil {
		err = witnessRefusal(r)
	}
	if err != nil {
		return wire.Hello{}, first.explain(err)
	}
	if r := t.authenticate(c, &peer, purpose); r != nil {
		return wire.Hello{}, &OwnRefusal{r}
	}
	if purpose == wire.ForCallback {
		return peer, nil // the witness is checked when it takes the connection, so that it learns of a refusal
	}
	// Check the peer's ID: another node may have reused the address, and must not get entries or snapshots.
	if to != 0 && peer.Self.NodeID != to {
		return peer, &OwnRefusal{&wire.Refusal{
			Code:   wire.RefusedNotMe,
			Reason: fmt.Sprintf("member %s was expected there, but %s answers", to, peer.Self.NodeID),
			From:   own.Self, Member: own.ClusterID,
		}}
	}
	if peer.TLS || peer.Features.Has(wire.FeatureToken) {
		t.secure.Store(to, true)
	} else {
		t.secure.Delete(to)
	}
	// Check outbound connections too. This node may be the only side that knows that the peer was removed or is running
	// on an old copy of its disk.
	if r := t.cfg.Handler.Check(peer, false); r != nil {
		return peer, &OwnRefusal{r}
	}
	if to != 0 {
		if p := t.peer(to); p != nil {
			c.traffic.Store(&p.traffic)
		}
		if t.cfg.RoundTrip != nil {
			t.cfg.RoundTrip(to, took)
		}
	}
	return peer, nil
}

// explain returns an error that gives the address and the cause of a connection failure. ctx is the caller's context,
// and short is ctx limited by DialTimeout.
func (t *Transport) explain(ctx, short context.Context, addr string, err error) error {
	refusal, refused := errors.AsType[*wire.Refusal](err)
	_, own := errors.AsType[*OwnRefusal](err)
	switch {
	case own:
	case refused:
		return refusal
	case t.ctx.Err() != nil:
		return ErrClosed
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case short.Err() != nil:
		return fmt.Errorf("%s: no answer within %s: %w", addr, t.cfg.DialTimeout, short.Err())
	default:
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
			err = op.Err // without the address
		}
	}
	return fmt.Errorf("%s: %w", addr, err)
}

// begin registers an operation that Close must wait for. It returns a child of ctx
// that is cancelled when the transport closes, and a function that the caller must
// call when the operation is over.
func (t *Transport) begin(ctx context.Context) (_ context.Context, end func(), _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, nil, ErrClosed
	}
	t.wg.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(t.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
		t.wg.Done()
	}, nil
}

// Call sends a request to the node at addr and returns its response and its Hello. If
// the given node ID is not 0, the node at addr must have that ID. Connecting takes at
// most DialTimeout, and ctx limits the whole call. It may be used before Start.
//
// The error is a *[wire.Refusal] if the peer refused this node, an *[OwnRefusal] if
// this node refused the peer, and [ErrNotMuster] if something else is listening
// there. After other errors it is unknown whether the request was carried out.
func (t *Transport) Call(ctx context.Context, addr string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error) {
	ctx, end, err := t.begin(ctx)
	if err != nil {
		return wire.Response{}, wire.Hello{}, err
	}
	defer end()
	c, peer, err := t.connect(ctx, addr, wire.ForControl, to)
	if to == 0 {
		err = t.explainPort(ctx, addr, err)
	}
	if err != nil {
		return wire.Response{}, peer, err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	var resp wire.Response
	if err = wire.WriteJSON(c, wire.KindRequest, req); err == nil {
		err = wire.ReadJSON(c, wire.KindResponse, &resp)
	}
	if err != nil {
		return wire.Response{}, peer, fmt.Errorf("ask %w", t.explain(ctx, ctx, addr, err))
	}
	if witnessOf(c) != nil {
		resp = witnessResponse(resp)
	}
	return resp, peer, nil
}

// OpenSnapshot opens a connection for sending a snapshot to a peer. The caller must close it.
func (t *Transport) OpenSnapshot(ctx context.Context, to cluster.NodeID) (net.Conn, error) {
	ctx, end, err := t.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	p := t.peer(to)
	if p == nil {
		return nil, fmt.Errorf("open snapshot stream: %s is %w", to, ErrNoPeer)
	}
	c, _, err := t.connect(ctx, p.address(), wire.ForSnapshot, to)
	if err != nil {
		return nil, fmt.Errorf("open snapshot stream to %s: %w", to, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	c.from = to // SetPeers closes the connection if the peer is removed
	return c, nil
}

// OpenFetch opens a connection on which this node asks the member at addr for its snapshot. The
// caller must close it.
func (t *Transport) OpenFetch(ctx context.Context, addr string) (net.Conn, error) {
	ctx, end, err := t.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	c, _, err := t.connect(ctx, addr, wire.ForFetch, 0)
	if err != nil {
		return nil, err
	}
	return c, nil
}
