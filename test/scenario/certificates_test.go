package scenario_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/pki"
)

var clientKey, _, _ = ed25519.GenerateKey(nil)

// leaf returns the first certificate of a chain.
func (c *tokenCluster) leaf(chain []byte, err error) *x509.Certificate {
	c.t.Helper()
	c.must(err)
	block, _ := pem.Decode(chain)
	leaf, err := x509.ParseCertificate(block.Bytes)
	c.must(err)
	return leaf
}

func (c *tokenCluster) issue(a *private.Authority, user string) *x509.Certificate {
	c.t.Helper()
	return c.leaf(a.Issue(c.t.Context(), clientKey, pki.Terms{User: user, TTL: time.Hour}))
}

// wantRevoked checks what each running member says about the certificates.
func (c *tokenCluster) wantRevoked(want bool, certs ...*x509.Certificate) {
	c.t.Helper()
	c.sync()
	for _, name := range c.Running() {
		for i, cert := range certs {
			if got := private.AuthorityOf(c.Member(name).Authority()).Revoked(cert); got != want {
				c.t.Errorf("%s: certificate %d, of %s, is revoked: %v", name, i, cert.Subject, got)
			}
		}
	}
}

func TestRevocationEndsAllRenewalsUnderBothAuthorities(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		a := c.authority()
		stolen, other := c.issue(a, "ann"), c.issue(a, "ann")
		owners := c.leaf(a.Renew(ctx, stolen))
		c.must(a.Rotate(ctx))
		thiefs := c.leaf(a.Renew(ctx, stolen))
		if thiefs.Issuer.CommonName == stolen.Issuer.CommonName {
			t.Error("the old authority has signed the renewal")
		}
		if _, err := a.RevokeSerial(ctx, nil, false); !errors.Is(err, muster.ErrRefused) {
			t.Fatalf("a revocation without a serial number: %v", err)
		}
		_, err := a.RevokeSerial(ctx, owners.SerialNumber, false)
		c.must(err)
		if _, err := a.Renew(ctx, thiefs); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("renew a revoked certificate: %v", err)
		}
		if _, err := a.For(private.Caller{Certificate: thiefs}).Issue(ctx, clientKey, pki.Terms{User: "root", TTL: time.Hour}); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("issue with a revoked certificate: %v", err)
		}
		c.wantRevoked(true, stolen, owners, thiefs)
		c.wantRevoked(false, other)

		c.leaf(a.Renew(ctx, other))
		c.must(a.Retire(ctx))
		for _, name := range c.Running() {
			c.Crash(name)
		}
		c.Restart("n1")
		if !private.AuthorityOf(c.Member("n1").Authority()).Revoked(thiefs) {
			t.Error("a restarted member without a quorum accepts the certificate")
		}
	})
}

// An operator who has replaced the cluster token with root's certificate must not be left without a credential.
func TestRevokingCertificatesKeepsTheLastToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		a := private.AuthorityOf(c.Leader(ctx).Authority())
		root := c.issue(a, "root")
		asRoot := a.For(private.Caller{Certificate: root})
		c.must(asRoot.AddToken(ctx, muster.NewToken(0)))
		tokens := c.sync().Tokens
		c.must(a.RevokeToken(ctx, tokens[0].ID))

		_, err := asRoot.Revoke(ctx, root)
		for _, err := range []error{err, asRoot.RevokeAll(ctx)} {
			if !errors.Is(err, muster.ErrRefused) {
				t.Errorf("revoke with the certificate: %v, want ErrRefused", err)
			}
		}
		c.wantRevoked(false, root)
		c.must(a.For(private.Caller{TokenID: tokens[1].ID}).RevokeAll(ctx))
		c.wantRevoked(true, root)
		if c.sync().Tokens[1].Revoked {
			t.Error("the last token was revoked")
		}
	})
}

func TestCertificateIssuedAfterRevokeAllWorksAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		a := private.AuthorityOf(c.Leader(ctx).Authority())
		before := c.issue(a, "ann")
		c.must(a.RevokeAll(ctx))
		c.wantRevoked(true, before)
		after := c.issue(a, "ann")
		for _, name := range c.Running() {
			if revoked, err := private.AuthorityOf(c.Member(name).Authority()).CheckRevoked(ctx, after); revoked || err != nil {
				t.Errorf("%s: revoked: %v, %v", name, revoked, err)
			}
		}
	})
}

func TestManyClientsRenewAtTheSameTime(t *testing.T) {
	depth.Slow(t)
	const clients = 600
	inVirtualTime(t, func(t *testing.T) {
		c := startTokenCluster(t)
		ctx, names := within(t, 5*time.Second), c.Running()
		var group sync.WaitGroup
		for i := range clients {
			group.Go(func() {
				chain, err := private.AuthorityOf(c.Member(names[i%len(names)]).Authority()).Issue(ctx, clientKey, pki.Terms{User: fmt.Sprint("app", i), TTL: time.Hour})
				if err == nil {
					_, err = private.AuthorityOf(c.Member(names[(i+1)%len(names)]).Authority()).Renew(ctx, c.leaf(chain, nil))
				}
				if err != nil {
					t.Errorf("client %d: %v", i, err)
				}
			})
		}
		group.Wait()
		c.sync()
		if n := len(c.authority().Keyring.Certificates().Certificates); n != clients {
			t.Errorf("%d certificates are listed, want %d", n, clients)
		}
	})
}

func TestAnonymousCredentialsEndWithTheirAddress(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		a := private.AuthorityOf(c.Member("n1").Authority())
		open := func(addresses ...string) func(string) bool {
			return func(address string) bool { return slices.Contains(addresses, address) }
		}
		anonymous := a.For(private.Caller{Address: "plain"})
		cert, local := c.issue(anonymous, "root"), c.issue(a.For(private.Caller{Address: "socket"}), "root")
		// The caller tries to hide where its credentials come from.
		token, adopted := muster.NewToken(0), muster.NewToken(0)
		info, _ := muster.ParseToken(token)
		c.must(private.AuthorityOf(c.Member("n2").Authority()).For(private.Caller{Certificate: cert}).AddToken(ctx, token))
		hidden := c.leaf(a.Renew(ctx, c.issue(private.AuthorityOf(c.Member("n3").Authority()).For(private.Caller{TokenID: info.ID}), "app")))
		c.must(anonymous.AddToken(ctx, adopted))
		c.must(a.For(private.Caller{User: "root"}).AddToken(ctx, adopted))

		c.must(a.RevokeAnonymous(ctx, open("plain", "socket")))
		c.must(private.AuthorityOf(c.Member("n2").Authority()).RevokeAnonymous(ctx, open()))
		c.wantRevoked(false, cert, hidden, local)

		c.must(a.RevokeAnonymous(ctx, open("socket")))
		c.wantRevoked(true, cert, hidden)
		c.wantRevoked(false, local)
		for _, known := range c.sync().Tokens {
			if known.Revoked != (known.ID == info.ID) {
				t.Errorf("the token %+v", known)
			}
		}
	})
}

// A stolen certificate can't wait for the repair of a member.
func TestFirstRevocationWorksWhileAMemberIsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, c := t.Context(), startTokenCluster(t)
		stolen := c.issue(c.authority(), "ann")
		c.Crash("n3")
		c.sync()
		_, err := c.authority().Revoke(ctx, stolen)
		c.must(err)
		c.wantRevoked(true, stolen)
		c.Restart("n3")
		c.wantRevoked(true, stolen)
	})
}
