package trust

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/pki"
)

// This file records who obtained each certificate or cluster token, and revokes those of anonymous callers.

// tokenOfCertificate returns the ID of the cluster token that has signed a verified certificate; see
// [Token.ClientConfig].
func tokenOfCertificate(leaf *x509.Certificate) (id string, ok bool) {
	return strings.CutPrefix(leaf.Issuer.CommonName, "muster "+forAdministrators+" ")
}

// OriginOfCertificate returns the origin to record for a new certificate or cluster token whose requester presented the
// given certificate. The own argument is the ID of this member's cluster token, and isRoot says whether the requester
// has the root role. It fails if the certificate has expired or been revoked, or is an application's.
func (r *Record) OriginOfCertificate(leaf *x509.Certificate, own string, isRoot bool, now time.Time) (origin pki.Origin, err error) {
	if id, ok := tokenOfCertificate(leaf); ok {
		return r.OriginOfToken(id, own)
	}
	user := leaf.Subject.CommonName
	isRoot = isRoot || user == root
	if !strings.HasPrefix(leaf.Issuer.CommonName, authorityPrefix) { // the operator's own authority has signed it
		if !isRoot {
			return origin, errApplication(user)
		}
		return OriginOfUser(user), nil
	}
	if r.signerOf(leaf) == "" {
		return origin, errForeign
	}
	if now.After(leaf.NotAfter) { // the list may have dropped its entry, and so its origin
		return origin, errExpired
	}
	if r.revokes(leaf) {
		return origin, ErrRevoked
	}
	if user == "" {
		return origin, errProxy
	}
	if !isRoot {
		return origin, errApplication(user)
	}
	s := serialOf(leaf.SerialNumber)
	// The new credential inherits the origin of the caller's certificate, which says who first obtained it. Otherwise
	// an anonymous caller could use its certificate to get another one that RevokeAnonymous doesn't find.
	if c := r.certificate(s); c != nil {
		origin = c.Origin
	}
	origin.By = "certificate " + s.String()
	return origin, nil
}

// TokenOf returns the ID of the cluster token that has signed a verified certificate, or "".
func TokenOf(leaf *x509.Certificate) string {
	if id, ok := tokenOfCertificate(leaf); ok {
		return id
	}
	return ""
}

// OriginOfToken is like [Record.OriginOfCertificate], for a caller who has authenticated with the cluster token that
// has the given ID.
func (r *Record) OriginOfToken(id, own string) (origin pki.Origin, err error) {
	switch t := r.token(id); {
	case t != nil && t.Revoked:
		return origin, errors.New("the token " + id + " was revoked")
	case t != nil:
		origin = t.Origin
	case id != own: // the record has dropped the token, and so its origin
		return origin, errors.New("the token " + id + " has expired")
	}
	origin.By = "token " + id
	return origin, nil
}

// OriginOfUser returns an origin that names the given user. An origin is stored with a certificate or cluster token,
// and says who obtained it.
func OriginOfUser(name string) pki.Origin {
	const maxName = 255 // the name becomes part of the record
	return pki.Origin{By: "user " + name[:min(len(name), maxName)]}
}

// anonymous returns the distinct origins (member and address) of the unrevoked certificates and cluster tokens that
// were issued to anonymous callers.
func (r *Record) anonymous() (origins []pki.Origin) {
	add := func(o pki.Origin, revoked bool) {
		if o.By = ""; o.Anonymous() && !revoked && !slices.Contains(origins, o) {
			origins = append(origins, o)
		}
	}
	for _, t := range r.Tokens {
		add(t.Origin, t.Revoked)
	}
	for _, c := range r.Certificates {
		add(c.Origin, c.Revoked != 0)
	}
	return origins
}

// HasAnonymous reports whether [Record.RevokeAnonymous], given the same callback, would revoke any certificate or
// cluster token.
func (k *Keyring) HasAnonymous(closed func(member, address string) bool) bool {
	return slices.ContainsFunc(k.current.Load().anonymous, func(o pki.Origin) bool { return closed(o.Member, o.Address) })
}

// RevokeAnonymous revokes the certificates and cluster tokens issued to anonymous callers, including derived ones, and
// returns their serial numbers and IDs. The closed callback selects which to revoke, by issuing member and address.
func (r *Record) RevokeAnonymous(closed func(member, address string) bool, now time.Time) (certificates, tokens []string) {
	for i := range r.Certificates {
		if c := &r.Certificates[i]; c.Revoked == 0 && c.Origin.Anonymous() && closed(c.Origin.Member, c.Origin.Address) {
			c.Revoked = now.Unix()
			certificates = append(certificates, c.Serial.String())
		}
	}
	for i := range r.Tokens {
		if t := &r.Tokens[i]; !t.Revoked && t.Origin.Anonymous() && closed(t.Origin.Member, t.Origin.Address) {
			t.Revoked, t.Secret = true, nil
			tokens = append(tokens, t.ID)
		}
	}
	return certificates, tokens
}

// Prove returns t's ID and an HMAC of request, which prove that the sender has the cluster token without revealing it.
func (t Token) Prove(request []byte) string {
	mac := hmac.New(sha256.New, t.secret.derive("requests"))
	mac.Write(request)
	return t.ID() + "." + hex.EncodeToString(mac.Sum(nil))
}

// Proven checks a proof that [Token.Prove] has made for request. It returns the ID of the cluster token that was
// used, or "" if the proof is wrong or the token is not valid.
func (k *Keyring) Proven(request []byte, proof string) (id string) {
	id, _, _ = strings.Cut(proof, ".")
	c, t := k.current.Load(), k.own
	// Check that the token is still valid. The keyring also keeps the secrets of expired tokens, and keeps this node's
	// own secret even after revocation.
	if k.tokenVerdict(c, id) != Valid {
		return ""
	}
	if known := c.record.token(id); known != nil {
		t = tokenOf(known.Secret)
	}
	// Compare in constant time, so that timing doesn't reveal the correct HMAC.
	if !hmac.Equal([]byte(t.Prove(request)), []byte(proof)) {
		return ""
	}
	return id
}
