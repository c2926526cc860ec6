package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/pki"
)

// Keyring holds a node's cluster token and its copy of the trust record. Its methods may be called concurrently.
type Keyring struct {
	// Clock decides when cluster tokens and certificates are valid. It must be set before the keyring is used.
	Clock clock.Clock

	own Token
	ttl time.Duration // of the node's own certificates

	exclusive atomic.Bool // see Exclusive
	upToDate  atomic.Bool // see SetUpToDate
	revoked   atomic.Bool // the node can't decrypt the record, but the record lists the node's token as revoked
	current   atomic.Pointer[keys]
	// adopting is a lock that is held while current is replaced and saved. A save waits while the disk is full, and a
	// goroutine that waits for a sync.Mutex meanwhile would stop the virtual time of tests.
	adopting chan struct{}

	queue    chan queuedEdit // see Submit
	exported atomic.Pointer[cachedExport]
}

// keys is one version of the trust record, with the signing keys that are derived from it. It is immutable, except
// for the fields below mu.
type keys struct {
	stored  Stored
	record  *Record  // empty before the first record, unless it comes from Keyring.Restore
	first   string   // record, encrypted, if it comes from Keyring.Restore
	issuers []issuer // in the order of preference: authorities, the node's own token, other tokens

	certificates map[family]*certificate // those of record
	anonymous    []pki.Origin            // see Record.anonymous

	mu      sync.Mutex
	issued  map[[2]string]issued // by the ID of the issuer and the subject
	noticed map[family]bool      // unlisted certificates that were queued for the list
}

// issuer is a cluster token or a certificate authority, with the keys that sign certificates in its name.
type issuer struct {
	id             string
	token          bool
	nodes, clients signer
}

// issued is a cached certificate that this node has signed for itself, and the time of signing.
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
	Sealed     string            `json:"record"` // see [replicated.Membership]

	// Restored is the only field that a restore writes; see [Keyring.Restore]. The first trust record replaces it.
	Restored []string `json:"restored,omitempty"`
}

// NewKeyring returns the keyring of a node that has only its cluster token. The node's own certificates are valid for
// ttl.
func NewKeyring(own Token, ttl time.Duration) *Keyring {
	k := &Keyring{own: own, ttl: ttl, adopting: make(chan struct{}, 1), queue: make(chan queuedEdit, maxBatch)}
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

// Load restores the trust record, and the key that decrypts it, from what the node stored before its restart.
func (k *Keyring) Load(s Stored) error {
	return k.replace(s, func(Stored) error { return nil })
}

// Adopt replaces the keyring's trust record by that of the membership m, if that is newer, and then calls save.
func (k *Keyring) Adopt(m *replicated.Membership, save func(Stored) error) error {
	if m.Keyring == "" {
		return nil
	}
	return k.replace(Stored{Cluster: m.ID, Generation: m.Generation, Version: m.KeyringVersion, Sealed: m.Keyring}, save)
}

func (k *Keyring) replace(s Stored, save func(Stored) error) error {
	// Hold the lock until save returns, so that an older trust record can't overwrite a newer one on disk.
	k.adopting <- struct{}{}
	defer func() { <-k.adopting }()
	// Ignore a trust record that is not newer than the current one. A restarted member sees old ones as it replays its
	// log, and they would undo revocations. A recovery from a lost quorum may set Version back, but always raises
	// Generation, so Generation is compared first.
	have := k.current.Load().stored
	if s.Generation < have.Generation || s.Generation == have.Generation && s.Version <= have.Version {
		return nil
	}
	if s.Key == nil {
		s.Key = have.Key
	}
	r, key, err := openRecord(s.Sealed, s.Key, k.own)
	// A member that has lost its keyring file can't decrypt a trust record that revokes its cluster token. It must
	// still note the revocation, or it would give root access to the holders of that token.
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
	// Use the new trust record before saving it, so that a full disk can't delay a revocation. That is safe because the
	// record is already committed.
	k.SetExclusive() // a cluster with an authority has finished its move to the token
	k.current.Store(next)
	return save(s)
}

// With returns a new keyring with this node's cluster token and the given encrypted trust record. If that record can't
// be decrypted, the new keyring accepts no certificate that the cluster's CA has signed.
func (k *Keyring) With(version uint64, sealed string) *Keyring {
	other := NewKeyring(k.own, k.ttl)
	other.Clock = k.Clock
	_ = other.Load(Stored{Version: version, Key: k.current.Load().stored.Key, Sealed: sealed})
	return other
}

// Version returns the version of the trust record, or 0 if the keyring has none.
func (k *Keyring) Version() uint64 { return k.current.Load().stored.Version }

// First returns the first trust record of a cluster, encrypted. It has a new certificate authority and the node's
// cluster token, unless [Keyring.Restore] has succeeded.
func (k *Keyring) First() string {
	if restored := k.current.Load().first; restored != "" {
		return restored
	}
	// Pass startOfTime instead of the current time, so that seal treats the cluster token as unexpired. The other
	// founders need that token to decrypt the trust record, even if it has just expired.
	return newRecord(k.own, k.Clock.Now()).seal(newClusterKey(), startOfTime)
}

// Edit passes a copy of the trust record to the callback, and returns the edited record, encrypted, with its new
// version. It returns "" if the callback reports no change. The keyring must already have a trust record.
func (k *Keyring) Edit(edit func(*Record) (changed bool, err error)) (sealed string, version uint64, err error) {
	c := k.current.Load()
	// Edit a copy: handshakes read the trust record without a lock, and must not see an uncommitted change.
	r := new(*c.record)
	r.Authorities, r.Tokens, r.Certificates = slices.Clone(r.Authorities), slices.Clone(r.Tokens), slices.Clone(r.Certificates)
	r.dropExpired(k.Clock.Now())
	if changed, err := edit(r); !changed || err != nil {
		return "", 0, err
	}
	// An update is applied only if it has the next version number, so the second of two concurrent edits is refused.
	return r.seal(c.stored.Key, k.Clock.Now()), c.stored.Version + 1, nil
}

// SetExclusive makes the node accept only connections that are authenticated by a cluster token or by the cluster's
// certificate authority.
func (k *Keyring) SetExclusive() { k.exclusive.Store(true) }

// Exclusive reports whether peers must authenticate with a cluster token or the cluster's certificate authority. It
// becomes true once the keyring has a trust record or [Keyring.SetExclusive] is called.
func (k *Keyring) Exclusive() bool { return k.exclusive.Load() }

// SetUpToDate records that the node has caught up with the cluster's trust record since it started. Until then, an
// unknown cluster token might simply have been added while the node was down.
func (k *Keyring) SetUpToDate() { k.upToDate.Store(true) }

// Own returns the node's cluster token.
func (k *Keyring) Own() Token { return k.own }

// Verdict says whether a node accepts a cluster token or certificate authority. It is sent in handshakes, so its
// values must not change.
type Verdict string

const (
	Valid   Verdict = "valid"
	Unknown Verdict = "unknown"
	Expired Verdict = "expired"
	Revoked Verdict = "revoked"

	// OnlyWitness means that a witness token was presented to a data member, or a non-witness token to a witness.
	OnlyWitness Verdict = "only-witness"
)

// Verdict returns whether the node accepts the cluster token or certificate authority with the given ID now.
func (k *Keyring) Verdict(id string) Verdict {
	return k.verdict(k.current.Load(), id, !k.upToDate.Load())
}

// verdict returns whether the trust record in c accepts the cluster token or certificate authority with the given ID.
// If trustOwn is set, the node's own token is valid even if the trust record lacks it.
func (k *Keyring) verdict(c *keys, id string, trustOwn bool) Verdict {
	now := k.Clock.Now()
	if k.revoked.Load() && id == k.own.ID() {
		return Revoked
	}
	// Look in the trust record first, and only then apply trustOwn. A revoked cluster token must not be valid just
	// because this node was started with it.
	if t := c.record.token(id); t != nil && t.isWitnessToken() {
		return OnlyWitness
	} else if t != nil {
		return t.verdict(now)
	}
	switch i := c.issuer(id); {
	case i == nil && k.own.IsWitnessToken():
		return OnlyWitness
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

// Trust returns the certificates of the cluster's authorities and a description of its tokens, without any secret.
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

// unsigned returns an untrusted certificate, signed by a throwaway key. The node presents it when refusing a
// connection, and uses the common name to tell the other side why.
func (k *Keyring) unsigned(c *keys, name string) (tls.Certificate, error) {
	return k.certificate(c, "", name, func(now time.Time) (tls.Certificate, error) {
		s := signer{authorityTemplate("muster has no authority for this connection"), newKey()}
		return s.issue(leafTemplate(name, now.Add(-clientBackdating), now.Add(k.ttl), x509.ExtKeyUsageServerAuth))
	})
}
