package trust

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/pki"
)

// Keyring holds the secrets of one node. Its methods may be called concurrently.
type Keyring struct {
	// Clock decides when tokens and certificates are valid. It must be set before the keyring is used.
	Clock clock.Clock

	own Token
	ttl time.Duration // of the node's own certificates

	exclusive atomic.Bool // see Exclusive
	upToDate  atomic.Bool // see SetUpToDate
	revoked   atomic.Bool // the node can't decrypt the record, but the record lists the node's token as revoked
	current   atomic.Pointer[keys]
	adopting  sync.Mutex // held while current is replaced and saved

	queue chan queuedEdit // see Submit
}

// keys is one version of the record with its signers. It is immutable, except for the fields below mu.
type keys struct {
	stored  Stored
	record  *Record  // empty before the first record
	issuers []issuer // in the order of preference: authorities, the node's own token, other tokens

	certificates map[family]*certificate // those of record
	anonymous    []pki.Origin            // see Record.anonymous
	hasRevoked   bool                    // the record revokes a client certificate

	mu      sync.Mutex
	issued  map[[2]string]issued // by the ID of the issuer and the subject
	noticed map[family]bool      // unlisted certificates that were queued for the list
}

// issuer is a token or an authority with its signers.
type issuer struct {
	id             string
	token          bool
	nodes, clients signer
}

// issued is a certificate of this node.
type issued struct {
	tls.Certificate
	at time.Time
}

// Stored is the content of the file that keeps a [Keyring] across restarts.
type Stored struct {
	Cluster    cluster.ClusterID `json:"cluster_id"`
	Generation uint64            `json:"generation"`
	Version    uint64            `json:"version"`
	Key        []byte            `json:"key"`    // the cluster key
	Sealed     string            `json:"record"` // see [cluster.Membership]
}

// NewKeyring returns the keyring of a node that has only its token. The node's own certificates
// are valid for ttl.
func NewKeyring(own Token, ttl time.Duration) *Keyring {
	k := &Keyring{own: own, ttl: ttl, queue: make(chan queuedEdit, maxBatch)}
	k.current.Store(must(k.newKeys(Stored{}, new(Record))))
	return k
}

func (k *Keyring) newKeys(s Stored, r *Record) (*keys, error) {
	out := &keys{stored: s, record: r, issued: map[[2]string]issued{}, noticed: map[family]bool{}}
	out.indexCertificates()
	for _, a := range r.Authorities {
		clients, err := a.clientSigner()
		if err != nil {
			return nil, err
		}
		out.issuers = append(out.issuers, issuer{id: a.Secret.id(), nodes: a.Secret.signer(forNodes), clients: clients})
	}
	addToken := func(s secret) {
		out.issuers = append(out.issuers, issuer{s.id(), true, s.signer(forNodes), s.signer(forAdministrators)})
	}
	addToken(k.own.secret)
	for _, t := range r.Tokens {
		if t.Secret != nil && t.ID != k.own.ID() {
			addToken(t.Secret)
		}
	}
	return out, nil
}

// Load sets the record and the cluster key to those that the node stored before its restart.
func (k *Keyring) Load(s Stored) error {
	return k.replace(s, func(Stored) error { return nil })
}

// Adopt replaces the record by that of the membership m, if that is newer, and then calls save.
func (k *Keyring) Adopt(m *cluster.Membership, save func(Stored) error) error {
	if m.Keyring == "" {
		return nil
	}
	return k.replace(Stored{Cluster: m.ID, Generation: m.Generation, Version: m.KeyringVersion, Sealed: m.Keyring}, save)
}

func (k *Keyring) replace(s Stored, save func(Stored) error) error {
	k.adopting.Lock()
	defer k.adopting.Unlock()
	// A restarted member applies its log again, and must not go back to the older records in the log.
	// A re-formed cluster may have lost the newest versions, so the generation is compared first.
	have := k.current.Load().stored
	if s.Generation < have.Generation || s.Generation == have.Generation && s.Version <= have.Version {
		return nil
	}
	if s.Key == nil {
		s.Key = have.Key
	}
	r, key, err := openRecord(s.Sealed, s.Key, k.own)
	if errors.Is(err, errRevoked) {
		k.revoked.Store(true)
	}
	if err != nil {
		return err
	}
	s.Key = key
	next, err := k.newKeys(s, r)
	if err != nil {
		return err
	}
	// The record is committed, so it may take effect before it is saved. A revocation then doesn't
	// wait for a full disk.
	k.SetExclusive() // a cluster with an authority has finished its move to the token
	k.current.Store(next)
	return save(s)
}

// Version returns the version of the record, or 0 if the keyring has none.
func (k *Keyring) Version() uint64 { return k.current.Load().stored.Version }

// First returns the sealed first record of a cluster, with a new authority and the node's token.
func (k *Keyring) First() string {
	key := make(secret, 32)
	_, _ = rand.Read(key) // never fails
	// The other founders must be able to open the record even if the token has just expired.
	return newRecord(k.own, k.Clock.Now()).seal(key, startOfTime)
}

// Edit calls edit with a copy of the record, which must exist. It returns the sealed result and
// its version. sealed is "" if edit has reported no change.
func (k *Keyring) Edit(edit func(*Record) (changed bool, err error)) (sealed string, version uint64, err error) {
	c := k.current.Load()
	r := new(*c.record)
	r.Authorities, r.Tokens, r.Certificates = slices.Clone(r.Authorities), slices.Clone(r.Tokens), slices.Clone(r.Certificates)
	r.dropExpired(k.Clock.Now())
	if changed, err := edit(r); !changed || err != nil {
		return "", 0, err
	}
	return r.seal(c.stored.Key, k.Clock.Now()), c.stored.Version + 1, nil
}

// SetExclusive makes the node refuse, from now on, all connections that use neither a token nor an authority.
func (k *Keyring) SetExclusive() { k.exclusive.Store(true) }

// Exclusive reports whether the node refuses peers without a token or an authority. It does once the
// keyring has a record, or [Keyring.SetExclusive] was called.
func (k *Keyring) Exclusive() bool { return k.exclusive.Load() }

// SetUpToDate records that the node has had the cluster's newest record since it started.
// Until then, a token that is missing in the record may have been added while the node was down.
func (k *Keyring) SetUpToDate() { k.upToDate.Store(true) }

// Own returns the node's token.
func (k *Keyring) Own() Token { return k.own }

// Verdict says whether a node accepts an issuer. It is sent in handshakes, so its values must
// not change.
type Verdict string

const (
	Valid   Verdict = "valid"
	Unknown Verdict = "unknown"
	Expired Verdict = "expired"
	Revoked Verdict = "revoked"
)

// Verdict returns whether the node accepts the issuer with the given ID now.
func (k *Keyring) Verdict(id string) Verdict {
	return k.verdict(k.current.Load(), id, !k.upToDate.Load())
}

// verdict is like Verdict for the keys c. If trustOwn is set, the node's own token is valid even
// if the record lacks it.
func (k *Keyring) verdict(c *keys, id string, trustOwn bool) Verdict {
	now := k.Clock.Now()
	if k.revoked.Load() && id == k.own.ID() {
		return Revoked
	}
	if t := c.record.token(id); t != nil {
		return t.verdict(now)
	}
	switch i := c.issuer(id); {
	case i == nil:
		return Unknown
	case !i.token:
		return Valid
	case expired(k.own.Expires(), now): // only the node's own token can be missing in the record
		return Expired
	case trustOwn:
		return Valid
	}
	return Unknown
}

func (c *keys) issuer(id string) *issuer {
	if i := slices.IndexFunc(c.issuers, func(x issuer) bool { return x.id == id }); i >= 0 {
		return &c.issuers[i]
	}
	return nil
}

// Trust returns the public part of the keyring.
func (k *Keyring) Trust() pki.Trust {
	c := k.current.Load()
	out := pki.Trust{Version: k.Version(), Exclusive: k.Exclusive()}
	for _, i := range c.authorities() {
		out.Authorities = append(out.Authorities, i.clients.cert)
	}
	for _, t := range c.record.Tokens {
		out.Tokens = append(out.Tokens, t.TokenInfo)
	}
	return out
}

func (c *keys) authorities() []issuer { return c.issuers[:len(c.record.Authorities)] }

// maxIssued is the maximum number of cached certificates.
const maxIssued = 256

// issueFunc creates a certificate whose lifetime begins at now.
type issueFunc func(now time.Time) (tls.Certificate, error)

// certificate returns the cached certificate for an issuer and a subject. It calls issue if no
// certificate is cached, if a third of the cached one's lifetime has passed, or if the clock was set back.
func (k *Keyring) certificate(c *keys, issuerID, subject string, issue issueFunc) (tls.Certificate, error) {
	now := k.Clock.Now().Round(0) // certificates expire by the wall clock, which also runs while a machine sleeps
	key := [2]string{issuerID, subject}
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, ok := c.issued[key]; ok && !now.Before(old.at) && now.Sub(old.at) < k.ttl/3 {
		return old.Certificate, nil
	}
	cert, err := issue(now)
	if err != nil {
		return tls.Certificate{}, err
	}
	if len(c.issued) >= maxIssued {
		clear(c.issued)
	}
	c.issued[key] = issued{cert, now}
	return cert, nil
}

// unsigned returns a certificate that nobody trusts, for a connection that the node can't serve.
// name is its common name.
func (k *Keyring) unsigned(c *keys, name string) (tls.Certificate, error) {
	return k.certificate(c, "", name, func(now time.Time) (tls.Certificate, error) {
		s := signer{authorityTemplate("muster has no authority for this connection"), newKey()}
		return s.issue(leafTemplate(name, now.Add(-clientBackdating), now.Add(k.ttl), x509.ExtKeyUsageServerAuth))
	})
}
