package private

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/pki"
)

// maxUserName is the maximum length of the user name in a certificate, in bytes.
const maxUserName = 1 << 10

// Authority adds the methods for the certificates of clients to a [muster.Authority].
type Authority struct {
	*muster.Authority
	// Keyring is this node's copy of the trust record. To check a client's certificate, use the methods of Authority
	// instead, which also see the unapplied changes in the log.
	Keyring *trust.Keyring

	node   Node
	caller Caller // see For
}

// AuthorityOf returns a with its private methods, or nil if a is nil.
func AuthorityOf(a *muster.Authority) *Authority {
	if a == nil {
		return nil
	}
	n := NodeOf(startup.Hooks.AuthorityNode(a).(*muster.Node))
	return &Authority{Authority: a, node: n, Keyring: startup.Hooks.Node(n.Node).Keyring}
}

// Caller describes who requests a certificate or adds a cluster token. If several fields are set, only the first of
// them is recorded as the requester. The zero value stands for the program itself.
type Caller struct {
	Certificate *x509.Certificate // the verified client certificate
	TokenID     string            // the result of [Authority.ProvenToken]
	// User is the caller's user name if that user has the root role, and otherwise empty. Without it, a certificate
	// obtains credentials only if it is root's. On a route that doesn't need the root role, User names any user.
	User string
	// Address is the local address on which this member accepted the request of an unauthenticated caller. See
	// [Authority.RevokeAnonymous].
	Address string
}

// For returns an Authority that acts on behalf of c. Its Issue and AddToken methods record c as the origin of the new
// certificate or token, and fail if c's credentials have been revoked or are an application's. Its methods that revoke
// certificates never end c's own cluster token.
func (a *Authority) For(c Caller) *Authority { return &Authority{a.Authority, a.Keyring, a.node, c} }

// origin returns a record identifying the [Caller] passed to [Authority.For]. The cluster stores this record with each
// certificate or cluster token issued to that caller.
func (a *Authority) origin(r *trust.Record) (pki.Origin, error) {
	switch c, own := a.caller, a.Keyring.Own().ID(); {
	case c.Certificate != nil:
		return r.OriginOfCertificate(c.Certificate, own, c.User != "", a.Keyring.Clock.Now())
	case c.TokenID != "":
		return r.OriginOfToken(c.TokenID, own)
	case c.User != "":
		return trust.OriginOfUser(c.User), nil
	case c.Address != "":
		return pki.Origin{By: "anonymous", Member: a.node.Status().Self.ID.String(), Address: c.Address}, nil
	}
	return pki.Origin{}, nil
}

// callerToken returns the ID of the cluster token that the [Caller] has used, or "".
func (a *Authority) callerToken() string {
	if a.caller.Certificate != nil {
		return trust.TokenOf(a.caller.Certificate)
	}
	return a.caller.TokenID
}

// AddToken is like [muster.Authority.AddToken], but records the [Caller] as the token's origin.
func (a *Authority) AddToken(ctx context.Context, token string) error {
	t, err := startup.ParseToken(token)
	if err != nil {
		return err
	}
	return a.node.Explain(a.node.node().Keyring.AddToken(ctx, t, func(r *trust.Record) (pki.Origin, error) {
		origin, err := a.origin(r)
		if err == nil && !trust.EndOf(a.caller.Certificate).IsZero() { // a node that joins with the token would stay
			err = errors.New("a certificate with an end can't add cluster tokens")
		}
		return origin, err
	}))
}

// Issue returns a certificate for a client or a proxy, followed by its chain, in PEM. The certificate has the common
// name t.User, and is valid for t.TTL. It can't be used by a node, nor by a server.
//
// The cluster lists the certificate until it expires. Issue is refused while 10,000 are listed.
func (a *Authority) Issue(ctx context.Context, key crypto.PublicKey, t pki.Terms) ([]byte, error) {
	refused := func(format string, args ...any) error {
		return &muster.RefusedError{Code: reasoncode.Invalid, Reason: fmt.Sprintf(format, args...)}
	}
	switch {
	case t.Proxy && t.User != "":
		return nil, refused("the certificate of a proxy has no user")
	case !t.Proxy && t.User == "" || len(t.User) > maxUserName || !utf8.ValidString(t.User):
		return nil, refused("the name of a user must be UTF-8 of 1 to %d bytes", maxUserName)
	case trust.ContainsToken(t.User): // the list and each handshake would show it
		return nil, refused("the name of a user must not contain a token")
	case t.TTL <= 0:
		return nil, refused("a certificate must be valid for a positive time, not for %s", t.TTL)
	case t.MaxTTL != 0 && t.MaxTTL < time.Second:
		return nil, refused("the end of a certificate must be at least 1s away, not %s", t.MaxTTL)
	}
	return a.signAndList(ctx, func(r *trust.Record) ([]byte, error) {
		// Check the caller's credentials in the same atomic update that signs the certificate, so that they can't be
		// revoked in between.
		origin, err := a.origin(r)
		if err != nil {
			return nil, err
		}
		return r.Issue(key, t, origin, trust.EndOf(a.caller.Certificate), a.Keyring.Clock.Now())
	})
}

// Renew is like [Authority.Issue], but copies the user, key and lifetime from old, which must be a valid client
// certificate from this cluster. The newest authority signs the renewal. It replaces the old certificate in the
// cluster's list, and revoking either revokes both. A renewal never extends the final expiry, if one is set; see
// [pki.Terms].
func (a *Authority) Renew(ctx context.Context, old *x509.Certificate) ([]byte, error) {
	return a.signAndList(ctx, func(r *trust.Record) ([]byte, error) {
		return r.Renew(old, a.Keyring.Clock.Now())
	})
}

// signAndList signs a certificate and adds it to the trust record, the replicated list of the cluster's authorities,
// tokens and certificates. It returns the certificate only after the record has been updated.
func (a *Authority) signAndList(ctx context.Context, sign func(*trust.Record) ([]byte, error)) ([]byte, error) {
	var chain []byte
	err := a.node.node().Keyring.ListCertificate(ctx, func(r *trust.Record) (changed bool, err error) {
		chain, err = sign(r)
		return err == nil, err
	})
	if err != nil {
		return nil, a.node.Explain(err) // the edit may still be running, so chain must not be read
	}
	return chain, nil
}

// Revocation says which credentials the revocation of a client certificate has ended.
type Revocation struct {
	pki.CertificateInfo
	// Certificates (serial numbers) and Tokens (IDs) list the credentials that were obtained with the certificate,
	// directly or through others.
	Certificates, Tokens []string
}

// Revoke permanently revokes a client certificate and every certificate related to it by renewal, older or newer.
// It also revokes the certificates and cluster tokens that were obtained with these, directly or through others.
// Servers enforce revocation with [Authority.CheckRevoked].
func (a *Authority) Revoke(ctx context.Context, cert *x509.Certificate) (Revocation, error) {
	return a.revoke(ctx, cert.SerialNumber, func(r *trust.Record) (pki.CertificateInfo, bool, error) {
		return r.Revoke(cert, a.Keyring.Clock.Now())
	})
}

// RevokeSerial is like [Authority.Revoke], but takes a serial number. To catch typos, it refuses a number that is not
// in the cluster's certificate list. Set unlisted to skip that check.
func (a *Authority) RevokeSerial(ctx context.Context, serial *big.Int, unlisted bool) (Revocation, error) {
	return a.revoke(ctx, serial, func(r *trust.Record) (pki.CertificateInfo, bool, error) {
		return r.RevokeSerial(serial, unlisted, a.Keyring.Clock.Now())
	})
}

func (a *Authority) revoke(
	ctx context.Context, serial *big.Int, revoke func(*trust.Record) (pki.CertificateInfo, bool, error),
) (out Revocation, err error) {
	why := fmt.Sprintf("the client certificate %X was revoked", serial)
	err = a.node.node().Keyring.RevokeCertificates(ctx, why, func(r *trust.Record) (changed bool, err error) {
		if out.CertificateInfo, changed, err = revoke(r); err != nil {
			return false, err
		}
		out.Certificates, out.Tokens = r.RevokeObtained(serial, a.callerToken(), a.Keyring.Clock.Now())
		return changed || len(out.Certificates)+len(out.Tokens) > 0, nil
	})
	if err != nil {
		return Revocation{}, a.node.Explain(err)
	}
	return out, nil
}

// RevokeAll is like [Authority.Revoke] for all client certificates, including unlisted ones and those of the previous
// authority during a rotation. It empties the cluster's list of certificates.
func (a *Authority) RevokeAll(ctx context.Context) error {
	const why = "all client certificates were revoked"
	return a.node.Explain(a.node.node().Keyring.RevokeCertificates(ctx, why, func(r *trust.Record) (bool, error) {
		return r.RevokeAll(a.callerToken(), a.Keyring.Clock.Now()), nil
	}))
}

// Revoked reports whether a verified client certificate is revoked, as far as this node knows. Servers use it to
// recheck open connections that have already passed [Authority.CheckRevoked].
func (a *Authority) Revoked(cert *x509.Certificate) bool {
	revoked, _ := a.revoked(cert)
	return revoked
}

// revoked is like [trust.Keyring.Revoked], but also considers the unapplied changes in this node's Raft log.
func (a *Authority) revoked(cert *x509.Certificate) (revoked, certain bool) {
	for _, k := range a.node.node().Keyrings() {
		if revoked, certain = k.Revoked(cert); revoked {
			break
		}
	}
	return revoked, certain
}

// CheckRevoked is like [Authority.Revoked], and is meant to be called for each request. It normally returns at once.
// After [Authority.RevokeAll], however, an unknown certificate may be either revoked or newly issued, so CheckRevoked
// catches up with the leader to find out. As a side effect, both methods add valid certificates issued by release 0.3.0
// to the cluster's list.
//
// Like [Authority.Trusts], CheckRevoked sees every change in this node's log, even one not known to be committed.
func (a *Authority) CheckRevoked(ctx context.Context, cert *x509.Certificate) (revoked bool, err error) {
	a.node.node().Keyring.Update()
	if revoked, certain := a.revoked(cert); certain {
		return revoked, nil
	}
	// The certificate is either revoked, or was issued too recently for this node to know it. Catch up with the leader
	// to find out. If that fails, treat the certificate as revoked.
	if _, err := a.node.node().ReadAhead(ctx); err != nil { // unlike Keyring.Sync, it doesn't wait for a busy state machine
		return true, a.node.Explain(err)
	}
	a.node.node().Keyring.Update()
	if revoked, certain := a.revoked(cert); certain {
		return revoked, nil
	}
	if err := a.node.node().Keyring.Sync(ctx); err != nil { // its error says why the newer keyring can't be used
		return true, a.node.Explain(err)
	}
	return a.Revoked(cert), nil
}

// RevokeAnonymous revokes the certificates and cluster tokens issued to unauthenticated callers, and all credentials
// derived from them. A server calls it periodically on each member. It returns at once if there is nothing to do.
//
// The open callback reports whether one of this member's addresses (see [Caller.Address]) still accepts unauthenticated
// callers. Credentials issued at such an address, or by another current member, are exempt. If open is nil, none are
// exempt.
func (a *Authority) RevokeAnonymous(ctx context.Context, open func(address string) bool) error {
	return a.node.Explain(a.node.node().Keyring.RevokeAnonymous(ctx, open))
}

// Review revokes the certificates and cluster tokens that depend on a deleted or unauthorized user:
//
//   - the certificates of a user other than root who existed at an earlier call, and no longer does;
//   - once authentication is enabled, all credentials derived from a caller without the role root; see [pki.Origin].
//
// users must return the users that this node has applied. A server calls Review on each member, whenever the users or
// [pki.Trust.Version] have changed. It returns at once if there is nothing to do.
func (a *Authority) Review(ctx context.Context, users func() trust.Users) error {
	return a.node.Explain(a.node.node().Keyring.Review(ctx, users))
}

// Unauthorized reports whether [Authority.Review] would revoke a verified client certificate, or its signing cluster
// token, because it was obtained without the root role. A server refuses such a certificate without waiting for the
// revocation.
func (a *Authority) Unauthorized(cert *x509.Certificate, users trust.Users) bool {
	return slices.ContainsFunc(a.node.node().Keyrings(), func(k *trust.Keyring) bool { return k.Unauthorized(cert, users) })
}

// RevokeUser revokes all certificates of a user other than root, and what they have obtained without the role root. A
// server calls it before deleting the user, so that the certificates can't authenticate a later user with that name.
func (a *Authority) RevokeUser(ctx context.Context, name string) error {
	return a.node.Explain(a.node.node().Keyring.RevokeUser(ctx, name))
}

// ProveToken returns a proof that the sender of request has a cluster token, for a connection on which [TokenTLS] can't
// be used. The proof doesn't reveal the token. Whoever sees it can repeat the same request. Errors: ErrConfig if the
// token can't be parsed.
func ProveToken(token string, request []byte) (proof string, err error) {
	t, err := startup.ParseToken(token)
	if err != nil {
		return "", err
	}
	return t.Prove(request), nil
}

// ProvenToken verifies a proof that [ProveToken] created for request, and returns the ID of the cluster token used. It
// returns "" if the proof or the token is invalid.
func (a *Authority) ProvenToken(request []byte, proof string) (id string) {
	a.node.node().Keyring.Update()
	return a.Keyring.Proven(request, proof)
}

// Trusts reports whether root, the last certificate in a client's verified chain, is still trusted. It returns false if
// root belongs to a retired authority, or to a revoked or expired token. Such a change takes effect as soon as it is in
// this node's log. A server calls Trusts to decide which open connections to close.
func (a *Authority) Trusts(root *x509.Certificate) bool {
	return !slices.ContainsFunc(a.node.node().Keyrings(), func(k *trust.Keyring) bool { return !k.Trusts(root) })
}

// TokenTLS returns a client TLS configuration derived from a cluster token, so the client needs no certificate files.
// The client uses the token to verify the server, and presents a certificate with the common name "root". The server
// must use [trust.Keyring.ServerCredentials], and must receive the configuration's ServerName unchanged.
// Errors: ErrConfig if the token is invalid or has expired.
func TokenTLS(token string) (*tls.Config, error) {
	t, err := startup.ParseToken(token)
	if err != nil {
		return nil, err
	}
	if err := t.CheckExpiry(time.Now()); err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	return t.ClientConfig(), nil
}
