package trust

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/pki"
)

// This file carries the trust record through a backup into a restored cluster.
//
// An export is a trust record for a snapshot file or a backup. A restore can't open it, because it has no cluster token.
// So the restore stores the export in the data directory, and the node opens it when it starts. The first leader then
// proposes the result as the new cluster's first trust record.
//
// A restored cluster goes on to revoke credentials, and the backups of the original may be restored again. So a restore
// reads all exports of one lineage: a cluster, and all that have inherited its authority. No revocation in any of them
// is undone.

// export is the encoding of [cluster.Safeguards.Keyring]. The revocations are in plain text, so that they also bind a
// node whose cluster token can't open this export. They consist only of IDs, serial numbers and times.
type export struct {
	sealedRecord
	Retired      []string      `json:"retired,omitempty"`      // see Record
	RevokedAll   int64         `json:"revoked_all,omitempty"`  // see Record.lastRevokeAll
	Certificates []certificate `json:"certificates,omitempty"` // those that are revoked
}

// lastRevokeAll returns a number that rises with each call of [Record.RevokeAll], or 0 if there was none.
func (r *Record) lastRevokeAll() int64 {
	if r.OnlyListed {
		return max(r.RevokedAll, 1)
	}
	return 0
}

// export encrypts r for a backup of the cluster with the given ID. All members get the same result.
func (r *Record) export(id cluster.ClusterID, now time.Time) string {
	r = new(*r)
	r.Lineage = cmp.Or(r.Lineage, id.String())
	// Don't use the cluster key, which a revoked token can get from any earlier export. Only someone who already knows
	// every secret in the record can derive this key.
	key := secret(must(json.Marshal(r))).derive("export")
	out := export{sealedRecord: r.sealed(key, now), Retired: r.Retired, RevokedAll: r.lastRevokeAll()}
	for _, c := range r.Certificates {
		if c.Revoked != 0 {
			out.Certificates = append(out.Certificates,
				certificate{Serial: c.Serial, Issued: c.Issued, Expires: c.Expires, Revoked: c.Revoked, Authority: c.Authority})
		}
	}
	return string(must(json.Marshal(out)))
}

// Export returns the trust record of the membership m for a backup, or "" if m has none. s has the cluster key.
func (s Stored) Export(m *replicated.Membership, now time.Time) string {
	if m.Keyring == "" {
		return ""
	}
	var out export
	if json.Unmarshal([]byte(m.Keyring), &out.sealedRecord) != nil {
		return m.Keyring // it still shows that the cluster has a token
	}
	if r, err := out.open(s.Key); err == nil {
		return r.export(m.ID, now)
	}
	// The member has lost the cluster key. A cluster token still opens the replicated form.
	out.Lineage = cmp.Or(out.Lineage, m.ID.String())
	return string(must(json.Marshal(out)))
}

// cachedExport is the last result of [Keyring.Export].
type cachedExport struct {
	keys    *keys
	sealed  string // the membership's trust record
	secrets int    // number of authorities and valid tokens, which falls when a token expires
	result  string
}

// Export is like [Stored.Export], but is cheap enough to be polled. Until a restored cluster has its first trust record,
// Export returns the record from the backup that will become the first one.
func (k *Keyring) Export(m *replicated.Membership) string {
	c, now := k.current.Load(), k.Clock.Now()
	next := cachedExport{keys: c, sealed: m.Keyring, secrets: len(c.record.rootSecrets(now))}
	if last := k.exported.Load(); last != nil && last.keys == c && last.sealed == next.sealed && last.secrets == next.secrets {
		return last.result
	}
	stored := c.stored
	if stored.Key == nil { // the keyring is about to adopt its first record
		_, stored.Key, _ = openRecord(m.Keyring, nil, k.own)
	}
	if next.result = stored.Export(m, now); next.result == "" && c.record.Lineage != "" {
		next.result = c.record.export(m.ID, now)
	}
	k.exported.Store(&next)
	return next.result
}

// Related returns the exports among others that have the same lineage as the export own.
func Related(own string, others []string) (related []string) {
	lineageOf := func(text string) string {
		var e export
		_ = json.Unmarshal([]byte(text), &e) // an invalid export has no lineage
		return e.Lineage
	}
	lineage := lineageOf(own)
	for _, o := range others {
		if o != own && lineage != "" && lineageOf(o) == lineage && !slices.Contains(related, o) {
			related = append(related, o)
		}
	}
	return related
}

// ErrWasRevoked is wrapped by the error of [Keyring.Restore] if the old cluster has revoked the node's token.
var ErrWasRevoked = errors.New("was revoked")

// Restore gives the keyring the trust record of the cluster from which this node was restored. The first export is
// that cluster's, and the others are [Related] to it. self is the node's ID. The error says why the authority is not
// kept; the keyring is then unchanged. Restore must be called before the keyring is used.
func (k *Keyring) Restore(exports []string, self cluster.NodeID) error {
	now := k.Clock.Now()
	r, err := inherit(exports, k.own, now)
	if err != nil {
		return err
	}
	// The original's members are gone. This node now answers for the credentials that they gave to anonymous callers;
	// see Record.RevokeAnonymous.
	for i, c := range r.Certificates {
		if c.Origin.Anonymous() {
			r.Certificates[i].Origin.Member = self.String()
		}
	}
	for i, t := range r.Tokens {
		if t.Origin.Anonymous() {
			r.Tokens[i].Origin.Member = self.String()
		}
	}
	next, err := k.newKeys(Stored{}, r)
	if err != nil {
		return err
	}
	next.first = r.seal(newClusterKey(), now)
	k.current.Store(next)
	return nil
}

func newClusterKey() secret {
	key := make(secret, 32)
	_, _ = rand.Read(key) // never fails
	return key
}

// inherit returns the first trust record of a cluster that is restored with the cluster token t.
func inherit(texts []string, t Token, now time.Time) (*Record, error) {
	if t.IsWitnessToken() {
		return nil, errors.New("this node has a witness token")
	}
	if expired(t.Expires(), now) {
		return nil, fmt.Errorf("the token %s has expired", t.ID())
	}
	exports, opened := make([]export, len(texts)), []*Record(nil)
	for i, text := range texts {
		e := &exports[i]
		if err := json.Unmarshal([]byte(text), e); err != nil {
			return nil, fmt.Errorf("the backup's keyring is invalid: %w", err)
		}
		if slices.Contains(e.Revoked, t.ID()) {
			return nil, fmt.Errorf("the token %s %w", t.ID(), ErrWasRevoked)
		}
		if _, ok := e.Keys[t.ID()]; ok {
			r, _, err := openRecord(text, nil, t)
			if err != nil {
				return nil, fmt.Errorf("the backup's keyring is invalid: %w", err)
			}
			// An export from a member without the cluster key has these revocations only inside.
			e.Retired, e.RevokedAll, opened = r.Retired, r.lastRevokeAll(), append(opened, r)
		}
	}
	if len(opened) == 0 {
		return nil, fmt.Errorf("the token %s is not a token of the old cluster", t.ID())
	}

	r := &Record{Lineage: exports[0].Lineage, Traced: true}
	for _, e := range exports {
		r.Retired, r.RevokedAll = union(r.Retired, e.Retired), max(r.RevokedAll, e.RevokedAll)
	}
	r.OnlyListed = r.RevokedAll != 0
	for _, o := range opened {
		r.Deleted, r.Exposed, r.Traced = union(r.Deleted, o.Deleted), union(r.Exposed, o.Exposed), r.Traced && o.Traced
	}
	if err := r.inheritAuthorities(opened); err != nil {
		return nil, err
	}
	r.inheritTokens(opened, exports)
	r.inheritCertificates(opened, exports, now)
	return r, nil
}

// union returns list with the elements of more that it lacks.
func union(list, more []string) []string {
	for _, s := range more {
		if !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	return list
}

func (r *Record) hasAuthority(id string) bool {
	return slices.ContainsFunc(r.Authorities, func(a authority) bool { return a.Secret.id() == id })
}

// inheritAuthorities takes the authorities of the first record, or of a record that has replaced them since. It omits
// those in r.Retired.
func (r *Record) inheritAuthorities(opened []*Record) error {
	from := opened[0]
	for _, o := range opened[1:] {
		switch newest := from.NewestIssuer(); {
		case o.NewestIssuer() == newest:
			if o.Authorities[0].Cross == nil { // see ForceRetire
				from = o
			}
		case o.hasAuthority(newest), slices.Contains(o.Retired, newest):
			from = o
		}
	}
	if id := from.NewestIssuer(); slices.Contains(r.Retired, id) {
		return fmt.Errorf("the authority %s was retired, and this node's token doesn't open the one that has replaced it", id)
	}
	for _, a := range from.Authorities {
		if !slices.Contains(r.Retired, a.Secret.id()) {
			a.Restored = true
			r.Authorities = append(r.Authorities, a)
		}
	}
	return nil
}

// inheritTokens takes the cluster tokens of all records, and revokes those that any export lists as revoked.
func (r *Record) inheritTokens(opened []*Record, exports []export) {
	for _, o := range opened {
		for _, t := range o.Tokens {
			if r.token(t.ID) == nil {
				t.First = true
				r.Tokens = append(r.Tokens, t)
			}
		}
	}
	// A witness token admits one node once, and only the original's membership says whether it was used.
	r.RevokeWitnessTokens(func(pki.TokenInfo) bool { return true })
	for _, e := range exports {
		for _, id := range e.Revoked {
			if r.token(id) == nil {
				r.Tokens = append(r.Tokens, knownToken{TokenInfo: pki.TokenInfo{ID: id}})
			}
			_, _ = r.RevokeToken(id) // the token is listed
		}
	}
}

// inheritCertificates takes the client certificates of all records, and revokes those that are revoked in any record
// or export.
func (r *Record) inheritCertificates(opened []*Record, exports []export, now time.Time) {
	position := map[family]int{}
	add := func(c certificate) {
		i, ok := position[c.Serial.family()]
		if !ok {
			position[c.Serial.family()], r.Certificates = len(r.Certificates), append(r.Certificates, c)
			return
		}
		have := &r.Certificates[i]
		revoked := max(have.Revoked, c.Revoked)
		if c.Renewals > have.Renewals {
			*have = c
		}
		have.Revoked, have.Expires = revoked, max(have.Expires, c.Expires)
	}
	for _, o := range opened {
		for _, c := range o.Certificates {
			if o.lastRevokeAll() == r.RevokedAll { // otherwise all certificates were revoked later
				add(c)
			}
		}
	}
	for _, e := range exports {
		for _, c := range e.Certificates {
			add(c)
		}
	}
	for i := range r.Certificates {
		c := &r.Certificates[i]
		// The restored data may predate the certificate's user, which Review would take for a deletion. The certificates
		// of a user who really was deleted are revoked already.
		c.HadUser = false
		c.Retired = c.Retired || c.Revoked == 0 && !r.hasAuthority(c.Authority)
	}
	r.dropExpired(now)
}
