package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// newKeyring returns the exclusive keyring of a node with the token. Its certificates last a minute.
func newKeyring(t *testing.T, token string) *trust.Keyring {
	parsed, err := trust.ParseToken(token)
	if err != nil {
		t.Fatal(err)
	}
	k := trust.NewKeyring(parsed, time.Minute)
	k.SetExclusive()
	return k
}

// handshakeAs returns the TLS configuration of a program that shows the certificate which k
// issues now for the identity. It names the issuer with the given ID, and verifies nothing.
func handshakeAs(t *testing.T, k *trust.Keyring, identity cluster.Incarnation, issuer string) *tls.Config {
	c, err := k.NodeSource(k.Own().ID(), identity)(x509.ExtKeyUsageClientAuth)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{
		Certificates:         []tls.Certificate{c.Certificate},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.Certificate, nil },
		NextProtos:           []string{issuerProtocol + issuer},
		InsecureSkipVerify:   true,
	}
}

// greet sends the Hello of a node to b:1, and returns the error in the response.
func greet(t *testing.T, m *Memory, config *tls.Config) error {
	raw, err := m.Node("a").Dial(t.Context(), "b:1")
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	c, hello := tls.Client(raw, config), (&node{id: 1}).Hello()
	hello.Purpose = wire.ForControl
	wire.WriteJSON(c, wire.KindHello, hello)
	_, err = wire.ReadOpening(c)
	return err
}

// answerOnce accepts one connection at c:1, and sends the number of bytes that it could read.
func answerOnce(t *testing.T, m *Memory, config *tls.Config) <-chan int64 {
	l, err := m.Node("c").Listen("c:1")
	if err != nil {
		t.Fatal(err)
	}
	read := make(chan int64, 1)
	go func() {
		raw, _ := l.Accept()
		l.Close() // not deferred: the caller may reuse the address as soon as it has the result
		defer raw.Close()
		n, _ := io.Copy(io.Discard, tls.Server(raw, config))
		read <- n
	}()
	return read
}

func refusalCode(err error) wire.RefusalCode {
	if r, ok := errors.AsType[*wire.Refusal](err); ok {
		return r.Code
	}
	return ""
}

func TestCertificateIsBoundToTheIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, k := NewMemory(), newKeyring(t, trust.NewToken(time.Time{}))
		start(t, m.Node("b"), "b:1", &node{id: 2}, func(c *Config) { c.Keyring = k })
		if err := greet(t, m, handshakeAs(t, k, cluster.Incarnation{}, k.Own().ID())); err != nil {
			t.Errorf("with its own certificate: %v", err)
		}
		if err := greet(t, m, handshakeAs(t, k, cluster.Incarnation{7}, k.Own().ID())); refusalCode(err) != wire.RefusedIncarnation {
			t.Errorf("with the certificate of another node: %v", err)
		}
	})
}

// TestIDOfATokenIsWorthless: the ID can be read from the traffic.
func TestIDOfATokenIsWorthless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, k := NewMemory(), newKeyring(t, trust.NewToken(time.Time{}))
		b := start(t, m.Node("b"), "b:1", &node{id: 2}, func(c *Config) { c.Keyring = k })
		stranger := handshakeAs(t, newKeyring(t, trust.NewToken(time.Time{})), cluster.Incarnation{}, k.Own().ID())
		if err := greet(t, m, stranger); err == nil || refusalCode(err) != "" {
			t.Errorf("the stranger got a response: %v", err)
		}
		read := answerOnce(t, m, stranger)
		_, _, err := b.Call(t.Context(), "c:1", 0, wire.Request{Probe: &wire.Probe{}})
		if n := <-read; refusalCode(err) != wire.RefusedTLSAuthority || n > 0 {
			t.Errorf("the stranger has read %d bytes: %v", n, err)
		}
	})
}

// If a seed is slow or closes a connection, a node tests whether the address is a client port. It offers no token then.
func TestPortCheckIsNotReportedAsANodeWithoutAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, token := NewMemory(), trust.NewToken(time.Time{})
		configure := func(c *Config) {
			c.Keyring, c.OnTLSFailure = newKeyring(t, token), func(f TLSFailure) { t.Errorf("reported: %v", f.Refusal) }
		}
		a := start(t, m.Node("a"), "a:1", &node{id: 1}, configure)
		start(t, m.Node("b"), "b:1", &node{id: 2}, configure)
		if err := a.checkPort("b:1", false); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
	})
}

func TestWrongClockIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, k := NewMemory(), newKeyring(t, trust.NewToken(time.Time{}))
		var reported atomic.Pointer[wire.Refusal]
		b := start(t, m.Node("b"), "b:1", &node{id: 2}, func(c *Config) {
			c.Keyring, c.OnTLSFailure = k, func(f TLSFailure) { reported.Store(f.Refusal) }
		})
		behind := handshakeAs(t, k, cluster.Incarnation{}, k.Own().ID())
		time.Sleep(time.Hour)
		call := func(peer *tls.Config) error {
			read := answerOnce(t, m, peer)
			defer func() { <-read }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, _, err := b.Call(ctx, "c:1", 0, wire.Request{Probe: &wire.Probe{}})
			return err
		}
		greet(t, m, behind)
		time.Sleep(time.Second)
		if r := reported.Load(); r == nil || r.Code != wire.RefusedTLSClock {
			t.Errorf("a dialler whose clock is behind: %v", r)
		}
		if err := call(behind); refusalCode(err) != wire.RefusedTLSClock {
			t.Errorf("an acceptor whose clock is behind: %v", err)
		}
		ahead := handshakeAs(t, k, cluster.Incarnation{}, k.Own().ID())
		own, _ := k.NodeSource(k.Own().ID(), cluster.Incarnation{})(x509.ExtKeyUsageServerAuth)
		ahead.ClientAuth, ahead.ClientCAs = tls.RequireAndVerifyClientCert, own.Roots
		ahead.Time = func() time.Time { return time.Now().Add(time.Hour) }
		if err := call(ahead); refusalCode(err) != wire.RefusedTLSClock {
			t.Errorf("an acceptor whose clock is ahead: %v", err)
		}
		if err := greet(t, m, handshakeAs(t, k, cluster.Incarnation{}, k.Own().ID())); err != nil {
			t.Errorf("after the clock was set: %v", err)
		}
	})
}

// TestOutdatedConnectionLosesNoMessage revokes the token of a busy connection.
func TestOutdatedConnectionLosesNoMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, token := NewMemory(), trust.NewToken(time.Time{})
		ka, kb := newKeyring(t, token), newKeyring(t, token)
		var issuer atomic.Pointer[string]
		b := &node{id: 2, messages: func(peer wire.Hello, _ *wire.Batch) {
			issuer.Store(&peer.Issuer)
			time.Sleep(time.Millisecond) // so that messages are in flight
		}}
		ta := start(t, m.Node("a"), "a:1", &node{id: 1}, func(c *Config) { c.Keyring = ka })
		tb := start(t, m.Node("b"), "b:1", b, func(c *Config) { c.Keyring = kb })
		adopt := func(sealed string, version uint64) {
			for _, k := range []*trust.Keyring{ka, kb} {
				err := k.Adopt(&replicated.Membership{Keyring: sealed, KeyringVersion: version}, func(trust.Stored) error { return nil })
				if err != nil {
					t.Fatal(err)
				}
			}
			tb.CloseOutdated()
			ta.CloseOutdated()
		}
		ta.SetPeers(map[cluster.NodeID]string{2: "b:1"})
		for i := range uint64(400) {
			ta.Send(2, numbered(i+1, 10))
			time.Sleep(time.Millisecond / 2)
			if i == 200 {
				adopt(ka.First(), 1)
				sealed, version, _ := ka.Edit(func(r *trust.Record) (bool, error) { return r.RevokeToken(ka.Own().ID()) })
				adopt(sealed, version)
			}
		}
		time.Sleep(time.Second)
		if got := b.received(); !slices.Equal(got, oneTo(400)) {
			t.Errorf("received %v", got)
		}
		if *issuer.Load() == ka.Own().ID() {
			t.Error("the revoked token is still in use")
		}
	})
}
