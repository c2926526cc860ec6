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

	"github.com/musterhq/muster/pki"
)

// This file has the list of client certificates, and their renewal and revocation.

// serial is the serial number of a client certificate. Release 0.3.0 has drawn all of it at random.
type serial []byte

const serialBytes = 20

// family is the first part of a serial number. A certificate shares it with all its renewals.
type family [12]byte

// serialOf returns n in its full length, or nil if the cluster can't have issued it.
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

// certificate is the entry of one family in the record. It describes the newest certificate of the family. The
// keys are short because each change replicates the whole record.
type certificate struct {
	Serial    serial     `json:"s"`
	User      string     `json:"u,omitempty"`
	Issued    int64      `json:"i,omitempty"` // Unix time, like Expires and Revoked
	Expires   int64      `json:"e,omitempty"` // 0: unknown
	Revoked   int64      `json:"r,omitempty"` // 0: not revoked
	Authority string     `json:"a"`
	Renewals  int        `json:"n,omitempty"`
	Origin    pki.Origin `json:"o,omitzero"`
}

func (c certificate) info() pki.CertificateInfo {
	out := pki.CertificateInfo{
		Serial:    c.Serial.String(),
		User:      c.User,
		Authority: c.Authority,
		Renewals:  c.Renewals,
		Revoked:   c.Revoked != 0,
		Origin:    c.Origin,
	}
	if c.Expires != 0 {
		out.Issued, out.Expires = time.Unix(c.Issued, 0).UTC(), time.Unix(c.Expires, 0).UTC()
	}
	return out
}

func (c certificate) expired(now time.Time) bool { return c.Expires != 0 && now.Unix() > c.Expires }

// entryOf returns the entry for a certificate that the authority with the given ID has signed.
func entryOf(leaf *x509.Certificate, authorityID string) certificate {
	return certificate{
		Serial:    serialOf(leaf.SerialNumber),
		User:      leaf.Subject.CommonName,
		Issued:    leaf.NotBefore.Add(clientBackdating).Unix(),
		Expires:   leaf.NotAfter.Unix(),
		Authority: authorityID,
	}
}

// dropExpired removes the entries that no longer matter.
func (r *Record) dropExpired(now time.Time) {
	r.Certificates = slices.DeleteFunc(r.Certificates, func(c certificate) bool {
		if c.Revoked == 0 || c.Expires == 0 {
			return c.expired(now)
		}
		// The list may have missed a renewal, but none was made after the revocation. The entry is kept
		// for another day, because the clock of a member may be behind by that much.
		return now.Add(-nodeBackdating).Unix() > max(c.Revoked, c.Issued)+c.Expires-c.Issued
	})
}

// certificate returns the entry of the family of s, or nil.
func (r *Record) certificate(s serial) *certificate {
	f := s.family()
	if i := slices.IndexFunc(r.Certificates, func(c certificate) bool { return c.Serial.family() == f }); i >= 0 {
		return &r.Certificates[i]
	}
	return nil
}

// The list is full with maxCertificates entries, or if their texts have maxTextBytes in JSON. So the sealed
// record stays below 4 MiB, which is half of what a message between members can hold.
const (
	maxCertificates = 10_000
	maxTextBytes    = 1 << 20
)

// checkRoom returns an error if the list is full.
func (r *Record) checkRoom() error {
	var text []byte
	for _, c := range r.Certificates {
		text = append(append(append(text, c.User...), c.Origin.By...), c.Origin.Address...)
	}
	const maxEscape = len(`\u0000`)
	fits := maxEscape*len(text) < maxTextBytes || len(must(json.Marshal(string(text)))) < maxTextBytes
	if fits && len(r.Certificates) < maxCertificates {
		return nil
	}
	return fmt.Errorf("the cluster has %d client certificates that have not expired, which is the limit; "+
		"`muster cert renew` adds none, and `muster cert revoke --all` ends them all", len(r.Certificates))
}

// Issue signs a certificate for a user and lists it. It returns the certificate and its chain in PEM.
func (r *Record) Issue(user string, key crypto.PublicKey, ttl time.Duration, origin pki.Origin, now time.Time) ([]byte, error) {
	if err := r.checkRoom(); err != nil {
		return nil, err
	}
	c := certificate{Serial: newSerial(nil), User: user, Origin: origin}
	chain, err := r.sign(&c, key, ttl, now)
	if err == nil {
		r.Certificates = append(r.Certificates, c)
	}
	return chain, err
}

// Renew is like Issue for a certificate with the user, the key, the lifetime and the family of leaf.
func (r *Record) Renew(leaf *x509.Certificate, now time.Time) ([]byte, error) {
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
		next = *listed
	} else if err := r.checkRoom(); err != nil {
		return nil, err
	}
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

// sign signs a certificate with the user and the serial number of c, and sets the times and the authority of c.
func (r *Record) sign(c *certificate, key crypto.PublicKey, ttl time.Duration, now time.Time) (chain []byte, err error) {
	s, err := r.Authorities[0].clientSigner()
	if err != nil {
		return nil, err
	}
	template := leafTemplate(c.User, now.Add(-clientBackdating), now.Add(ttl), x509.ExtKeyUsageClientAuth)
	template.SerialNumber = new(big.Int).SetBytes(c.Serial)
	der, err := s.sign(template, key)
	if err != nil {
		return nil, fmt.Errorf("the certificate can't be issued: %w", err)
	}
	c.Issued, c.Expires, c.Authority = now.Unix(), template.NotAfter.Unix(), r.NewestIssuer()
	for _, der := range r.chain(der) {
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

// revokes reports whether a certificate of an authority is revoked.
func (r *Record) revokes(leaf *x509.Certificate) bool {
	if c := r.certificate(serialOf(leaf.SerialNumber)); c != nil {
		return c.Revoked != 0
	}
	return r.OnlyListed
}

// RevokeSerial revokes the family of the certificate with the serial number n, and returns its entry. A
// certificate that is not listed is revoked only if unlisted is set.
func (r *Record) RevokeSerial(n *big.Int, unlisted bool, now time.Time) (info pki.CertificateInfo, changed bool, err error) {
	s := serialOf(n)
	if s == nil {
		return info, false, errors.New("this is not the serial number of a client certificate; `muster cert list` shows them")
	}
	c := r.certificate(s)
	if c == nil && !unlisted {
		return info, false, errors.New("no listed certificate has this serial number: it is mistyped, has ended already, " +
			"or was issued by release 0.3.0. In the last case, name the certificate's file, or add --unlisted")
	}
	if c == nil {
		// The expiry is unknown, so the entry stays until the newest authority is retired.
		r.Certificates = append(r.Certificates, certificate{Serial: s, Authority: r.NewestIssuer()})
		c = &r.Certificates[len(r.Certificates)-1]
	}
	if changed = c.Revoked == 0; changed {
		c.Revoked = now.Unix()
	}
	return c.info(), changed, nil
}

// Revoke is like RevokeSerial for a certificate, which need not be listed if an authority has signed it.
func (r *Record) Revoke(leaf *x509.Certificate, now time.Time) (info pki.CertificateInfo, changed bool, err error) {
	if r.certificate(serialOf(leaf.SerialNumber)) == nil {
		authorityID := r.signerOf(leaf)
		if authorityID == "" {
			return info, false, errForeign
		}
		r.Certificates = append(r.Certificates, entryOf(leaf, authorityID))
	}
	return r.RevokeSerial(leaf.SerialNumber, false, now)
}

// RevokeAll revokes all client certificates, including those that are not listed.
func (r *Record) RevokeAll() bool {
	changed := !r.OnlyListed || len(r.Certificates) > 0
	r.Certificates, r.OnlyListed = nil, true
	return changed
}

// indexCertificates fills the fields of c that follow from the certificates of its record.
func (c *keys) indexCertificates() {
	r := c.record
	c.certificates, c.anonymous, c.hasRevoked = make(map[family]*certificate, len(r.Certificates)), r.anonymous(), r.OnlyListed
	for i, entry := range r.Certificates {
		c.certificates[entry.Serial.family()] = &r.Certificates[i]
		c.hasRevoked = c.hasRevoked || entry.Revoked != 0
	}
}

// HasRevoked reports whether the record revokes a client certificate.
func (k *Keyring) HasRevoked() bool { return k.current.Load().hasRevoked }

// Certificates returns the client certificates that have not expired.
func (k *Keyring) Certificates() pki.Certificates {
	r, now := k.current.Load().record, k.Clock.Now()
	out := pki.Certificates{Certificates: []pki.CertificateInfo{}}
	out.Incomplete = !r.OnlyListed && slices.ContainsFunc(r.Authorities, func(a authority) bool { return !a.Listed })
	for _, c := range r.Certificates {
		if !c.expired(now) {
			out.Certificates = append(out.Certificates, c.info())
		}
	}
	return out
}

// Revoked reports whether a verified client certificate is revoked. If the result is not certain, the
// certificate may be newer than the record. A valid certificate that is not listed is added to the list later.
func (k *Keyring) Revoked(leaf *x509.Certificate) (revoked, certain bool) {
	if _, ok := tokenOfCertificate(leaf); ok {
		return false, true
	}
	c, f := k.current.Load(), serialOf(leaf.SerialNumber).family()
	if entry := c.certificates[f]; entry != nil {
		return entry.Revoked != 0, true
	}
	if c.record.OnlyListed {
		return true, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.noticed[f] && len(c.noticed) < maxCertificates {
		c.noticed[f] = k.trySubmit(func(r *Record) (bool, error) { return r.list(leaf, k.Clock.Now()), nil })
	}
	return false, true
}

// list adds a certificate that release 0.3.0 has issued to the list.
func (r *Record) list(leaf *x509.Certificate, now time.Time) (changed bool) {
	if r.OnlyListed || r.certificate(serialOf(leaf.SerialNumber)) != nil || now.After(leaf.NotAfter) {
		return false
	}
	authorityID := r.signerOf(leaf)
	if authorityID == "" || r.checkRoom() != nil {
		return false
	}
	r.Certificates = append(r.Certificates, entryOf(leaf, authorityID))
	return true
}
