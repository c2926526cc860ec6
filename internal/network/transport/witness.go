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

// A witness with a witness token never dials. Each member keeps one spare connection open to it
// ([wire.ForCallback]). The witness takes that connection instead of dialling the member, and the member then serves it
// like an accepted one, and opens the next.
//
// Such a witness is not trusted. So the transport passes on only those parts of its Hellos, refusals, responses and
// batches that concern the witness itself.

const (
	// maxCallbacks is the number of connections that a member serves for one witness at a time.
	maxCallbacks = 8
	// maxWitnessFrame is the maximum size of a frame of messages from a witness. Decoding a frame can take 70 times its
	// size in memory. A correct witness sends no message larger than a few KiB.
	maxWitnessFrame = 64 << 10
	// maxWitnessText is the length to which strings in a witness's Hello are truncated.
	maxWitnessText = 100
)

// callbackFrame ends the keep-alive frames on a spare connection. The witness's Hello follows.
var callbackFrame = wire.AppendFrame(nil, wire.KindMessages, []byte{1})

// witnessTokens returns the tokens with which this node may dial a witness at addr.
func (t *Transport) witnessTokens(addr string) []pki.TokenInfo {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.witnesses), func(x pki.TokenInfo) bool { return !strings.EqualFold(x.Witness.Addr, addr) })
}

// SetWitnesses replaces the witness tokens that this node uses. The transport keeps a spare connection to the address
// of each. It must be called after Start.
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

// SpareError returns why this node has no spare connection to the witness at addr, or nil.
func (t *Transport) SpareError(addr string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.spares[addr]
}

// needsSpare reports whether a witness token has the address addr. If not, keepSpare must return.
func (t *Transport) needsSpare(addr string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	needed := slices.ContainsFunc(t.witnesses, func(x pki.TokenInfo) bool { return x.Witness.Addr == addr })
	if !needed {
		delete(t.spares, addr)
	}
	return needed
}

// keepSpare keeps a spare connection to the witness at addr, and serves each one that the witness takes.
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

// awaitCallback waits until the witness takes the spare connection c. It returns false if c breaks or falls silent.
func (t *Transport) awaitCallback(c *conn) bool {
	in := frameReader{r: c}
	for {
		_ = c.SetReadDeadline(time.Now().Add(t.cfg.IdleTimeout)) // if this fails, so does the read
		if payload, err := in.next(1); err != nil || len(payload) > 0 {
			return err == nil
		}
	}
}

// witnessOf returns the token with which the other side of c has authenticated as a witness, or nil.
func witnessOf(c *conn) *pki.TokenInfo {
	if s, ok := c.stream.(*tlsConn); ok {
		return s.witness
	}
	return nil
}

// witnessHello returns the Hello h of a witness, with the description from its token. It leaves out each field that
// could end or halt a member, such as a later generation or another log. own is this node's Hello.
func witnessHello(h, own wire.Hello, token *pki.TokenInfo) wire.Hello {
	w := token.Witness
	cut := func(s string) string { return strings.Clone(s[:min(len(s), maxWitnessText)]) }
	// Members store the witness's boot ID and send it to each joining node, in a response of limited size.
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

// witnessRefusal returns a witness's refusal r without its effects: a member ends for good if it is told that it was
// removed.
func witnessRefusal(r *wire.Refusal) *wire.Refusal {
	out := &wire.Refusal{Code: wire.RefusedWitness, Reason: fmt.Sprintf("the witness says %.300q", r.Reason)}
	if r.Code.Temporary() {
		out.Code = r.Code
	}
	return out
}

// witnessResponse returns the parts of a witness's response that a member may use.
func witnessResponse(r wire.Response) wire.Response {
	if r.Probe != nil {
		r.Probe = &wire.ProbeReply{}
	}
	return wire.Response{Probe: r.Probe, Require: r.Require, Reach: r.Reach, Nack: r.Nack}
}

// spareOf returns the channel on which holdSpare offers the spare connection of the member at addr.
func (t *Transport) spareOf(addr string) chan net.Conn {
	spare, _ := t.offered.LoadOrStore(strings.ToLower(addr), make(chan net.Conn))
	return spare.(chan net.Conn)
}

// holdSpare keeps a member's spare connection c open until this witness needs it. It returns nil if dialCallback has
// taken it over.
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
		case <-time.After(t.cfg.KeepAlive):
			if err := c.writeFrame(keepAliveFrame); err != nil {
				return err
			}
		}
	}
}

// dialCallback is the dialFunc of a witness. It takes the spare connection of the member at addr.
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
func (t *Transport) isWitness() bool { return t.cfg.Keyring != nil && t.cfg.Keyring.Own().IsWitness() }
