package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

var (
	errClientPort = fmt.Errorf("%w: it is a client port of muster or etcd; use the node's peer port, which is 2380 by default",
		ErrNotMuster)
	// errHTTPSPort is for a port that serves HTTPS, but can't be identified without a client certificate.
	errHTTPSPort = fmt.Errorf("%w: it serves HTTPS, like a client port or a port of etcd; use the peer port of a muster node",
		ErrNotMuster)
)

// portCheckInterval is the minimum time between two checks whether an address is a client port.
const portCheckInterval = 30 * time.Second

// portChecks caches, for each address at which the peer handshake has failed, whether it is a client port.
type portChecks struct {
	mu     sync.Mutex
	byAddr map[string]*portCheck
}

type portCheck struct {
	began  time.Time
	result error // nil unless the address is known to be a client port
}

// explainPort takes the error from dialing addr, and replaces it with a clearer one if addr is a client port rather
// than a peer port. To find out, it sends an HTTP probe and waits up to DialTimeout/8; a late result is saved for the
// next call. The caller must have called t.begin.
func (t *Transport) explainPort(ctx context.Context, addr string, err error) error {
	p := &t.ports
	p.mu.Lock()
	defer p.mu.Unlock()
	possible, otherMode := mayBeClientPort(err)
	if !possible {
		delete(p.byAddr, addr)
		return err
	}
	if p.byAddr == nil {
		p.byAddr = map[string]*portCheck{}
	}
	check := p.byAddr[addr]
	if check == nil {
		maps.DeleteFunc(p.byAddr, func(_ string, c *portCheck) bool { return time.Since(c.began) > 2*portCheckInterval })
		check = &portCheck{}
		p.byAddr[addr] = check
	}
	if time.Since(check.began) >= portCheckInterval {
		check.began = time.Now()
		wait, checked := context.WithTimeout(ctx, t.cfg.DialTimeout/8)
		t.wg.Go(func() {
			defer checked()
			result := t.checkPort(addr, otherMode)
			p.mu.Lock()
			defer p.mu.Unlock()
			if result != nil && check.result == nil {
				t.cfg.Logger.Warn("the address of a seed is wrong", "addr", addr, "err", result)
			}
			check.result = result
		})
		p.mu.Unlock()
		<-wait.Done()
		p.mu.Lock()
	}
	if check.result != nil {
		return fmt.Errorf("%s: %w", addr, check.result)
	}
	return err
}

// mayBeClientPort reports whether err could be the result of dialing a client port instead of a peer port. otherMode is
// true if one side used TLS and the other plain text.
func mayBeClientPort(err error) (possible, otherMode bool) {
	if own, ok := errors.AsType[*OwnRefusal](err); errors.Is(err, errNoToken) || ok && own.Refusal.Code == wire.RefusedTLSExpected {
		return true, true
	}
	if r, ok := errors.AsType[*wire.Refusal](err); ok {
		return r.Code == wire.RefusedTLSAuthority || r.Code == wire.RefusedTLSCertificate, false
	}
	op, ok := errors.AsType[*net.OpError](err)
	alert := ok && op.Op == "remote error"
	return alert || isHangUp(err) || errors.Is(err, ErrNotMuster) || errors.Is(err, errNoGreeting) ||
		errors.Is(err, context.DeadlineExceeded), false
}

// checkPort probes addr and returns an error if it is a client port rather than a peer port. The probe uses the same
// mode as this node (TLS or plain text), so that a peer that is merely slow doesn't report a TLS mismatch. Set
// otherMode if addr is known to use the opposite mode.
func (t *Transport) checkPort(addr string, otherMode bool) error {
	usesTLS := t.cfg.TLS != nil || t.cfg.Keyring != nil
	// exchange calls talk on a new connection. If protocol is not empty, it uses TLS and offers protocol through ALPN.
	exchange := func(protocol string, talk func(net.Conn) bool) bool {
		ctx, cancel := context.WithTimeout(t.ctx, t.cfg.DialTimeout)
		defer cancel()
		raw, err := t.cfg.Network.Dial(ctx, addr)
		if err != nil {
			return false
		}
		defer raw.Close()
		defer context.AfterFunc(ctx, func() { raw.Close() })()
		if protocol == "" {
			return talk(raw)
		}
		// Skip verification: nothing secret is sent, and the response only affects the text of an error.
		return talk(tls.Client(raw, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}}))
	}
	if usesTLS == otherMode {
		var wantsTLS bool
		isClientPort := exchange("", func(c net.Conn) bool {
			response, err := askHealth(c)
			wantsTLS = len(response) == 0 && (err == nil || isHangUp(err)) || bytes.Contains(response, []byte("https")) ||
				bytes.Contains(response, []byte("HTTPS"))
			return hasHealth(response)
		})
		if isClientPort {
			return errClientPort
		}
		if usesTLS || !wantsTLS {
			return nil
		}
	}
	// Tell the ports apart by ALPN: only a client port negotiates HTTP/2 before it checks the client's certificate.
	if !exchange("h2", func(c net.Conn) bool {
		return c.(*tls.Conn).Handshake() == nil && c.(*tls.Conn).ConnectionState().NegotiatedProtocol == "h2"
	}) {
		return nil
	}
	if exchange("http/1.1", func(c net.Conn) bool { response, _ := askHealth(c); return hasHealth(response) }) {
		return errClientPort
	}
	return errHTTPSPort
}

// askHealth sends GET /health to find out whether c leads to a client port. In both muster and etcd, the client port
// serves this request even without a leader, and the peer port doesn't serve it.
func askHealth(c net.Conn) (response []byte, err error) {
	if _, err := io.WriteString(c, "GET /health?serializable=true HTTP/1.0\r\nHost: localhost\r\n\r\n"); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(c, 4<<10))
}

func hasHealth(response []byte) bool { return bytes.Contains(response, []byte(`"health":`)) }
