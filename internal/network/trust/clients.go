package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/pki"
)

// This file has the certificates of clients and of the client port.

// tokenDomain is appended to a cluster token's ID to form the TLS server name (SNI) that an administrator sends.
const tokenDomain = ".token.muster.invalid"

// ServerCredentials returns the credentials for one connection to the client port. serverName is the name that the
// client has sent ([tls.ClientHelloInfo]). The certificate is valid for hosts, which are names and IP addresses, and is
// renewed like a member's. Roots verifies the certificates of [Record.Issue].
//
// If the client uses [Token.ClientConfig], the certificate and the roots come from its token instead. Other clients get
// an untrusted certificate and no roots until the cluster has an authority.
func (k *Keyring) ServerCredentials(serverName string, hosts []string) (pki.Credentials, error) {
	c := k.current.Load()
	if id, ok := strings.CutSuffix(serverName, tokenDomain); ok {
		return k.tokenCredentials(c, id)
	}
	// Use an empty pool, because crypto/tls treats a nil pool as the system's root CAs.
	out := pki.Credentials{Roots: x509.NewCertPool()}
	var err error
	if len(c.authorities()) == 0 {
		out.Certificate, err = k.unsigned(c, "this node is not in a cluster with an authority yet")
		return out, err
	}
	for _, i := range c.authorities() {
		out.Roots.AddCert(i.clients.cert)
	}
	newest := c.authorities()[0]
	out.Certificate, err = k.certificate(c, newest.id, "port "+strings.Join(hosts, " "), func(now time.Time) (tls.Certificate, error) {
		cert, err := newest.clients.issue(k.serverTemplate(hosts, now))
		cert.Certificate = append(cert.Certificate, c.record.Authorities[0].crossChain()...)
		return cert, err
	})
	return out, err
}

// CheckServerName checks the cluster token ID that a client may send in its TLS server name. It returns an error if
// that token is unknown, revoked or expired. Such a client aborts the handshake itself, so the server must call
// CheckServerName if it wants to record the failed attempt.
func (k *Keyring) CheckServerName(serverName string) error {
	if id, ok := strings.CutSuffix(serverName, tokenDomain); ok {
		if v := k.tokenVerdict(k.current.Load(), id); v != Valid {
			return fmt.Errorf("the token %s is %s", id, v)
		}
	}
	return nil
}

// tokenVerdict decides whether the client port accepts the cluster token with the given ID. It returns Unknown if the
// ID belongs to a valid certificate authority rather than a token.
func (k *Keyring) tokenVerdict(c *keys, id string) Verdict {
	v := k.clientVerdict(c, id)
	if v == Valid && !c.issuer(id).token {
		return Unknown
	}
	return v
}

// tokenCredentials returns the client port's TLS credentials for an administrator who has the cluster token with the
// given ID.
func (k *Keyring) tokenCredentials(c *keys, id string) (pki.Credentials, error) {
	i := c.issuer(id)
	if v := k.tokenVerdict(c, id); v != Valid {
		// Refuse the client: an empty pool of roots rejects every client certificate. To tell the client why, present
		// an untrusted server certificate whose common name is the reason.
		cert, err := k.unsigned(c, string(v))
		return pki.Credentials{Certificate: cert, Roots: x509.NewCertPool()}, err
	}
	cert, err := k.certificate(c, id, "administrators", func(now time.Time) (tls.Certificate, error) {
		return i.clients.issue(k.serverTemplate([]string{id + tokenDomain}, now))
	})
	return pki.Credentials{Certificate: cert, Roots: i.clients.pool()}, err
}

// clientVerdict returns whether the client port accepts the cluster token or certificate authority with the given ID.
// It accepts the node's own token even if the cluster doesn't know it. So an operator who has lost all credentials
// can restart a member with a new token, and add that token to the cluster.
func (k *Keyring) clientVerdict(c *keys, id string) Verdict { return k.verdict(c, id, true) }

func (k *Keyring) serverTemplate(hosts []string, now time.Time) *x509.Certificate {
	t := leafTemplate("muster", now.Add(-clientBackdating), now.Add(k.ttl), x509.ExtKeyUsageServerAuth)
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, h)
		}
	}
	return t
}

// Trusts reports whether the client port accepts certificates that root has signed.
func (k *Keyring) Trusts(root *x509.Certificate) bool {
	c := k.current.Load()
	// Finding the issuer is not enough: the keyring also keeps expired cluster tokens, and the node's own token after
	// it was revoked. So check that the issuer is still accepted.
	return slices.ContainsFunc(c.issuers, func(i issuer) bool {
		return i.clients.cert.Equal(root) && k.clientVerdict(c, i.id) == Valid
	})
}

// ClientConfig returns the TLS configuration of an administrator who has the cluster token; see private.TokenTLS.
func (t Token) ClientConfig() *tls.Config {
	s, name := t.secret.signer(forAdministrators), t.ID()+tokenDomain
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		ServerName:         name,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection verifies the certificate, and can explain a refusal
		VerifyConnection: func(state tls.ConnectionState) error {
			leaf := state.PeerCertificates[0]
			// The server's real host name doesn't matter: a certificate signed by this root proves that it has the
			// cluster token.
			_, err := leaf.Verify(x509.VerifyOptions{Roots: s.pool(), DNSName: name})
			if err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: t.explain(leaf, err)}
			}
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			now := time.Now()
			cert, err := s.issue(leafTemplate("root", now.Add(-nodeBackdating), now.Add(nodeBackdating), x509.ExtKeyUsageClientAuth))
			return &cert, err
		},
	}
}

// explain turns a server certificate verification error into a helpful message. A member that refuses a cluster token
// sends its [Verdict] as the common name of an untrusted certificate. The name is unauthenticated, so it is used only
// to choose the error text.
func (t Token) explain(leaf *x509.Certificate, err error) error {
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return fmt.Errorf("the clock of this machine or of the member is wrong: %w", err)
	}
	switch Verdict(leaf.Subject.CommonName) {
	case Revoked:
		return fmt.Errorf("the token %s was revoked", t.ID())
	case Expired:
		return fmt.Errorf("the token %s has expired", t.ID())
	case OnlyWitness:
		return errors.New("a witness accepts only its witness token, and the members with data never do")
	case Unknown:
		return fmt.Errorf("the member doesn't know the token %s: it is a token of another cluster, or was never added to this one", t.ID())
	}
	return fmt.Errorf("the server doesn't use a token for this port: its certificate is that of %q", leaf.Subject)
}
