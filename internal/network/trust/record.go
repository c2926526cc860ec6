package trust

import (
	"crypto"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
)

// Record is the trust record: it lists the certificate authorities, the cluster tokens and the client certificates of
// a cluster.
type Record struct {
	Authorities []authority  `json:"authorities"` // newest first; one, or two during a rotation
	Tokens      []knownToken `json:"tokens"`      // oldest first

	Certificates []certificate `json:"certificates,omitempty"` // oldest first
	// OnlyListed is set once all client certificates were revoked. From then on, a certificate is valid only if
	// Certificates has an entry for it.
	OnlyListed bool `json:"only_listed,omitempty"`

	// Traced is set once [pki.Origin.Via] is filled in for all certificates and tokens; see [Record.trace].
	Traced bool `json:"traced,omitempty"`
	// Deleted lists the users who were deleted while the Certificates list may have been incomplete. Their unlisted
	// certificates count as revoked.
	Deleted []string `json:"deleted,omitempty"`
	// Exposed lists the IDs of the authorities and cluster tokens whose secrets a witness has received. Only a witness
	// that joined with a cluster token receives secrets.
	Exposed []string `json:"exposed,omitempty"`

	// Release 0.6.0 ignores and drops the following fields, as well as authority.Restored. See restore.go.

	// Lineage is the ID of the cluster that created the first authority. It is set only in a restored cluster.
	Lineage string `json:"lineage,omitempty"`
	// Retired lists the IDs of the authorities that were retired.
	Retired []string `json:"retired,omitempty"`
	// RevokedAll is the Unix time in nanoseconds at which all client certificates were last revoked.
	RevokedAll int64 `json:"revoked_all,omitempty"`
}

// authority is a certificate authority of the cluster, with its private keys.
type authority struct {
	Secret secret `json:"secret"`          // signs the certificates of nodes
	Key    []byte `json:"key"`             // signs those of clients and of the client port; PKCS #8
	Cert   []byte `json:"cert"`            // of Key, in DER
	Cross  []byte `json:"cross,omitempty"` // of Key too, but signed by the previous authority

	// Earlier holds the Cross certificates of the earlier authorities, newest first. Release 0.6.0 ignores and drops it.
	Earlier [][]byte `json:"earlier,omitempty"`

	// Listed is set if the trust record has listed every client certificate that this authority has issued.
	Listed bool `json:"listed,omitempty"`
	// Restored is set if the authority comes from a backup. It may have issued certificates after that backup.
	Restored bool `json:"restored,omitempty"`
}

// allListed reports whether the trust record is known to list every client certificate of a.
func (a authority) allListed() bool { return a.Listed && !a.Restored }

// knownToken is the trust record's entry for a cluster token.
type knownToken struct {
	pki.TokenInfo
	Secret secret `json:"secret,omitempty"` // nil once the token is revoked
	First  bool   `json:"first,omitempty"`  // the token was in the first record, so every member knows it
}

const (
	// maxTokens is the maximum number of valid cluster tokens. A handshake lists them all.
	maxTokens = 64
	// maxExpired is how many expired cluster tokens the trust record keeps, so that listings and messages can name
	// them.
	maxExpired = 32
)

// newRecord returns the first trust record of a cluster.
func newRecord(first Token, now time.Time) *Record {
	r := &Record{Authorities: []authority{newAuthority()}, Traced: true}
	r.Tokens = []knownToken{{TokenInfo: first.Info(), Secret: first.secret, First: true}}
	r.Tokens[0].Added = now.UTC().Truncate(time.Second)
	return r
}

func newAuthority() authority {
	a := authority{Secret: make(secret, 32), Listed: true}
	_, _ = rand.Read(a.Secret) // never fails
	key, template := newKey(), a.template()
	a.Key = must(x509.MarshalPKCS8PrivateKey(key))
	a.Cert = must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return a
}

// authorityPrefix precedes the ID of an authority in its common name.
const authorityPrefix = "muster authority "

func (a authority) template() *x509.Certificate {
	return authorityTemplate(authorityPrefix + a.Secret.id())
}

// clientSigner returns the signer for the certificates of clients and of the client port.
func (a authority) clientSigner() (signer, error) {
	cert, err := x509.ParseCertificate(a.Cert)
	if err != nil {
		return signer{}, err
	}
	parsed, err := x509.ParsePKCS8PrivateKey(a.Key)
	key, ok := parsed.(crypto.Signer)
	if !ok {
		return signer{}, fmt.Errorf("the authority has no signing key: %w", err)
	}
	return signer{cert, key}, nil
}

// Info returns the ID and the expiry of the cluster token.
func (t Token) Info() pki.TokenInfo {
	return pki.TokenInfo{ID: t.ID(), Expires: t.Expires(), Witness: t.Witness()}
}

func (t knownToken) verdict(now time.Time) Verdict {
	switch {
	case t.Revoked:
		return Revoked
	case expired(t.Expires, now):
		return Expired
	}
	return Valid
}

func (r *Record) token(id string) *knownToken {
	if i := slices.IndexFunc(r.Tokens, func(t knownToken) bool { return t.ID == id }); i >= 0 {
		return &r.Tokens[i]
	}
	return nil
}

// The following methods edit a trust record. Each reports whether it has changed the record, and changes nothing when
// it is repeated.

// AddToken makes the cluster token t valid; origin says who is adding it.
//
// A token that was added anonymously, or by a user who may lack the root role, can be revoked automatically; see
// [Record.RevokeAnonymous] and [Record.Review]. If a more trusted caller adds the same token again, AddToken records
// the new origin, so that the token stays valid.
func (r *Record) AddToken(t Token, origin pki.Origin, now time.Time) (bool, error) {
	if err := t.CheckExpiry(now); err != nil {
		return false, err
	}
	if known := r.token(t.ID()); known != nil {
		if known.Revoked {
			return false, fmt.Errorf("the token %s was revoked, and can't be added again", t.ID())
		}
		if !origin.Anonymous() && (known.Origin.Anonymous() || known.Origin.Via != "" && origin.Via == "") {
			known.Origin = origin
			return true, nil
		}
		return false, nil
	}
	// A revoked cluster token stays in the trust record until it expires. Otherwise a member that is still configured
	// with it would accept it again.
	var kept []knownToken
	valid, old, ancestors := 0, 0, r.ancestors(now)
	for _, known := range slices.Backward(r.Tokens) {
		if known.verdict(now) == Valid {
			valid++
		}
		if expired(known.Expires, now) && !ancestors[credential{token: known.ID}] {
			if old++; old > maxExpired {
				continue
			}
		}
		kept = append(kept, known)
	}
	if valid >= maxTokens {
		return false, fmt.Errorf("the cluster has %d valid tokens, which is the limit; revoke one", valid)
	}
	slices.Reverse(kept)
	info := t.Info()
	info.Added, info.Origin = now.UTC().Truncate(time.Second), origin
	r.Tokens = append(kept, knownToken{TokenInfo: info, Secret: t.secret})
	return true, nil
}

// RevokeToken makes the cluster token with the given ID invalid for good.
func (r *Record) RevokeToken(id string) (bool, error) {
	t := r.token(id)
	if t == nil {
		// Keep the argument out of the error: the user may have passed the secret token instead of its ID.
		return false, wording.Errorf("the cluster has no token with this ID; `muster token list` shows the IDs")
	}
	changed := !t.Revoked
	// The token's entry stays in the trust record, so that the token can't be added again.
	t.Revoked, t.Secret = true, nil
	return changed, nil
}

// NewestIssuer returns the ID of the cluster's newest certificate authority.
func (r *Record) NewestIssuer() string { return r.Authorities[0].Secret.id() }

// HasLastingToken reports whether the first cluster token is valid and never expires. Every member knows that token,
// so a member that was down while the certificate authority was replaced can reconnect with it.
func (r *Record) HasLastingToken() bool {
	return slices.ContainsFunc(r.Tokens, func(t knownToken) bool { return t.First && !t.Revoked && t.Expires.IsZero() })
}

// sealedRecord is the encrypted form in which the trust record is replicated.
type sealedRecord struct {
	Keys   map[string][]byte `json:"keys"`   // the cluster key, encrypted with each token; by the token's ID
	Record []byte            `json:"record"` // in JSON, encrypted with the cluster key
	// Revoked lists the IDs of revoked cluster tokens. It is unencrypted, so that a member can learn that its own token
	// was revoked even if it can't decrypt the trust record.
	Revoked []string `json:"revoked,omitempty"`
	Lineage string   `json:"lineage,omitempty"` // see Record
}

// seal encrypts the trust record with key for replication, and adds a copy of key for each valid cluster token.
// The cluster key never changes, so the holder of a revoked token can still get it from an earlier version.
func (r *Record) seal(key secret, now time.Time) string {
	return string(must(json.Marshal(r.sealed(key, now))))
}

func (r *Record) sealed(key secret, now time.Time) sealedRecord {
	s := sealedRecord{Keys: map[string][]byte{}, Record: key.encrypt(must(json.Marshal(r))), Lineage: r.Lineage}
	for _, t := range r.Tokens {
		if t.Revoked {
			s.Revoked = append(s.Revoked, t.ID)
		} else if t.verdict(now) == Valid && !t.isWitnessToken() {
			s.Keys[t.ID] = t.Secret.encrypt(key)
		}
	}
	return s
}

// errLocked means that a node can decrypt the trust record with neither its stored key nor its cluster token.
var errLocked = errors.New("neither this node's token nor its data directory has the key to the cluster's authority")

// errRevoked means that a node can't decrypt the trust record because its cluster token was revoked.
var errRevoked = fmt.Errorf("%w: the token was revoked", errLocked)

// openRecord decrypts a trust record that [Record.seal] has encrypted. If decrypting with key fails, it recovers the
// correct key with the cluster token t. It also returns the key that it used.
func openRecord(sealed string, key secret, t Token) (*Record, secret, error) {
	var s sealedRecord
	if err := json.Unmarshal([]byte(sealed), &s); err != nil {
		return nil, nil, err
	}
	// Try the stored key first, so that a member keeps working after its cluster token has expired or was revoked.
	r, err := s.open(key)
	if errors.Is(err, errLocked) {
		if own, locked := t.secret.decrypt(s.Keys[t.ID()]); locked == nil {
			key = own
			r, err = s.open(key)
		}
	}
	if errors.Is(err, errLocked) && slices.Contains(s.Revoked, t.ID()) {
		err = errRevoked
	}
	return r, key, err
}

// open decrypts the trust record. It returns errLocked if key is wrong.
func (s sealedRecord) open(key secret) (*Record, error) {
	plain, err := key.decrypt(s.Record)
	if err != nil {
		return nil, errLocked
	}
	r := new(Record)
	if err := json.Unmarshal(plain, r); err != nil {
		return nil, err
	}
	if len(r.Authorities) == 0 {
		return nil, errors.New("the record has no authority")
	}
	return r, nil
}

func (s secret) block() cipher.Block { return must(aes.NewCipher(s.derive("encryption"))) }

// encrypt returns a nonce, followed by plain encrypted with AES-GCM. The nonce is an HMAC of plain, so it repeats only
// for the same text. All members thus get the same result, and nodes that are restored from the backups of different
// members can tell that they have the same trust record.
func (s secret) encrypt(plain []byte) []byte {
	gcm, mac := must(cipher.NewGCM(s.block())), hmac.New(sha256.New, s.derive("nonces"))
	mac.Write(plain)
	nonce := mac.Sum(nil)[:gcm.NonceSize()]
	return gcm.Seal(slices.Clone(nonce), nonce, plain, nil)
}

func (s secret) decrypt(encrypted []byte) ([]byte, error) {
	return must(cipher.NewGCMWithRandomNonce(s.block())).Open(nil, nil, encrypted, nil) // it expects the nonce first
}
