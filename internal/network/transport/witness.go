package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/pki"
)

// A witness (a member that votes but stores no data) never dials if it authenticates with a witness token. Instead,
// each member keeps one spare connection open to it ([wire.ForCallback]). When the witness needs a connection, it uses
// the spare one. The member then serves it like an incoming connection, and opens a new spare.
//
// Such a witness is not trusted. The transport therefore passes on only those parts of its handshakes, refusals,
// responses and batches that concern the witness itself.

const (
	// maxCallbacks is the number of connections that a member serves for one witness at a time.
	maxCallbacks = 8
	// maxWitnessFrame is the maximum size of a frame of messages from a witness. Decoding a frame can take 70 times its
	// size in memory. A correct witness sends no message larger than a few KiB.
	maxWitnessFrame = 64 << 10
	// maxWitnessText is the length to which strings in a witness's Hello are truncated.
	maxWitnessText = 100
)

// callbackFrame is sent by a witness to claim an idle connection that a member has opened to it. The witness's
// handshake message follows.
var callbackFrame = wire.AppendFrame(nil, wire.KindMessages, []byte{1})

// witnessTokens returns the tokens with which this node may dial a witness at addr.
func (t *Transport) witnessTokens(addr string) []pki.TokenInfo {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.witnesses), func(x pki.TokenInfo) bool { return !strings.EqualFold(x.Witness.Addr, addr) })
}

// SetWitnesses replaces the tokens used to authenticate witnesses. A witness with such a token never dials out, so the
// transport dials it and keeps a spare connection open for its use. SetWitnesses must be called after Start.
func (t *Transport) SetWitnesses(tokens []pki.TokenInfo) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.witnesses = tokens
	for _, x := range tokens {
		addr := x.Witness.Addr
		if _, runs := t.spares[addr]; !runs && !t.closed {
			t.spares[addr] = errors.New("the first attempt has not finished")
			t.wg.Go(func() { t.keepSpare(addr) })
		}
	}
}

// SpareError returns why this node can't open its spare connection to the witness at addr, or nil. A witness that never
// dials uses that connection to reach this node.
func (t *Transport) SpareError(addr string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.spares[addr]
}

// needsSpare reports whether a spare connection to addr is still needed, that is, whether a witness token names that
// address. If not, keepSpare must return.
func (t *Transport) needsSpare(addr string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	needed := slices.ContainsFunc(t.witnesses, func(x pki.TokenInfo) bool { return x.Witness.Addr == addr })
	if !needed {
		delete(t.spares, addr)
	}
	return needed
}

// keepSpare keeps an idle connection open to the witness at addr, which never dials. Whenever the witness starts to use
// that connection, keepSpare serves it and opens another.
func (t *Transport) keepSpare(addr string) {
	serving := make(chan struct{}, maxCallbacks)
	for pause := time.Duration(0); wait.Sleep(t.ctx, pause) == nil && t.needsSpare(addr); {
		c, _, err := t.connect(t.ctx, addr, wire.ForCallback, 0)
		t.mu.Lock()
		t.spares[addr] = err
		t.mu.Unlock()
		if err != nil {
			pause = wait.Backoff(pause, t.cfg.RedialInterval, busyPause)
			continue
		}
		pause = t.cfg.RedialInterval
		if !t.awaitCallback(c) || len(serving) == maxCallbacks {
			c.Close()
			continue
		}
		serving <- struct{}{}
		t.wg.Go(func() {
			t.serve(c)
			<-serving
		})
	}
}

// awaitCallback waits until the witness starts to use the idle connection c. It returns false if c breaks or times out.
func (t *Transport) awaitCallback(c *conn) bool {
	in := frameReader{r: c}
	for {
		_ = c.SetReadDeadline(time.Now().Add(idleTimeout)) // if this fails, so does the read
		if payload, err := in.next(1); err != nil || len(payload) > 0 {
			return err == nil
		}
	}
}

// witnessOf returns the witness token that c's peer authenticated with, or nil.
func witnessOf(c *conn) *pki.TokenInfo {
	if s, ok := c.stream.(*tlsConn); ok {
		return s.witness
	}
	return nil
}

// witnessHello sanitizes h, the handshake message of an untrusted witness. It takes the name, address and zone from the
// witness's token, and drops every field that could make a member stop, such as a claim that the cluster was re-formed
// or that the logs differ. own is this node's handshake message.
func witnessHello(h, own wire.Hello, token *pki.TokenInfo) wire.Hello {
	w := token.Witness
	cut := func(s string) string { return strings.Clone(s[:min(len(s), maxWitnessText)]) }
	// Truncate the boot IDs: members store them and send them to joining nodes, in a response of limited size.
	for i, boot := range h.Boots {
		h.Boots[i] = cut(boot)
	}
	return wire.Hello{
		Self: wire.Identity{
			Incarnation: h.Self.Incarnation, NodeID: h.Self.NodeID,
			Name: w.Name, PeerAddr: w.Addr, Zone: w.Zone, NodeRole: cluster.Witness, WitnessToken: token.ID,
		},
		Protocol: h.Protocol, MaxProtocol: h.MaxProtocol, Version: cut(h.Version), Features: h.Features,
		Purpose: h.Purpose, To: h.To, Cluster: own.Cluster, ClusterID: h.ClusterID, Stage: h.Stage,
		Epoch: h.Epoch, Boots: h.Boots, Now: h.Now, TLS: true, Issuer: token.ID,
		Generation: own.Generation, ReformedBy: own.ReformedBy,
	}
}

// witnessRefusal sanitizes a refusal from an untrusted witness by replacing any permanent code with a harmless one.
// Otherwise the witness could stop a member for good by claiming that the member was removed.
func witnessRefusal(r *wire.Refusal) *wire.Refusal {
	out := &wire.Refusal{Code: wire.RefusedWitness, Reason: fmt.Sprintf("the witness says %.300q", r.Reason)}
	if r.Code.Temporary() {
		out.Code = r.Code
	}
	return out
}

// witnessResponse returns only those fields of an untrusted witness's response that are safe for a member to use.
func witnessResponse(r wire.Response) wire.Response {
	if r.Probe != nil {
		r.Probe = &wire.ProbeReply{}
	}
	return wire.Response{Probe: r.Probe, Require: r.Require, Reach: r.Reach, Nack: r.Nack}
}

// spareOf returns the channel for idle connections from the member at addr. holdSpare sends on it, and dialCallback
// receives.
func (t *Transport) spareOf(addr string) chan net.Conn {
	spare, _ := t.offered.LoadOrStore(strings.ToLower(addr), make(chan net.Conn))
	return spare.(chan net.Conn)
}

// holdSpare keeps the spare connection c alive until this witness needs it to reach the member that opened it. It
// returns nil if dialCallback has taken over the connection.
func (t *Transport) holdSpare(c *conn, peer wire.Hello) error {
	spare := t.spareOf(peer.Self.PeerAddr)
	select {
	case lost := <-spare: // a member has only one spare connection
		lost.Close()
	default:
	}
	if p := t.peer(peer.Self.NodeID); p != nil {
		wait.Notify(p.connectNow)
	}
	for {
		select {
		case spare <- c.stream:
			return nil
		case <-t.ctx.Done():
			return ErrClosed
		case <-time.After(keepAliveInterval):
			if err := c.writeFrame(keepAliveFrame); err != nil {
				return err
			}
		}
	}
}

// dialCallback is the dialFunc of a witness. It returns the idle connection that the member at addr has opened for it.
func (t *Transport) dialCallback(ctx context.Context, addr string) (net.Conn, error) {
	select {
	case c := <-t.spareOf(addr):
		_ = c.SetDeadline(time.Time{}) // if this fails, so does the write
		if _, err := c.Write(callbackFrame); err != nil {
			c.Close()
			return nil, err
		}
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// isWitness reports whether this node has a witness token.
func (t *Transport) isWitness() bool {
	return t.cfg.Keyring != nil && t.cfg.Keyring.Own().IsWitnessToken()
}
