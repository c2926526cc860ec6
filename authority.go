package muster

import (
	"context"
	"strings"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/pki"
)

// Authority manages the cluster tokens and the certificate authority of a cluster that has a [Config.Token].
// docs/operate/security.md has the threat model.
//
// The methods that take a context work on any member, need a quorum, and may be repeated. Their
// errors are those of [Node.ReadIndex], ErrUnknownOutcome, and ErrRefused as a *[RefusedError].
// They are refused while a running cluster moves to the token. The other methods never block.
type Authority struct{ node *Node }

// Authority returns the authority of the node's cluster, or nil if [Config.Token] is not set.
func (n *Node) Authority() *Authority {
	if n.run.Keyring == nil {
		return nil
	}
	return &Authority{n}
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
// A witness token replaces any unused witness tokens for the same name or address.
func (a *Authority) AddToken(ctx context.Context, token string) error {
	t, err := startup.ParseToken(token)
	if err != nil {
		return err
	}
	return a.node.Explain(a.node.node().Keyring.AddToken(ctx, t, nil))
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
// To invalidate a stolen client certificate, run `muster cert revoke`. A rotation is not enough, because the new
// authority may have signed that certificate, or may renew it.
func (a *Authority) Rotate(ctx context.Context) error {
	return a.edit(ctx, "a new authority was created", (*trust.Record).Rotate)
}

// Retire is the second step of replacing the authority: it drops the previous one. It is refused while a valid
// client certificate has not been renewed by the new authority, and has no effect if the cluster has one authority.
// Clients that know only an earlier authority still accept the cluster, so they need no restart.
//
// A member that was down during both steps has to reconnect with the cluster's first token. So if
// that token was revoked or can expire, Retire is refused while a member is down.
func (a *Authority) Retire(ctx context.Context) error {
	return a.node.Explain(a.node.node().Keyring.RetireAuthority(ctx))
}

// ForceRetire is like [Authority.Retire], but is meant for a stolen authority, and checks nothing. It locks out the
// clients that have a certificate of the previous authority, and those that know only earlier authorities. It does the
// latter also after Retire. A member that has missed the rotation needs a valid cluster token to return.
func (a *Authority) ForceRetire(ctx context.Context) error {
	return a.node.Explain(a.node.node().Keyring.ForceRetire(ctx))
}

// edit changes the cluster's trust record. The argument why is recorded with the change.
func (a *Authority) edit(ctx context.Context, why string, change trust.Edit) error {
	return a.node.Explain(a.node.node().Keyring.Edit(ctx, why, change))
}
