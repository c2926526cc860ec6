package admin

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/pki"
)

// certificateRequest is the body of POST /v1/trust/certificates.
type certificateRequest struct {
	User      string        `json:"user"`
	PublicKey string        `json:"public_key"` // PEM, of the type PUBLIC KEY
	TTL       time.Duration `json:"ttl_ns"`
	MaxTTL    time.Duration `json:"max_ttl_ns,omitempty"` // see [pki.Terms], also for Proxy
	Proxy     bool          `json:"proxy,omitempty"`
}

// Certificate is the response to POST /v1/trust/certificates, and to a renewal.
type Certificate struct {
	Done        string    `json:"done"`        // what was done, for people
	Certificate string    `json:"certificate"` // the chain in PEM
	CA          string    `json:"cacert"`      // see [Trust.CA]
	Expires     time.Time `json:"expires"`
	Serial      string    `json:"serial"`            // in hexadecimal
	Warning     string    `json:"warning,omitempty"` // for people: the certificate will be revoked before it expires
	Ends        time.Time `json:"ends,omitzero"`     // no renewal is valid after it
}

// Revocation is the response to POST /v1/trust/certificates/{serial}/revoke.
type Revocation struct {
	Done    string              `json:"done"` // what was done, for people
	Revoked pki.CertificateInfo `json:"revoked"`
	// Certificates (serial numbers) and Tokens (cluster token IDs) list the credentials that were revoked too,
	// because they were obtained with the certificate, directly or through others.
	Certificates []string `json:"certificates,omitempty"`
	Tokens       []string `json:"tokens,omitempty"`
}

// revocationRequest is the body of POST /v1/trust/certificates/{serial}/revoke.
type revocationRequest struct {
	Certificate string `json:"certificate,omitempty"` // PEM
	Unlisted    bool   `json:"unlisted,omitempty"`
}

// senderOf describes the sender of a request for [private.Authority.For].
func senderOf(ctx context.Context) private.Caller {
	c, known := adminapi.CallerOf(ctx)
	// Record the address on which this member accepted the request. Credentials that an anonymous caller obtains are
	// revoked when that address stops allowing anonymous access. Skip clients in the server's own process, which are
	// trusted without credentials.
	if local, ok := ctx.Value(http.LocalAddrContextKey).(net.Addr); ok && known && local.Network() != "in-process" {
		c.Address = local.String()
	}
	return c
}

// originWarning returns a warning if a new certificate or cluster token may later be revoked because of who requested
// it. Otherwise it returns "".
func originWarning(o pki.Origin) string {
	switch {
	case o.Anonymous():
		return "it goes back to a request without credentials, so it is revoked when " + o.Address +
			" no longer admits such requests: when that address is dropped or gets TLS, or when authentication is enabled"
	case o.Via != "":
		return "it is revoked when authentication is enabled, unless the users whose certificates have obtained it " +
			"have the role root by then: " + o.Via
	}
	return ""
}

// Issue returns a client certificate for a user.
func (c *Client) Issue(ctx context.Context, user string, key crypto.PublicKey, ttl time.Duration) (issued Certificate, err error) {
	return c.IssueWith(ctx, key, pki.Terms{User: user, TTL: ttl})
}

// IssueWith returns a client certificate on the given terms.
func (c *Client) IssueWith(ctx context.Context, key crypto.PublicKey, t pki.Terms) (issued Certificate, err error) {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return issued, err
	}
	req := certificateRequest{User: t.User, TTL: t.TTL, MaxTTL: t.MaxTTL, Proxy: t.Proxy}
	req.PublicKey = string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	return Post[Certificate](ctx, c, "/v1/trust/certificates", req)
}

func (h *Handler) issue(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	if h.cfg.RefuseIssue != nil {
		return nil, h.cfg.RefuseIssue
	}
	var req certificateRequest
	if err := adminapi.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	block, _ := pem.Decode([]byte(req.PublicKey))
	if block == nil || req.User == "" && !req.Proxy || req.TTL <= 0 {
		return nil, fmt.Errorf("%w: want a JSON object with user, public_key in PEM, and a positive ttl_ns", muster.ErrConfig)
	}
	key, err := x509.ParsePKIXPublicKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%w: public_key is not a public key, as `openssl pkey -pubout` prints it", muster.ErrConfig)
	}
	terms := pki.Terms{User: req.User, Proxy: req.Proxy, TTL: req.TTL, MaxTTL: req.MaxTTL}
	chain, err := a.For(senderOf(ctx)).Issue(ctx, key, terms)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	return describeCertificate(a, chain, "issued")
}

// Renew returns a new certificate in place of the one that the client shows in the TLS handshake. It has the
// same key.
func (c *Client) Renew(ctx context.Context) (Certificate, error) {
	return Post[Certificate](ctx, c, "/v1/trust/renew", nil)
}

func renew(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, fmt.Errorf("%w: a certificate can be renewed only over a TLS connection that uses it", muster.ErrRefused)
	}
	chain, err := a.Renew(ctx, r.TLS.PeerCertificates[0])
	if err != nil {
		return nil, fmt.Errorf("renew the certificate: %w", err)
	}
	return describeCertificate(a, chain, "renewed")
}

// describeCertificate returns the response for a new certificate. verb is "issued" or "renewed".
func describeCertificate(a *private.Authority, chain []byte, verb string) (out Certificate, err error) {
	leaf, err := parseLeaf(chain)
	if err != nil {
		return out, err
	}
	out = Certificate{
		Certificate: string(chain),
		CA:          describeTrust(a.Trust()).CA(),
		Expires:     leaf.NotAfter,
		Serial:      fmt.Sprintf("%X", leaf.SerialNumber.Bytes()),
	}
	out.Done = fmt.Sprintf("the certificate %s was %s for %s, and is valid until %s",
		out.Serial, verb, cmp.Or(leaf.Subject.CommonName, "a proxy"), leaf.NotAfter.Format(time.RFC3339))
	listed := a.Keyring.Certificates().Certificates
	if i := slices.IndexFunc(listed, func(c pki.CertificateInfo) bool { return c.Includes(out.Serial) }); i >= 0 {
		out.Warning, out.Ends = originWarning(listed[i].Origin), listed[i].Ends
	}
	return out, nil
}

// parseLeaf returns the first certificate of a chain in PEM.
func parseLeaf(chain []byte) (*x509.Certificate, error) {
	if block, _ := pem.Decode(chain); block != nil {
		if leaf, err := x509.ParseCertificate(block.Bytes); err == nil {
			return leaf, nil
		}
	}
	return nil, fmt.Errorf("%w: want a certificate in PEM", muster.ErrConfig)
}

// Certificates returns the client certificates that have not expired. It needs a quorum.
func (c *Client) Certificates(ctx context.Context) (pki.Certificates, error) {
	return Get[pki.Certificates](ctx, c, "/v1/trust/certificates")
}

func certificates(ctx context.Context, _ *http.Request, a *private.Authority) (any, error) {
	_, err := a.Sync(ctx)
	return a.Keyring.Certificates(), err
}

// Revoke revokes a client certificate with all its renewals.
func (c *Client) Revoke(ctx context.Context, cert *x509.Certificate) (Revocation, error) {
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
	return c.revoke(ctx, cert.SerialNumber, revocationRequest{Certificate: string(text)})
}

// RevokeSerial is like [Client.Revoke] for a serial number.
func (c *Client) RevokeSerial(ctx context.Context, serial *big.Int, unlisted bool) (Revocation, error) {
	return c.revoke(ctx, serial, revocationRequest{Unlisted: unlisted})
}

func (c *Client) revoke(ctx context.Context, serial *big.Int, req revocationRequest) (Revocation, error) {
	return Post[Revocation](ctx, c, fmt.Sprintf("/v1/trust/certificates/%X/revoke", serial), req)
}

func (h *Handler) revokeCertificate(ctx context.Context, r *http.Request, a *private.Authority) (any, error) {
	var req revocationRequest
	if err := adminapi.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	serial, ok := new(big.Int).SetString(r.PathValue("serial"), 16)
	if !ok {
		return nil, fmt.Errorf("%w: want a serial number in hexadecimal", muster.ErrConfig)
	}
	a = a.For(senderOf(ctx))
	revoke := func() (private.Revocation, error) { return a.RevokeSerial(ctx, serial, req.Unlisted) }
	if req.Certificate != "" {
		cert, err := parseLeaf([]byte(req.Certificate))
		if err != nil || cert.SerialNumber.Cmp(serial) != 0 {
			return nil, fmt.Errorf("%w: certificate must be in PEM, and have the serial number of the path", muster.ErrConfig)
		}
		revoke = func() (private.Revocation, error) { return a.Revoke(ctx, cert) }
	}
	info, err := revoke()
	if err != nil {
		return nil, err
	}
	out := Revocation{Revoked: info.CertificateInfo, Certificates: info.Certificates, Tokens: info.Tokens}
	out.Done = fmt.Sprintf("the certificate %X of %s was revoked, with all its renewals", serial.Bytes(), cmp.Or(info.User, "a proxy"))
	if info.User == "" && !info.Proxy {
		out.Done = fmt.Sprintf("the serial number %X was revoked; the cluster can't tell whether a certificate has it", serial.Bytes())
	}
	out.Done += alsoRevoked(out.Certificates, out.Tokens) + h.silentMembers(ctx)
	return out, nil
}

// alsoRevoked returns a message suffix naming the credentials that were revoked together with a certificate.
func alsoRevoked(certificates, tokens []string) (text string) {
	if len(certificates) > 0 {
		text += ". These certificates were obtained with it, and were revoked too: " + strings.Join(certificates, ", ")
	}
	if len(tokens) > 0 {
		text += ". These cluster tokens were obtained with a revoked certificate, and were revoked too: " + strings.Join(tokens, ", ") +
			". Nodes that have joined with them stay members, so check `muster members`"
	}
	return text
}

// RevokeAll revokes all client certificates.
func (c *Client) RevokeAll(ctx context.Context) (Done, error) {
	return c.Post(ctx, "/v1/trust/certificates/revoke-all", nil)
}

func (h *Handler) revokeAll(ctx context.Context, _ *http.Request, a *private.Authority) (any, error) {
	before, err := a.Sync(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.For(senderOf(ctx)).RevokeAll(ctx); err != nil {
		return nil, err
	}
	var tokens []string
	for _, t := range a.Trust().Tokens {
		if t.Revoked && slices.ContainsFunc(before.Tokens, func(b pki.TokenInfo) bool { return b.ID == t.ID && !b.Revoked }) {
			tokens = append(tokens, t.ID)
		}
	}
	const done = "all client certificates were revoked; passwords stay valid"
	return Done{Done: done + alsoRevoked(nil, tokens) + h.silentMembers(ctx)}, nil
}

// silentMembers returns a message suffix naming the unresponsive members, which may have missed a certificate
// revocation. It returns "" if all members respond.
func (h *Handler) silentMembers(ctx context.Context) string {
	var names []string
	for _, m := range h.ClusterStatus(ctx).Members {
		if m.Err != "" {
			names = append(names, m.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return ". These members don't respond, and enforce that only when they have caught up: " + strings.Join(names, ", ")
}
