package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/pki"
)

// This file implements the TLS handshake of nodes that have a cluster token; see package trust.
//
// The two sides use ALPN (RFC 7301) to agree on an issuer: a cluster token or a certificate authority that both have.
// The client offers one protocol name for each of its issuers, and one for each possible reason for a refusal. The
// server picks one name. Both then verify each other's certificate as usual, with that issuer as the only root. In TLS
// 1.3 the server's certificate comes first, so the client doesn't reveal its identity to an unverified server.
//
// While a running cluster switches to a cluster token, its members also accept connections with their earlier settings
// (plain text, or the operator's certificates), and try those settings first when they dial.
const (
	issuerProtocol  = "muster/issuer/"
	refusalProtocol = "muster/refused/"

	// revokedProtocol prefixes the IDs of revoked cluster tokens in the client's ALPN list. The server never picks
	// them, but a wiped member that still has a revoked token learns from the list that its cluster exists.
	revokedProtocol = "muster/revoked/"
)

// tokenOnly is the key of the context value that [TokenOnly] sets.
type tokenOnly struct{}

// TokenOnly returns a context for calls that must use the cluster token, even while the cluster is still adopting it.
func TokenOnly(ctx context.Context) context.Context { return context.WithValue(ctx, tokenOnly{}, true) }

// errNoToken is the reason for which a node with a cluster token refuses one without.
var errNoToken = ownRefusal(wire.RefusedTLSToken, "it has no cluster token, and this node requires one")

// errHTTP2 rejects a connection that offers HTTP/2 on the peer port. errNoToken would be misleading here: the dialler
// may be a node that has a cluster token and is running checkPort.
var errHTTP2 = errors.New("it offers HTTP/2, which the peer port doesn't serve")

// PeerLacksToken reports whether a call has failed because the peer runs without a cluster token.
func PeerLacksToken(err error) bool { return errors.Is(err, errNoToken) }

// tokenRequired is the refusal that is sent to a node without a cluster token.
var tokenRequired = &wire.Refusal{Code: wire.RefusedTLSToken, Reason: "it requires a cluster token, and this node has none"}

// issuerHandshake returns this node's TLS credentials for the cluster token or certificate authority with the given
// ID.
func (t *Transport) issuerHandshake(id string) (*certs.Handshake, error) {
	source := t.cfg.Keyring.NodeSource(id, t.cfg.Handler.Hello().Self.Incarnation)
	return certs.Port{Source: source, Mutual: true, Clock: t.cfg.Keyring.Clock}.Load(x509.ExtKeyUsageServerAuth)
}

// dialWithToken dials addr and completes a TLS handshake, authenticated by a cluster token or by the cluster's CA.
func (t *Transport) dialWithToken(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := t.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	keyring, c := t.cfg.Keyring, &tlsConn{raw: raw, token: true}
	witnesses := t.witnessTokens(addr)
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies the certificate
		VerifyConnection: func(s tls.ConnectionState) error {
			if verdict, refused := strings.CutPrefix(s.NegotiatedProtocol, refusalProtocol); refused {
				return t.tokenRefused(trust.Verdict(verdict))
			}
			id, ok := strings.CutPrefix(s.NegotiatedProtocol, issuerProtocol)
			if !ok {
				return errNoToken
			}
			if i := slices.IndexFunc(witnesses, func(x pki.TokenInfo) bool { return x.ID == id }); i >= 0 {
				c.witness = &witnesses[i]
			} else if verdict := keyring.Verdict(id); verdict != trust.Valid {
				// The peer has picked a token that this node considers invalid. That can happen because this node
				// always offers its own cluster token, even after it was revoked.
				return ownRefusal(wire.RefusedTLSToken, t.explainVerdict("the token "+id, verdict))
			}
			if c.own, err = t.issuerHandshake(id); err != nil {
				return err
			}
			c.issuer = id
			// Verify the certificate: a token's or CA's ID is public, and doesn't prove that the peer has the secret.
			return c.own.ClientConfig("").VerifyConnection(s)
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.own.Certificate, nil },
	}
	for _, id := range keyring.Offer() {
		config.NextProtos = append(config.NextProtos, issuerProtocol+id)
	}
	for _, x := range witnesses {
		config.NextProtos = append(config.NextProtos, issuerProtocol+x.ID)
	}
	for _, verdict := range []trust.Verdict{trust.Unknown, trust.Expired, trust.Revoked, trust.OnlyWitness} {
		config.NextProtos = append(config.NextProtos, refusalProtocol+string(verdict))
	}
	for _, id := range keyring.RevokedIDs() {
		config.NextProtos = append(config.NextProtos, revokedProtocol+id)
	}
	c.Conn = tls.Client(raw, config)
	if err := c.HandshakeContext(ctx); err != nil {
		err = c.explain(err)
		raw.Close()
		return nil, err
	}
	return c, nil
}

// tokenRefused returns the error for a peer that refuses this node's cluster token.
func (t *Transport) tokenRefused(v trust.Verdict) error {
	return &wire.Refusal{Code: wire.RefusedTLSToken, Reason: t.explainVerdict("this node's token", v), Revoked: v == trust.Revoked}
}

// explainVerdict explains why a cluster token was refused. The token argument is how the message refers to it.
func (t *Transport) explainVerdict(token string, v trust.Verdict) string {
	switch v {
	case trust.Expired:
		return token + " has expired"
	case trust.Revoked:
		return token + " was revoked"
	case trust.OnlyWitness:
		return "one of the two nodes has a witness token that has ended, or is for another address or cluster"
	}
	return "one of the two nodes has a token of another cluster; this node's token has the ID " + t.cfg.Keyring.Own().ID()
}

// acceptWithToken performs the server side of a TLS handshake with the cluster token, and sets c.stream. raw is c's
// underlying connection.
func (t *Transport) acceptWithToken(c *conn, raw net.Conn) error {
	keyring, previous := t.cfg.Keyring, t.cfg.TLS
	s := &tlsConn{raw: raw, inbound: true, token: true}
	var refusal error
	revoked := false
	configure := func(hello *tls.ClientHelloInfo) (config *tls.Config, err error) {
		// Note whether the peer says that this node's cluster token was revoked. The claim is not authenticated, so it
		// counts only while this node has not received the cluster's own list of tokens.
		revoked = keyring.Version() == 0 && slices.Contains(hello.SupportedProtos, revokedProtocol+keyring.Own().ID())
		var offered []string
		for _, name := range hello.SupportedProtos {
			if id, ok := strings.CutPrefix(name, issuerProtocol); ok {
				offered = append(offered, id)
			}
		}
		id, verdict := keyring.Choose(offered)
		var protocols []string
		switch {
		case verdict == trust.Valid:
			s.own, err = t.issuerHandshake(id)
			s.issuer, protocols = id, []string{issuerProtocol + id}
		case len(offered) == 0 && previous != nil && !keyring.Exclusive():
			s.token = false
			s.own, err = load(*previous, x509.ExtKeyUsageServerAuth)
		default:
			refusal = errNoToken
			if len(offered) > 0 {
				refusal = ownRefusal(wire.RefusedTLSToken, t.explainVerdict("its token "+id, verdict))
				protocols = []string{refusalProtocol + string(verdict)}
			} else if slices.Contains(hello.SupportedProtos, "h2") {
				refusal = errHTTP2
			}
			s.own, err = certs.Port{Source: keyring.RefusalSource()}.Load(x509.ExtKeyUsageServerAuth)
		}
		if err != nil {
			return nil, err
		}
		config = s.own.ServerConfig(tls.VersionTLS13)
		config.NextProtos = protocols
		return config, nil
	}
	s.Conn = tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: configure})
	err := s.Handshake()
	if err != nil && revoked {
		return t.tokenRefused(trust.Revoked)
	}
	// A node completes a TLS handshake even with a peer that it refuses, to tell the peer why. That handshake asks for
	// no client certificate, so its success must not admit the peer.
	if refusal != nil {
		if err == nil { // the dialler verifies no certificates, and now waits for a Hello
			_ = wire.WriteOpening(s, wire.Hello{}, tokenRequired)
			s.refuse(nil)
		}
		return refusal
	}
	c.stream = s
	return s.explain(err)
}

// explainToken is like [tlsConn.explain], but handles only errors with a cause specific to cluster tokens. It returns
// nil for other errors.
func (c *tlsConn) explainToken(err error) error {
	notTLS, plain := errors.AsType[tls.RecordHeaderError](err)
	invalid, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	op, _ := errors.AsType[*net.OpError](err)
	switch {
	case plain && !isSharedPort(notTLS.RecordHeader[:]):
		c.refusePlainDialler(tokenRequired)
		return errNoToken
	case unverified:
		// Report an expired certificate as a clock problem. Nodes renew their certificates automatically, so one can
		// seem expired only if the two clocks differ.
		if cause, ok := errors.AsType[x509.CertificateInvalidError](invalid.Err); ok && cause.Reason == x509.Expired {
			c.refuse(nil)
			issued := trust.IssuedAt(cause.Cert).UTC().Format(time.RFC3339)
			return ownRefusal(wire.RefusedTLSClock, fmt.Sprintf("it renewed its certificate at %s by its own clock; "+
				"by this node's clock the certificate is not valid", issued))
		}
	case op != nil && op.Op == "remote error" && op.Err.Error() == alertExpired.Error():
		const reason = "by its clock, the certificate that this node has just renewed is not valid"
		return &wire.Refusal{Code: wire.RefusedTLSClock, Reason: reason}
	}
	return nil
}

// authenticate sets peer.Issuer and peer.TLS. It returns a refusal if the peer's certificate was issued for a different
// node than the handshake message claims. A removed member thus can't reuse its certificate under a new ID.
func (t *Transport) authenticate(c *conn, peer *wire.Hello, purpose wire.Purpose) *wire.Refusal {
	s, secure := c.stream.(*tlsConn)
	peer.TLS = peer.TLS || secure
	if t.cfg.Keyring == nil && t.cfg.Move == nil {
		return nil
	}
	if secure && s.issuer != "" {
		if !trust.Names(s.ConnectionState().PeerCertificates[0], peer.Self.Incarnation) {
			return &wire.Refusal{Code: wire.RefusedIncarnation, Reason: "its certificate was issued for another node"}
		}
		peer.Issuer = s.issuer
	}
	if token := witnessOf(c); token != nil {
		*peer = witnessHello(*peer, t.cfg.Handler.Hello(), token)
	} else if purpose == wire.ForCallback && !t.isWitness() {
		return &wire.Refusal{Code: wire.RefusedWitness, Reason: "the node at the address of a witness has no witness token"}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !secure && t.cfg.Move != nil && !t.cfg.Move.Active() { // under the lock, so that CloseOutdated misses no connection
		return &wire.Refusal{Code: wire.RefusedTLSExpected, Reason: "the cluster has just moved to TLS"}
	}
	c.issuer, c.plain = peer.Issuer, !secure
	c.watched = purpose != wire.ForControl // a control connection carries one request
	return nil
}

// outdatedGrace is how long a connection stays open once its credentials, or plain text, are no longer accepted. It
// gives the peer time to reconnect without losing a message.
const outdatedGrace = 2 * time.Second

// CloseOutdated marks the connections that this node would refuse now, and closes them after outdatedGrace.
func (t *Transport) CloseOutdated() {
	keyring := t.cfg.Keyring
	t.mu.Lock()
	defer t.mu.Unlock()
	found := false
	// Recheck each open connection. TLS checks credentials only in the handshake, and would miss a later revocation.
	for c := range t.conns {
		valid := keyring == nil || c.issuer == "" && !keyring.Exclusive() || keyring.Verdict(c.issuer) == trust.Valid ||
			slices.ContainsFunc(t.witnesses, func(x pki.TokenInfo) bool { return x.ID == c.issuer })
		if c.plain && !t.acceptsPlain() {
			valid = false
		}
		if c.watched && !valid && !c.outdated.Swap(true) {
			time.AfterFunc(outdatedGrace, func() { c.Close() })
			found = true
		}
	}
	if found {
		for _, p := range t.peers {
			wait.Notify(p.connectNow)
		}
	}
}
