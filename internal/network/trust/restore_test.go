package trust

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/pki"
)

func newToken(expires time.Time) Token { return must(ParseToken(NewToken(expires))) }

// exportOf returns the export of r by the cluster whose ID begins with the given byte.
func exportOf(r *Record, id byte) string { return r.export(cluster.ClusterID{id}, time.Now()) }

// restored returns the first record of a cluster that is restored from own while the other exports are beside it.
func restored(t Token, own string, others ...string) (*Record, error) {
	k := NewKeyring(t, time.Hour)
	if err := k.Restore(append([]string{own}, Related(own, others)...), 1); err != nil {
		return nil, err
	}
	r, _, err := openRecord(k.First(), nil, t)
	return r, err
}

func wantCertificate(t *testing.T, r *Record, leaf *x509.Certificate, valid bool) {
	t.Helper()
	if got := r.signerOf(leaf) != "" && !r.revokes(leaf); got != valid {
		t.Errorf("the certificate of %s is valid: %v", leaf.Subject.CommonName, got)
	}
}

func TestOnlyAValidTokenRestoresTheAuthority(t *testing.T) {
	now := time.Now()
	valid, revoked, brief := newToken(time.Time{}), newToken(time.Time{}), newToken(now.Add(time.Hour))
	witness := must(ParseToken(NewWitnessToken(pki.Witness{Name: "w", Addr: "w:1"})))
	r := newRecord(revoked, now)
	for _, token := range []Token{valid, brief, witness} {
		must(r.AddToken(token, pki.Origin{}, now))
	}
	must(r.RevokeToken(revoked.ID()))
	text := exportOf(r, 1)
	for want, token := range map[string]Token{"revoked": revoked, "expired": brief, "witness": witness, "not a token": newToken(time.Time{})} {
		if _, err := inherit([]string{text}, token, now.Add(2*time.Hour)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	got := must(restored(valid, text))
	if got.NewestIssuer() != r.NewestIssuer() || !got.token(revoked.ID()).Revoked || !got.token(witness.ID()).Revoked {
		t.Errorf("restored %+v", got)
	}
}

func TestExportRevealsNoSecret(t *testing.T) {
	first, second := newToken(time.Time{}), newToken(time.Time{})
	r := newRecord(first, time.Now())
	must(r.AddToken(second, pki.Origin{}, time.Now()))
	must(r.RevokeToken(addToken(r, pki.Origin{})))
	before := exportOf(r, 1)
	if before != exportOf(r, 1) {
		t.Error("two members get different exports")
	}
	for _, s := range [][]byte{first.secret, r.Authorities[0].Secret, r.Authorities[0].Key} {
		if strings.Contains(before, base64.StdEncoding.EncodeToString(s)[:20]) || bytes.Contains([]byte(before), s) {
			t.Errorf("a secret is in %s", before)
		}
	}
	_, key, err := openRecord(before, nil, first)
	must(r.RevokeToken(first.ID()))
	if _, _, after := openRecord(exportOf(r, 1), key, first); err != nil || after == nil {
		t.Errorf("before the revocation: %v; afterwards, with the earlier key: %v", err, after)
	}
}

func TestLaterRevocationsHoldForAnEarlierBackup(t *testing.T) {
	now, token, next := time.Now(), newToken(time.Time{}), newToken(time.Time{})
	original := newRecord(token, now)
	kept, stolen := obtain(original, nil, "kept"), obtain(original, nil, "stolen")
	first := exportOf(original, 1)
	later := must(restored(token, first))
	if _, _, err := later.Revoke(stolen, now); err != nil {
		t.Fatal(err)
	}
	must(later.AddToken(next, pki.Origin{}, now))

	// Another cluster with the same token decides nothing.
	unrelated := newRecord(token, now)
	must(unrelated.RevokeToken(token.ID()))
	for _, with := range []Token{token, next} {
		r := must(restored(with, first, exportOf(later, 2), exportOf(unrelated, 3)))
		wantCertificate(t, r, kept, true)
		wantCertificate(t, r, stolen, false)
	}

	// The original has gone on, and has a token that doesn't open the later record.
	own := newToken(time.Time{})
	must(original.AddToken(own, pki.Origin{}, now))
	wantCertificate(t, must(restored(own, exportOf(original, 1), exportOf(later, 2))), stolen, false)

	must(later.Rotate())
	renewed := leafOf(later.Renew(kept, now))
	must(later.Retire(now))
	r := must(restored(token, first, exportOf(later, 2)))
	wantCertificate(t, r, renewed, true)
	wantCertificate(t, r, kept, false)
	if _, err := restored(own, exportOf(original, 1), exportOf(later, 2)); err == nil || !strings.Contains(err.Error(), "retired") {
		t.Errorf("with only the retired authority: %v", err)
	}

	must(later.RevokeToken(token.ID()))
	if _, err := restored(token, first, exportOf(later, 2)); err == nil {
		t.Error("a token that was revoked later has restored the authority")
	}
	if r := must(restored(next, exportOf(later, 2), first)); !r.token(token.ID()).Revoked || r.hasAuthority(original.NewestIssuer()) {
		t.Errorf("the earlier backup has undone a revocation: %+v", r)
	}
}

func TestRevokeAllHoldsForAnEarlierBackup(t *testing.T) {
	token := newToken(time.Time{})
	r := newRecord(token, time.Now())
	r.RevokeAll("", time.Now())
	old := obtain(r, nil, "old")
	first := exportOf(r, 1)
	r = must(restored(token, first))
	wantCertificate(t, r, old, true)
	r.RevokeAll("", time.Now().Add(-time.Hour))
	issued := obtain(r, nil, "issued")
	r = must(restored(token, first, exportOf(r, 2)))
	wantCertificate(t, r, old, false)
	wantCertificate(t, r, issued, true)
}

func TestRestoredDataMayPredateUsersAndCertificates(t *testing.T) {
	now, token := time.Now(), newToken(time.Time{})
	original := newRecord(token, now)
	app := obtain(original, nil, "app")
	original.Review(fakeUsers{isRoot: map[string]bool{"app": false}}, now)
	r := must(restored(token, exportOf(original, 1)))
	unlisted := obtain(original, nil, "new")
	r.Review(fakeUsers{}, now)
	wantCertificate(t, r, app, true)
	wantCertificate(t, r, unlisted, true)
	r.RevokeUser("new", now)
	wantCertificate(t, r, unlisted, false)
}

func TestExportWithoutTheClusterKey(t *testing.T) {
	token := newToken(time.Time{})
	r := newRecord(token, time.Now())
	text := Stored{}.Export(&replicated.Membership{ID: cluster.ClusterID{1}, Keyring: r.seal(newClusterKey(), time.Now())}, time.Now())
	if got := must(restored(token, text)); !json.Valid([]byte(text)) || got.NewestIssuer() != r.NewestIssuer() {
		t.Errorf("restored %+v", got)
	}
	if len(Related(text, []string{exportOf(r, 1)})) != 1 {
		t.Error("the export has lost its lineage")
	}
}
