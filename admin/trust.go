package admin

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/pki"
)

// Trust is the response to GET /v1/trust: the authorities and the cluster tokens of a cluster that uses a token.
type Trust struct {
	Authorities []Authority     `json:"authorities"` // newest first; two between a rotation and a retirement
	Tokens      []pki.TokenInfo `json:"tokens"`      // oldest first
	Rotation    *Rotation       `json:"rotation,omitempty"`
	Version     uint64          `json:"version,omitempty"` // see [pki.Trust]; release 0.6.0 doesn't report it
}

// Rotation describes an unfinished replacement of the authority. Release 0.6.0 doesn't report it.
type Rotation struct {
	Waits string `json:"waits,omitempty"` // for people: why the old authority can't be retired yet
}

// Authority is a certificate authority of the cluster.
type Authority struct {
	Name        string `json:"name"`        // the common name, which certificates show as their issuer
	Fingerprint string `json:"fingerprint"` // the SHA-256 hash of the certificate, in hexadecimal
	Certificate string `json:"certificate"` // PEM
}

// CA returns the certificates of all authorities in PEM. Clients verify members with them.
func (t Trust) CA() (certificates string) {
	for _, a := range t.Authorities {
		certificates += a.Certificate
	}
	return certificates
}

// newToken is the body of POST /v1/trust/tokens.
type newToken struct {
	Token string `json:"token"`
}

var errNoToken = fmt.Errorf("%w: this member was started without a cluster token, "+
	"so the cluster issues no certificates; to change that, restart the members one at a time "+
	"with the token that `muster token new` prints", muster.ErrRefused)

// withAuthority returns a handler that refuses requests on a node without a cluster token, and otherwise calls f.
func (h *Handler) withAuthority(f func(context.Context, *http.Request, *private.Authority) (any, error)) adminapi.Func {
	return func(ctx context.Context, r *http.Request) (any, error) {
		if h.cfg.Authority == nil {
			return nil, errNoToken
		}
		return f(ctx, r, private.AuthorityOf(h.cfg.Authority))
	}
}

// Trust returns the authorities and the cluster tokens. It needs a quorum. See [muster.Authority.Sync].
func (c *Client) Trust(ctx context.Context) (Trust, error) { return Get[Trust](ctx, c, "/v1/trust") }

func trust(ctx context.Context, _ *http.Request, a *private.Authority) (any, error) {
	t, err := a.Sync(ctx)
	out := describeTrust(t)
	out.Version = t.Version
	if len(t.Authorities) > 1 {
		out.Rotation = new(Rotation)
		if err := a.Keyring.CheckRetire(); err != nil {
			out.Rotation.Waits = err.Error()
		}
	}
	return out, err
}

// Authorities returns the certificate authorities, newest first. Unlike [Client.Trust], it is open to all users. It
// needs a quorum.
func (c *Client) Authorities(ctx context.Context) ([]Authority, error) {
	return Get[[]Authority](ctx, c, "/v1/trust/authorities")
}

func authorities(ctx context.Context, _ *http.Request, a *private.Authority) (any, error) {
	t, err := a.Sync(ctx)
	return describeTrust(t).Authorities, err
}

func describeTrust(t pki.Trust) Trust {
	out := Trust{Authorities: []Authority{}, Tokens: append([]pki.TokenInfo{}, t.Tokens...)}
	for _, c := range t.Authorities {
		sum := sha256.Sum256(c.Raw)
		out.Authorities = append(out.Authorities, Authority{
			Fingerprint: hex.EncodeToString(sum[:]),
			Name:        c.Subject.CommonName,
			Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})),
		})
	}
	return out
}

// AddToken makes the cluster accept another cluster token. See [muster.Authority.AddToken].
func (c *Client) AddToken(ctx context.Context, token string) (Done, error) {
	return c.Post(ctx, "/v1/trust/tokens", newToken{token})
}

func addToken(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	var req newToken
	if err := adminapi.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	info, err := muster.ParseToken(req.Token)
	if err != nil {
		return nil, err
	}
	before := a.Trust().Tokens
	if err := a.For(senderOf(ctx)).AddToken(ctx, req.Token); err != nil {
		return nil, err
	}
	done := "the token " + info.ID + " was added"
	for _, t := range a.Trust().Tokens {
		if warning := originWarning(t.Origin); t.ID == info.ID && warning != "" {
			done += "; " + warning
		}
		w := t.Witness
		sameWitness := w != pki.Witness{} && (w.Name == info.Witness.Name || w.Addr == info.Witness.Addr)
		wasRevoked := slices.ContainsFunc(before, func(b pki.TokenInfo) bool { return b.ID == t.ID && b.Revoked })
		if sameWitness && t.Revoked && !wasRevoked {
			done += "; the earlier token " + t.ID + " is now revoked"
		}
	}
	return Done{Done: done}, nil
}

// RevokeToken makes the cluster refuse the cluster token with this ID. See [muster.Authority.RevokeToken].
func (c *Client) RevokeToken(ctx context.Context, id string) (Done, error) {
	return c.Post(ctx, "/v1/trust/tokens/"+url.PathEscape(id)+"/revoke", nil)
}

func revokeToken(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	return Done{Done: "the token " + r.PathValue("id") + " was revoked"}, a.RevokeToken(ctx, r.PathValue("id"))
}

// Rotate creates a new certificate authority, and keeps the old one trusted. See [muster.Authority.Rotate]. It is
// refused while an earlier rotation is unfinished.
func (c *Client) Rotate(ctx context.Context) (Done, error) {
	return c.Post(ctx, "/v1/trust/rotate", nil)
}

func rotate(ctx context.Context, _ *http.Request, a *private.Authority) (any, error) {
	t, err := a.Sync(ctx)
	if err != nil {
		return nil, err
	}
	// Refuse to rotate the certificate authority while an earlier rotation is unfinished. Rotate would do nothing, and
	// the caller would wrongly believe that the newest authority had been replaced.
	if len(t.Authorities) > 1 {
		return nil, fmt.Errorf("%w: nothing was changed, because an earlier rotation is unfinished: the certificates of %q would "+
			"outlast `muster cert retire`. Retire the old authority first. To end a stolen certificate, run `muster cert revoke`",
			muster.ErrRefused, t.Authorities[0].Subject.CommonName)
	}
	return Done{Done: "a new authority signs all certificates from now on; the old one is trusted until it is retired"}, a.Rotate(ctx)
}

// Retire makes the cluster stop trusting the old authority. It is refused if that could lock a client out. See
// [muster.Authority.Retire].
func (c *Client) Retire(ctx context.Context) (Done, error) {
	t, err := c.Trust(ctx)
	if err != nil {
		return Done{}, err
	}
	if len(t.Authorities) > 1 && t.Rotation == nil {
		return Done{}, notRetired(errors.New("the member runs release 0.6.0, which would lock running clients out. Upgrade all members"))
	}
	return c.Post(ctx, "/v1/trust/retire", nil)
}

// ForceRetire ends the old authority at once. See [muster.Authority.ForceRetire].
func (c *Client) ForceRetire(ctx context.Context) (Done, error) {
	return c.Post(ctx, "/v1/trust/retire?force=1", nil)
}

func notRetired(cause error) error {
	return fmt.Errorf("%w: the old authority was not retired, because %w. After a theft, `muster cert retire --force` ends it at once",
		muster.ErrRefused, cause)
}

// retireSafely retires the old authority, unless that could lock a client out.
func (h *Handler) retireSafely(ctx context.Context, a *private.Authority) error {
	err := a.Keyring.CheckRetire()
	if err == nil && h.cfg.CheckClients != nil {
		err = h.cfg.CheckClients(ctx)
	}
	if err != nil {
		return notRetired(err)
	}
	return a.Retire(ctx)
}

func (h *Handler) retire(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	const forced = "Clients that know only an earlier authority no longer accept the members"
	t, err := a.Sync(ctx)
	force, suffix := isSet(r, "force"), ""
	switch {
	case err != nil:
	case len(t.Authorities) < 2 && force:
		return Done{Done: "there is no old authority. " + forced}, a.ForceRetire(ctx)
	case len(t.Authorities) < 2:
		return Done{Done: "nothing was changed: there is no old authority"}, nil
	case force:
		err, suffix = a.ForceRetire(ctx), ". "+forced
	default:
		err = h.retireSafely(ctx, a)
	}
	if err != nil {
		return nil, err
	}
	valid := 0
	for _, c := range a.Keyring.Certificates().Certificates {
		if !c.Revoked {
			valid++
		}
	}
	return Done{Done: fmt.Sprintf("the old authority was retired: %q. The certificates that %q has issued or renewed stay valid (%d listed)",
		t.Authorities[1].Subject.CommonName, t.Authorities[0].Subject.CommonName, valid) + suffix}, nil
}
