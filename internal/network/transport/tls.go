package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/pki"
)

// dialTLS dials addr with the settings of Config.TLS. It returns after the handshake. With TLS 1.3, the
// acceptor may still refuse this node's certificate afterwards.
func (t *Transport) dialTLS(ctx context.Context, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	own, err := load(*t.cfg.TLS, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, err
	}
	raw, err := t.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := &tlsConn{Conn: tls.Client(raw, own.ClientConfig(host)), raw: raw, own: own}
	if err := c.HandshakeContext(ctx); err != nil {
		err = c.explain(err)
		raw.Close()
		return nil, err
	}
	return c, nil
}

// acceptTLS returns the server side of a TLS connection on raw. The handshake takes place at the first Read.
func acceptTLS(raw net.Conn, port certs.Port) *tlsConn {
	c := &tlsConn{raw: raw, inbound: true}
	config := func(*tls.ClientHelloInfo) (_ *tls.Config, err error) {
		if c.own, err = load(port, x509.ExtKeyUsageServerAuth); err != nil {
			return nil, err
		}
		return c.own.ServerConfig(tls.VersionTLS13), nil
	}
	c.Conn = tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: config})
	return c
}

// load returns the TLS credentials for one connection. If they can't be loaded, it returns an *[OwnRefusal].
func load(p certs.Port, usage x509.ExtKeyUsage) (*certs.Handshake, error) {
	own, err := p.Load(usage)
	switch {
	case err == nil:
		return own, nil
	case p.Source != nil:
		return nil, ownRefusal(wire.RefusedTLSFiles, "this node can't use its source of certificates: "+err.Error())
	}
	return nil, ownRefusal(wire.RefusedTLSFiles, "this node can't use its TLS files: "+err.Error())
}

// ownRefusal returns the error for a connection that this node refuses.
func ownRefusal(code wire.RefusalCode, reason string) error {
	return &OwnRefusal{&wire.Refusal{Code: code, Reason: reason}}
}

// tlsConn is a TLS connection that reports certificate errors as a *[wire.Refusal].
type tlsConn struct {
	*tls.Conn
	raw     net.Conn
	inbound bool
	token   bool             // this node uses its token for the connection
	own     *certs.Handshake // set by the handshake
	issuer  string           // set by the handshake, with a token; see package trust
	witness *pki.TokenInfo   // set by the handshake, if this node has dialled a witness with that witness token
	refused sync.Once        // refuse was called
}

func (c *tlsConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, c.explain(err)
}

func (c *tlsConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, c.explain(err)
}

// Close closes the underlying connection without sending a TLS close_notify.
func (c *tlsConn) Close() error { return c.raw.Close() }

// explain converts a certificate error to a refusal that states the cause.
func (c *tlsConn) explain(err error) error {
	if err == nil {
		return nil
	}
	if c.token {
		if refusal := c.explainToken(err); refusal != nil {
			return refusal
		}
	}
	var notTLS tls.RecordHeaderError
	var invalid *tls.CertificateVerificationError
	var op *net.OpError
	switch {
	case errors.Is(err, io.EOF):
	case errors.As(err, &notTLS) && isSharedPort(notTLS.RecordHeader[:]):
		if c.inbound {
			c.refuse([]byte(notSharedReply))
		}
		return errSharedPort
	case errors.As(err, &notTLS):
		c.refusePlainDialler(&wire.Refusal{Code: wire.RefusedTLSExpected, Reason: "the other side uses TLS, and this node plain text"})
		return ownRefusal(wire.RefusedTLSExpected, "the other side speaks plain text (or is not muster), and this node uses TLS")
	case errors.As(err, new(*certs.ForbiddenError)):
		c.refuse(nil)
		return ownRefusal(wire.RefusedTLSCertificate, err.Error())
	case errors.As(err, &invalid): // c.own is set before a certificate is verified
		code, reason := explainCertificate(invalid, c.own.Clock.Now())
		c.refuse(nil)
		return ownRefusal(code, reason)
	case errors.As(err, &op) && op.Op == "remote error":
		return c.explainAlert(op.Err, err)
	}
	return err
}

// refusePlainDialler sends the refusal r to a peer that connected without TLS. It is a no-op on outbound connections.
func (c *tlsConn) refusePlainDialler(r *wire.Refusal) {
	if c.inbound {
		var opening bytes.Buffer
		_ = wire.WriteOpening(&opening, wire.Hello{}, r)
		c.refuse(opening.Bytes())
	}
}

// refuse sends the response in plain text, unless it is nil. It then drains the connection
// briefly, so that the peer can read the response or the TLS alert before the connection closes.
func (c *tlsConn) refuse(response []byte) {
	c.refused.Do(func() {
		_ = c.raw.SetDeadline(time.Now().Add(500 * time.Millisecond))
		if response != nil {
			_, _ = c.raw.Write(response)
		}
		drain(c.raw)
	})
}

// explainCertificate returns why this node refuses the certificate of a peer.
func explainCertificate(err *tls.CertificateVerificationError, now time.Time) (wire.RefusalCode, string) {
	name := "its certificate "
	if len(err.UnverifiedCertificates) > 0 {
		name += fmt.Sprintf("(of %s) ", err.UnverifiedCertificates[0].Subject)
	}
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err.Err, &invalid) && invalid.Reason == x509.Expired && invalid.Cert != nil:
		if code, reason := checkTime(invalid.Cert, now); code != "" {
			return code, name + reason
		}
	case errors.As(err.Err, new(x509.UnknownAuthorityError)):
		issuer := err.UnverifiedCertificates[0].Issuer.String()
		return wire.RefusedTLSAuthority, name + "is signed by an authority that this node doesn't know: " + issuer
	}
	return wire.RefusedTLSCertificate, name + "is not accepted: " + err.Err.Error()
}

// checkTime returns a refusal code and the reason if a certificate is not valid now.
// Otherwise both are empty.
func checkTime(c *x509.Certificate, now time.Time) (wire.RefusalCode, string) {
	switch {
	case now.After(c.NotAfter):
		return wire.RefusedTLSExpired, "expired at " + c.NotAfter.UTC().Format(time.RFC3339)
	case now.Before(c.NotBefore):
		return wire.RefusedTLSNotYet, "becomes valid at " + c.NotBefore.UTC().Format(time.RFC3339) + "; or a clock is wrong"
	}
	return "", ""
}

// Alerts with which a peer refuses a certificate (RFC 8446, section 6).
const (
	alertBadCertificate tls.AlertError = 42
	alertExpired        tls.AlertError = 45
	alertUnknown        tls.AlertError = 46
	alertUnknownCA      tls.AlertError = 48
)

// explainAlert converts a peer's TLS alert to a refusal that says why the peer
// probably rejects this node's certificate. If the alert is about something else, it
// returns err. Alerts are compared as text, because package tls exposes nothing else.
func (c *tlsConn) explainAlert(alert, err error) error {
	is := func(a tls.AlertError) bool { return alert.Error() == a.Error() }
	if c.own == nil || !is(alertBadCertificate) && !is(alertExpired) && !is(alertUnknown) && !is(alertUnknownCA) {
		return err
	}
	leaf, own := c.own.Certificate.Leaf, c.own.Name
	code, reason := checkTime(leaf, c.own.Clock.Now())
	switch {
	case code != "":
		reason = fmt.Sprintf("this node's own certificate, %s, %s", own, reason)
	case is(alertUnknownCA):
		code = wire.RefusedTLSAuthority
		reason = fmt.Sprintf("it doesn't know the authority that signed this node's certificate, %s: %s", own, leaf.Issuer)
	default:
		code = wire.RefusedTLSCertificate
		reason = fmt.Sprintf("it doesn't accept this node's certificate, %s (%s); the other side shows the reason", own, alert)
	}
	return &wire.Refusal{Code: code, Reason: reason}
}
