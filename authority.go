package muster

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/pki"
)

// Authority manages the cluster tokens and the certificates of a cluster that has a [Config.Token]. docs/operate/security.md
// has the threat model.
//
// The methods that take a context work on any member, need a quorum, and may be repeated. Their
// errors are those of [Node.ReadIndex], ErrUnknownOutcome, and ErrRefused as a *[RefusedError].
// They are refused while a running cluster moves to the token. The other methods never block.
type Authority struct {
	node    *Node
	keyring *trust.Keyring
	caller  Caller // see For
}

// Authority returns the authority of the node's cluster, or nil if [Config.Token] is not set.
func (n *Node) Authority() *Authority {
	if n.run.keyring == nil {
		return nil
	}
	return &Authority{node: n, keyring: n.run.keyring}
}

// Trust returns the authorities and the cluster tokens that this node knows.
func (a *Authority) Trust() pki.Trust { return a.node.node().Keyring.Trust() }

// Sync is like [Authority.Trust], but waits until the cluster has a certificate authority. The result reflects all
// changes that were committed before the call.
func (a *Authority) Sync(ctx context.Context) (pki.Trust, error) {
	if err := a.node.node().Keyring.Sync(ctx); err != nil {
		return pki.Trust{}, a.node.Explain(err)
	}
	return a.Trust(), nil
}

// AddToken makes a token from [NewToken] or [NewWitnessToken] valid for this cluster. At most 64 tokens are valid at a
// time. It returns ErrConfig if the token can't be parsed.
//
// A witness token replaces any unused witness tokens for the same name or address. All members must be running when the
// cluster's first witness token is added.
func (a *Authority) AddToken(ctx context.Context, token string) error {
	t, err := parseToken(token)
	if err != nil {
		return err
	}
	keeper := a.node.node().Keyring
	if err := keeper.PrepareWitness(ctx, t); err != nil {
		return a.node.Explain(err)
	}
	return a.edit(ctx, "the token "+t.ID()+" was added", func(r *trust.Record) (bool, error) {
		// Check the caller's credentials in the same atomic update that adds the token, so that they can't be revoked
		// in between.
		origin, err := a.origin(r)
		if err != nil {
			return false, err
		}
		if !trust.EndOf(a.caller.Certificate).IsZero() { // a node that joins with the token would stay
			return false, errors.New("a certificate with an end can't add cluster tokens")
		}
		keeper.RevokeReplaced(r, t)
		return r.AddToken(t, origin, a.keyring.Clock.Now())
	})
}

// RevokeToken makes the cluster token with the given ID invalid for good. Members that have joined with it stay
// members.
func (a *Authority) RevokeToken(ctx context.Context, id string) error {
	id = strings.ToLower(strings.TrimSpace(id))
	return a.edit(ctx, "the token "+id+" was revoked", func(r *trust.Record) (bool, error) {
		return r.RevokeToken(id)
	})
}

// Rotate is the first step of replacing the certificate authority. A new authority signs from now on. The previous
// authority stays trusted, and clients that know only that one still accept the cluster. Rotate has no effect while the
// cluster has two authorities.
//
// To invalidate a stolen certificate, use [Authority.Revoke]. A rotation is not enough, because the new authority may
// have signed that certificate, or may renew it.
func (a *Authority) Rotate(ctx context.Context) error {
	return a.edit(ctx, "a new authority was created", (*trust.Record).Rotate)
}

// Retire is the second step of replacing the authority: it drops the previous one. It is refused
// while [Authority.CheckRetire] fails, and has no effect if the cluster has one authority. Clients
// that know only an earlier authority still accept the cluster, so they need no restart.
//
// A member that was down during both steps has to reconnect with the cluster's first token. So if
// that token was revoked or can expire, Retire is refused while a member is down.
func (a *Authority) Retire(ctx context.Context) error {
	return a.node.Explain(a.node.node().Keyring.RetireAuthority(ctx))
}

// CheckRetire returns an error if [Authority.Retire] could lock a client out. Above all, it names the valid
// certificates that the new authority has not renewed. It can't tell whether clients have loaded their renewals.
func (a *Authority) CheckRetire() error { return a.keyring.CheckRetire() }

// ForceRetire is like [Authority.Retire], but is meant for a stolen authority, and checks nothing. It locks out the
// clients that have a certificate of the previous authority, and those that know only earlier authorities. It does the
// latter also after Retire. A member that has missed the rotation needs a valid cluster token to return.
func (a *Authority) ForceRetire(ctx context.Context) error {
	return a.node.Explain(a.node.node().Keyring.ForceRetire(ctx))
}

// ServerCredentials returns the credentials for one connection to a port on which the program
// serves clients. serverName is the name that the client has sent ([tls.ClientHelloInfo]). The
// certificate is valid for hosts, which are names and IP addresses, and is renewed like a
// member's. Roots verifies the certificates of [Authority.Issue].
//
// If the client uses [TokenTLS], the certificate and the roots come from its token instead.
// Other clients get an untrusted certificate and no roots until the cluster has an authority.
func (a *Authority) ServerCredentials(serverName string, hosts []string) (pki.Credentials, error) {
	return a.keyring.ServerCredentials(serverName, hosts)
}

// CheckServerName returns an error if serverName, from a TLS handshake, shows that the client uses [TokenTLS] with a
// cluster token that is unknown, revoked or expired. Such a client aborts the handshake itself, so the server must call
// CheckServerName if it wants to record the failed attempt.
func (a *Authority) CheckServerName(serverName string) error {
	return a.keyring.CheckServerName(serverName)
}

// Trusts reports whether root, the last certificate in a client's verified chain, is still trusted. It returns false if
// root belongs to a retired authority, or to a revoked or expired token. Such a change takes effect as soon as it is in
// this node's log. A server calls Trusts to decide which open connections to close.
func (a *Authority) Trusts(root *x509.Certificate) bool {
	return !slices.ContainsFunc(a.node.node().Keyrings(), func(k *trust.Keyring) bool { return !k.Trusts(root) })
}

// edit changes the cluster's trust record. The argument why is recorded with the change.
func (a *Authority) edit(ctx context.Context, why string, change trust.Edit) error {
	return a.node.Explain(a.node.node().Keyring.Edit(ctx, why, change))
}
