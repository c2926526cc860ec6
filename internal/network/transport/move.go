package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/internal/network/wire"
)

// Move is a member's state while its running cluster switches from plain text to TLS. During the switch, the member
// accepts both on each listener. It uses TLS to dial nodes that have announced TLS support in a handshake, and plain
// text to dial all others. If a node refuses one protocol, the member tries the other.
//
// A nil *Move behaves like a finished switch.
type Move struct {
	ended   atomic.Bool
	hasTLS  sync.Map // the addresses whose last Hello had wire.Hello.TLS set
	onlyTLS sync.Map // the addresses that have refused plain text, and have accepted TLS since
}

// Active reports whether the switch to TLS is still in progress, so that the member also uses plain text.
func (m *Move) Active() bool { return m != nil && !m.ended.Load() }

// End makes the member refuse plain text from now on. [Transport.CloseOutdated] closes the open connections.
func (m *Move) End() { m.ended.Store(true) }

// RefusesPlain reports whether the node at addr has refused plain text, and accepts TLS.
func (m *Move) RefusesPlain(addr string) bool {
	_, ok := m.onlyTLS.Load(addr)
	return ok
}

// tlsOnly is the key of the context value that [TLSOnly] sets.
type tlsOnly struct{}

// TLSOnly returns a context for calls that must use TLS, even while the cluster is still switching from plain text.
func TLSOnly(ctx context.Context) context.Context { return context.WithValue(ctx, tlsOnly{}, true) }

// acceptsPlain reports whether this node accepts connections in plain text.
func (t *Transport) acceptsPlain() bool {
	if t.cfg.Keyring != nil && t.cfg.Keyring.Exclusive() {
		return false
	}
	return t.cfg.TLS == nil || t.cfg.Move.Active()
}

// connectWithoutToken calls attempt to connect with the settings of Config.TLS, without the cluster token. While
// the cluster switches to TLS, it tries both plain text and TLS.
func (t *Transport) connectWithoutToken(ctx context.Context, addr string, attempt func(dialFunc) error) error {
	move := t.cfg.Move
	switch {
	case t.cfg.TLS == nil:
		return attempt(t.cfg.Network.Dial)
	case !move.Active() || ctx.Value(tlsOnly{}) != nil:
		return attempt(t.dialTLS)
	}
	// Try plain text first unless the peer is known to use TLS. A member without TLS reports each TLS handshake as an
	// error.
	first, second := t.cfg.Network.Dial, t.dialTLS
	_, hasTLS := move.hasTLS.Load(addr)
	if hasTLS {
		first, second = second, first
	}
	err := attempt(first)
	if isTLSRefusal(err) {
		if err = attempt(second); err == nil && !hasTLS {
			move.onlyTLS.Store(addr, true)
		}
	}
	return err
}

// learn records whether the node at addr has TLS.
func (m *Move) learn(addr string, peer wire.Hello) {
	switch {
	case !m.Active():
	case peer.TLS:
		m.hasTLS.Store(addr, true)
	default:
		m.hasTLS.Delete(addr)
		m.onlyTLS.Delete(addr)
	}
}

// isTLSRefusal reports whether either side has refused a connection because of TLS.
func isTLSRefusal(err error) bool {
	r, ok := errors.AsType[*wire.Refusal](err)
	return ok && r.Code.TLS()
}

// acceptStream detects whether an incoming connection uses TLS or plain text, and sets up c.stream accordingly if this
// node accepts that protocol.
func (t *Transport) acceptStream(c *conn) error {
	if t.cfg.Keyring == nil && t.cfg.TLS == nil {
		return nil // plain text is the only protocol
	}
	raw, accepted := c.Conn, t.acceptsPlain()
	reported := !accepted && t.cfg.OnPlainHello != nil && t.cfg.Handler.Hello().ClusterID.IsZero()
	if accepted || reported {
		head := make([]byte, 3)
		if _, err := io.ReadFull(raw, head); err != nil {
			return err
		}
		raw = replayConn{raw, io.MultiReader(bytes.NewReader(head), raw)}
		// The third byte distinguishes the protocols. In a plain-text Hello it is always 0, being a high byte of the
		// length.
		if isTLS := head[0] == 0x16 && head[1] == 3 && head[2] != 0; !isTLS && accepted {
			c.stream = raw
			return nil
		}
		if head[2] == 0 {
			raw = t.reportPlainHello(raw)
		}
	}
	if t.cfg.Keyring != nil {
		return t.acceptWithToken(c, raw)
	}
	c.stream = acceptTLS(raw, *t.cfg.TLS)
	return nil
}

// reportPlainHello reads a plain-text handshake message from raw and passes it to Config.OnPlainHello. It returns a
// connection that replays the consumed bytes, so that the TLS handshake then refuses the peer as usual.
func (t *Transport) reportPlainHello(raw net.Conn) net.Conn {
	var read bytes.Buffer
	var peer wire.Hello
	if wire.ReadJSON(io.TeeReader(raw, &read), wire.KindHello, &peer) == nil {
		t.cfg.OnPlainHello(peer)
	}
	return replayConn{raw, io.MultiReader(&read, raw)}
}

// replayConn is a connection whose first bytes were read already. Read returns these bytes again.
type replayConn struct {
	net.Conn
	r io.Reader
}

func (c replayConn) Read(p []byte) (int, error) { return c.r.Read(p) }
