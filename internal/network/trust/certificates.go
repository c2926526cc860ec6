package trust

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
)

// This file has the list of client certificates, and their renewal and revocation.

// serial is the serial number of a client certificate. In certificates from release 0.3.0, all its bytes are random.
type serial []byte

const serialBytes = 20

// family is the prefix of a serial number that a client certificate shares with all its renewals.
type family [12]byte

// serialOf returns the serial number n padded to serialBytes, or nil if the cluster can't have issued such a number.
func serialOf(n *big.Int) serial {
	if n == nil || n.Sign() <= 0 || n.BitLen() >= 8*serialBytes || n.BitLen() <= 8*(serialBytes-len(family{})) {
		return nil
	}
	return n.FillBytes(make(serial, serialBytes))
}

// newSerial returns a serial number that begins with prefix, and continues with random bytes.
func newSerial(prefix []byte) serial {
	s := make(serial, serialBytes)
	_, _ = rand.Read(s)     // never fails
	s[0] = s[0]&0x3f | 0x40 // positive, and without a leading zero
	copy(s, prefix)
	return s
}

func (s serial) family() (f family) {
	copy(f[:], s)
	return f
}

// String returns s as openssl prints it.
func (s serial) String() string { return fmt.Sprintf("%X", new(big.Int).SetBytes(s).Bytes()) }

// certificate is the trust record's entry for a client certificate and all its renewals. It describes the newest of
// them. The JSON keys are short because each change replicates the whole trust record.
type certificate struct {
	Serial    serial     `json:"s"`
	User      string     `json:"u,omitempty"`
	Issued    int64      `json:"i,omitempty"` // Unix time, like Expires and Revoked
	Expires   int64      `json:"e,omitempty"` // 0: unknown
	Revoked   int64      `json:"r,omitempty"` // 0: not revoked
	Authority string     `json:"a"`
	Renewals  int        `json:"n,omitempty"`
	Origin    pki.Origin `json:"o,omitzero"`
	HadUser   bool       `json:"h,omitempty"` // User has existed since the certificate was issued
	Ends      time.Time  `json:"z,omitzero"`  // no renewal is valid after it; zero: none
	Proxy     bool       `json:"p,omitempty"`
	Retired   bool       `json:"x,omitempty"` // Authority was retired; see [Record.ancestors]
}

func (c certificate) info() pki.CertificateInfo {
	out := pki.CertificateInfo{
		Serial:    c.Serial.String(),
		User:      c.User,
		Authority: c.Authority,
		Renewals:  c.Renewals,
		Revoked:   c.Revoked != 0,
		Origin:    c.Origin,
		Ends:      c.Ends,
		Proxy:     c.Proxy,
	}
	if c.Expires != 0 {
		out.Issued, out.Expires = time.Unix(c.Issued, 0).UTC(), time.Unix(c.Expires, 0).UTC()
	}
	return out
}

func (c certificate) expired(now time.Time) bool { return c.Expires != 0 && now.Unix() > c.Expires }

// valid reports whether the newest renewal of c is accepted.
func (c certificate) valid(now time.Time) bool {
	return c.Revoked == 0 && !c.expired(now) && !c.Retired
}

// entryOf returns the trust record's entry for a client certificate that the authority with the given ID has signed.
func entryOf(leaf *x509.Certificate, authorityID string) certificate {
	return certificate{
		Serial:    serialOf(leaf.SerialNumber),
		User:      leaf.Subject.CommonName,
		Issued:    leaf.NotBefore.Add(clientBackdating).Unix(),
		Expires:   leaf.NotAfter.Unix(),
		Authority: authorityID,
		Ends:      EndOf(leaf),
		Proxy:     leaf.Subject.CommonName == "",
	}
}

// dropExpired removes expired client certificates from the trust record. A revoked certificate is kept until any
// renewal of it would have expired too.
func (r *Record) dropExpired(now time.Time) {
	ancestors := r.ancestors(now)
	r.Certificates = slices.DeleteFunc(r.Certificates, func(c certificate) bool {
		if ancestors[credential{family: c.Serial.family()}] {
			return false
		}
		if c.Revoked == 0 || c.Expires == 0 || c.Retired {
			return c.expired(now) || c.Retired
		}
		// There may be an unrecorded renewal from just before the revocation. Keep the entry until that renewal would
		// have expired, plus a day to allow for clock skew.
		return now.Add(-nodeBackdating).Unix() > max(c.Revoked, c.Issued)+c.Expires-c.Issued
	})
}

// certificate returns the trust record's entry for the client certificate with the serial number s, or nil. A
// certificate and its renewals have the same entry.
func (r *Record) certificate(s serial) *certificate {
	f := s.family()
	if i := slices.IndexFunc(r.Certificates, func(c certificate) bool { return c.Serial.family() == f }); i >= 0 {
		return &r.Certificates[i]
	}
	return nil
}

// The trust record lists at most maxCertificates client certificates, whose string fields total at most maxTextBytes in
// JSON. That keeps the encrypted record below 4 MiB, half the size limit of a message between members.
const (
	maxCertificates = 10_000
	maxTextBytes    = 1 << 20
)

// checkRoom returns an error if the trust record can't list another client certificate.
func (r *Record) checkRoom() error {
	var text []byte
	for _, c := range r.Certificates {
		text = append(text, c.User+c.Origin.By+c.Origin.Address+c.Origin.Via...)
	}
	const maxEscape = len(`\u0000`)
	fits := maxEscape*len(text) < maxTextBytes || len(must(json.Marshal(string(text)))) < maxTextBytes
	if fits && len(r.Certificates) < maxCertificates {
		return nil
	}
	return wording.Errorf("the cluster has %d client certificates that have not expired, which is the limit; "+
		"`muster cert renew` adds none, and `muster cert revoke --all` ends them all", len(r.Certificates))
}

// Issue signs a client certificate on the terms t, adds it to the trust record, and returns its PEM-encoded chain.
// Neither the certificate nor its renewals can outlive the given deadline (latest) or t.MaxTTL. For both, zero means no
// limit.
func (r *Record) Issue(key crypto.PublicKey, t pki.Terms, origin pki.Origin, latest, now time.Time) ([]byte, error) {
	if err := r.checkRoom(); err != nil {
		return nil, err
	}
	c := certificate{Serial: newSerial(nil), User: t.User, Proxy: t.Proxy, Origin: origin, Ends: latest}
	if end := now.Add(t.MaxTTL).UTC().Truncate(time.Second); t.MaxTTL > 0 && (latest.IsZero() || end.Before(latest)) {
		c.Ends = end
	}
	chain, err := r.sign(&c, key, t.TTL, now)
	if err == nil {
		r.Certificates = append(r.Certificates, c)
	}
	return chain, err
}

// Renew signs a new client certificate with the same user, key and lifetime as leaf, and returns it with its chain in
// PEM. It expires no later than leaf's renewal deadline (see [EndOf]). Revoking either certificate revokes both.
func (r *Record) Renew(leaf *x509.Certificate, now time.Time) ([]byte, error) {
	// Check leaf again, because the trust record may have changed since the TLS handshake. This edit commits only if
	// the record doesn't change again, so a revoked certificate can never be renewed.
	authorityID := r.signerOf(leaf)
	switch {
	case authorityID == "":
		return nil, errForeign
	case now.After(leaf.NotAfter):
		return nil, errExpired
	case r.revokes(leaf):
		return nil, ErrRevoked
	}
	old := entryOf(leaf, authorityID)
	listed, next := r.certificate(old.Serial), old
	if listed != nil {
		// Keep the record of who obtained the certificate, so that renewing it doesn't evade RevokeAnonymous.
		next = *listed
	} else if err := r.checkRoom(); err != nil {
		return nil, err
	}
	// Keep the serial number's prefix, so that revoking a stolen certificate also revokes the thief's renewals.
	f := old.Serial.family()
	next.Serial = newSerial(f[:])
	next.Renewals++
	chain, err := r.sign(&next, leaf.PublicKey, time.Duration(old.Expires-old.Issued)*time.Second, now)
	switch {
	case err != nil:
		return nil, err
	case listed == nil:
		r.Certificates = append(r.Certificates, next)
	default:
		next.Expires = max(next.Expires, listed.Expires) // the clock of another member may be ahead
		*listed = next
	}
	return chain, nil
}

// sign issues a certificate for c.User with serial number c.Serial. It sets c.Issued, c.Expires and c.Authority.
func (r *Record) sign(c *certificate, key crypto.PublicKey, ttl time.Duration, now time.Time) (chain []byte, err error) {
	s, err := r.Authorities[0].clientSigner()
	if err != nil {
		return nil, err
	}
	template := leafTemplate(c.User, now.Add(-clientBackdating), now.Add(ttl), x509.ExtKeyUsageClientAuth)
	if !c.Ends.IsZero() && c.Ends.Before(template.NotAfter) {
		template.NotAfter = c.Ends
	}
	template.Subject.OrganizationalUnit = c.units()
	template.SerialNumber = new(big.Int).SetBytes(c.Serial)
	der, err := s.sign(template, key)
	if err != nil {
		return nil, fmt.Errorf("the certificate can't be issued: %w", err)
	}
	c.Issued, c.Expires, c.Authority = now.Unix(), template.NotAfter.Unix(), r.NewestIssuer()
	for _, der := range append([][]byte{der}, r.Authorities[0].crossChain()...) { // a server may know only an earlier authority
		chain = append(chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return chain, nil
}

// ErrRevoked is the error for a client certificate that was revoked.
var ErrRevoked = errors.New("the client certificate was revoked")

var errExpired = errors.New("the certificate has expired")

var errForeign = errors.New("the certificate is not a client certificate of this cluster, or its authority was retired")

// signerOf returns the ID of the authority that has signed the client certificate leaf, or "" if none has.
func (r *Record) signerOf(leaf *x509.Certificate) string {
	// Require the ClientAuth usage. The same CA signs server certificates, which must not be renewed as client ones.
	if serialOf(leaf.SerialNumber) == nil || !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth) {
		return ""
	}
	for _, a := range r.Authorities {
		if root, err := x509.ParseCertificate(a.Cert); err == nil && leaf.CheckSignatureFrom(root) == nil {
			return a.Secret.id()
		}
	}
	return ""
}

// revokes reports whether the trust record revokes a client certificate that one of its authorities has signed.
func (r *Record) revokes(leaf *x509.Certificate) bool {
	if c := r.certificate(serialOf(leaf.SerialNumber)); c != nil {
		return c.Revoked != 0
	}
	return r.revokesUnlisted(leaf.Subject.CommonName)
}

// RevokeSerial revokes the client certificate with serial number n and all its renewals, and returns details of the
// newest. If the trust record doesn't list the certificate, RevokeSerial fails unless the unlisted argument is true.
func (r *Record) RevokeSerial(n *big.Int, unlisted bool, now time.Time) (info pki.CertificateInfo, changed bool, err error) {
	s := serialOf(n)
	if s == nil {
		return info, false, wording.Errorf("this is not the serial number of a client certificate; `muster cert list` shows them")
	}
	c := r.certificate(s)
	// Reject an unknown serial number. Otherwise a typo would report success and leave the certificate valid.
	if c == nil && !unlisted && !r.ancestors(now)[credential{family: s.family()}] {
		return info, false, wording.Errorf("no listed certificate has this serial number: it is mistyped, has ended already, " +
			"or was issued by release 0.3.0 or shortly before a restore. " +
			"In the last two cases, name the certificate's file, or add {revoke --unlisted}")
	}
	if c == nil {
		// The certificate's expiry is unknown, so keep its entry until the current certificate authority is retired.
		r.Certificates = append(r.Certificates, certificate{Serial: s, Authority: r.NewestIssuer()})
		c = &r.Certificates[len(r.Certificates)-1]
	}
	if changed = c.Revoked == 0; changed {
		c.Revoked = now.Unix()
	}
	return c.info(), changed, nil
}

// Revoke revokes the given client certificate and all its renewals. The certificate must either be listed in the trust
// record or be signed by one of the cluster's CAs.
func (r *Record) Revoke(leaf *x509.Certificate, now time.Time) (info pki.CertificateInfo, changed bool, err error) {
	if r.certificate(serialOf(leaf.SerialNumber)) == nil {
		authorityID := r.signerOf(leaf)
		if authorityID == "" {
			return info, false, errForeign
		}
		// Skip checkRoom, so that a certificate can be revoked even if the list of certificates is full.
		r.Certificates = append(r.Certificates, entryOf(leaf, authorityID))
	}
	return r.RevokeSerial(leaf.SerialNumber, false, now)
}

// RevokeAll revokes every client certificate, even those that r doesn't list, and the cluster tokens that were
// obtained with one. See [Record.RevokeObtained] for own.
func (r *Record) RevokeAll(own string, now time.Time) (changed bool) {
	_, tokens := r.revokeDescendants(own, now, func(o pki.Origin) bool { return parentOf(o).family != family{} || o.Via != "" })
	changed = !r.OnlyListed || len(r.Certificates)+len(tokens) > 0
	// Clear the list and accept only listed certificates from now on. That also revokes those that were never listed.
	r.Certificates, r.OnlyListed, r.RevokedAll = nil, true, max(r.RevokedAll+1, now.UnixNano())
	return changed
}

// indexCertificates fills the fields of c that are derived from the client certificates in its trust record.
func (c *keys) indexCertificates() {
	r := c.record
	c.certificates, c.anonymous = make(map[family]*certificate, len(r.Certificates)), r.anonymous()
	for i, entry := range r.Certificates {
		c.certificates[entry.Serial.family()] = &r.Certificates[i]
	}
}

// incomplete reports whether the trust record may lack an entry for a valid client certificate.
func (r *Record) incomplete() bool {
	return !r.OnlyListed && slices.ContainsFunc(r.Authorities, func(a authority) bool { return !a.allListed() })
}

// Certificates returns the client certificates that have not expired.
func (k *Keyring) Certificates() pki.Certificates {
	r, now := k.current.Load().record, k.Clock.Now()
	out := pki.Certificates{Certificates: []pki.CertificateInfo{}, Incomplete: r.incomplete()}
	for _, c := range r.Certificates {
		if !c.expired(now) && !c.Retired {
			out.Certificates = append(out.Certificates, c.info())
		}
	}
	return out
}

// Newest returns the newest renewal of a verified client certificate, or false if the trust record doesn't list it.
func (k *Keyring) Newest(leaf *x509.Certificate) (pki.CertificateInfo, bool) {
	if c := k.current.Load().certificates[serialOf(leaf.SerialNumber).family()]; c != nil {
		return c.info(), true
	}
	return pki.CertificateInfo{}, false
}

// Revoked reports whether a verified client certificate is revoked. certain is false if the certificate may simply be
// too new for this member's trust record. A valid but unlisted certificate is queued to be added to the record.
func (k *Keyring) Revoked(leaf *x509.Certificate) (revoked, certain bool) {
	// Certificates signed with a cluster token are not revoked individually, because the token's holder can sign any
	// number of them. They become invalid when the token does; see Trusts.
	if _, ok := tokenOfCertificate(leaf); ok {
		return false, true
	}
	c, f := k.current.Load(), serialOf(leaf.SerialNumber).family()
	if entry := c.certificates[f]; entry != nil {
		return entry.Revoked != 0, true
	}
	if c.record.revokesUnlisted(leaf.Subject.CommonName) {
		// The certificate is not listed, and so counts as revoked. But another member may just have issued it, so
		// report the result as uncertain. The caller can then catch up with the log and check again.
		return true, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.noticed[f] && len(c.noticed) < maxCertificates {
		c.noticed[f] = k.trySubmit(func(r *Record) (bool, error) { return r.list(leaf, k.Clock.Now()), nil })
	}
	return false, true
}

// list adds a missing client certificate to the trust record. Certificates are missing if release 0.3.0 issued them,
// or if they are newer than the backup from which the cluster was restored.
func (r *Record) list(leaf *x509.Certificate, now time.Time) (changed bool) {
	// RevokeAll may have run since this edit was queued. Listing the certificate then would make it valid again.
	if r.revokes(leaf) || r.certificate(serialOf(leaf.SerialNumber)) != nil || now.After(leaf.NotAfter) {
		return false
	}
	authorityID := r.signerOf(leaf)
	if authorityID == "" || r.checkRoom() != nil {
		return false
	}
	r.Certificates = append(r.Certificates, entryOf(leaf, authorityID))
	return true
}
