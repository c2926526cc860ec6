package trust

import (
	"crypto/x509"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/pki"
)

// fakeUsers says for each user whether it has the role root.
type fakeUsers struct {
	enabled bool
	isRoot  map[string]bool
}

func (u fakeUsers) Enabled() bool               { return u.enabled }
func (u fakeUsers) Users() []string             { return slices.Sorted(maps.Keys(u.isRoot)) }
func (u fakeUsers) HasRole(user, _ string) bool { return u.isRoot[user] }

var someUsers = map[string]bool{"root": true, "admin": true, "a,%pp": false}

// obtain returns a certificate that the holder of by has obtained while authentication is disabled. Until release
// 0.6.0, any certificate could do that.
func obtain(r *Record, by *x509.Certificate, user string) *x509.Certificate {
	var origin pki.Origin
	if by != nil {
		origin = originAs060(r, by)
	}
	return leafOf(r.Issue(clientKey, pki.Terms{User: user, TTL: time.Hour}, origin, EndOf(by), time.Now()))
}

// originAs060 returns the origin that release 0.6.0 records for a caller with the certificate by.
func originAs060(r *Record, by *x509.Certificate) pki.Origin {
	return through(must(r.OriginOfCertificate(by, "", true, time.Now())), by.Subject.CommonName)
}

// editAs040 drops the fields that release 0.4.0 doesn't know.
func editAs040(r *Record) {
	r.Traced, r.Deleted = false, nil
	for i := range r.Certificates {
		r.Certificates[i].Origin.Via, r.Certificates[i].HadUser = "", false
	}
	for i := range r.Tokens {
		r.Tokens[i].Origin.Via = ""
	}
}

func TestReviewRevokesWhatGoesBackToAUserWithoutRoot(t *testing.T) {
	for _, history := range []string{"today", "obtained under 0.4.0", "enabled under 0.4.0"} {
		now := time.Now()
		r := recordAt(now)
		admin := obtain(r, obtain(r, obtain(r, nil, "root"), "root"), "admin")
		app := obtain(r, admin, "a,%pp")
		token := must(ParseToken(NewToken(time.Time{})))
		must(r.AddToken(token, originAs060(r, obtain(r, app, "root")), now))
		byToken := leafOf(r.Issue(clientKey, pki.Terms{User: "root", TTL: time.Hour}, must(r.OriginOfToken(token.ID(), "")), time.Time{}, now))
		bad := []*x509.Certificate{byToken, leafOf(r.Renew(byToken, now)), obtain(r, obtain(r, app, "admin"), "admin")}
		plain := obtain(r, app, "other")
		if history != "today" {
			editAs040(r)
		}
		if history != "enabled under 0.4.0" {
			if revoked, _ := r.Review(fakeUsers{false, someUsers}, now); revoked != nil {
				t.Errorf("%s: revoked without authentication: %v", history, revoked)
			}
		}
		r.Review(fakeUsers{true, someUsers}, now)
		for i, leaf := range bad {
			if !r.revokes(leaf) {
				t.Errorf("%s: certificate %d is valid", history, i)
			}
		}
		if r.revokes(admin) || r.revokes(app) || r.Tokens[0].Revoked || !r.Tokens[1].Revoked ||
			r.revokes(plain) == (history == "enabled under 0.4.0") {
			t.Errorf("%s: %+v", history, r.Certificates)
		}
		if _, changed := r.Review(fakeUsers{true, map[string]bool{"root": true, "admin": false, "a,%pp": false}}, now); changed {
			t.Errorf("%s: what an administrator has obtained ends with its role", history)
		}
	}
}

// The operator's own authority can sign a certificate without a common name, for example for etcd's gRPC proxy.
func TestReviewRevokesWhatACertificateWithoutAUserHasObtained(t *testing.T) {
	for _, under040 := range []bool{false, true} {
		now := time.Now()
		r := recordAt(now)
		obtained := obtain(r, &x509.Certificate{}, "root")
		if under040 {
			editAs040(r)
		}
		r.Review(fakeUsers{false, someUsers}, now)
		r.Review(fakeUsers{true, someUsers}, now)
		if !r.revokes(obtained) {
			t.Errorf("obtained under 0.4.0: %v; the certificate is valid", under040)
		}
	}
}

func TestLongChainStaysShortAndUnauthorized(t *testing.T) {
	r := recordAt(time.Now())
	leaf := obtain(r, nil, "app")
	for _, c := range "abcdefgh" {
		leaf = obtain(r, leaf, strings.Repeat(string(c), 255))
	}
	if o := r.Certificates[len(r.Certificates)-1].Origin; len(o.Via) > 1024 || !slices.Contains(usersVia(o), nobody) {
		t.Errorf("via %s", o.Via)
	}
}

func TestCertificatesEndWithTheirUser(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	r.Authorities[0].Listed = false
	unlisted, early, gone, root := issueUnlisted(r, time.Hour, now), obtain(r, nil, "early"), obtain(r, nil, "gone"), obtain(r, nil, "root")
	child := obtain(r, obtain(r, nil, "old"), "root")
	r.Review(fakeUsers{false, map[string]bool{"gone": false, "root": true}}, now)
	r.Review(fakeUsers{}, now) // as after a migration, or a request to a member of 0.4.0
	r.RevokeUser("root", now)
	r.RevokeUser("old", now)
	r.Review(fakeUsers{true, map[string]bool{"old": true, "root": true}}, now)
	if !r.revokes(gone) || !r.revokes(child) || !r.revokes(unlisted) || r.list(unlisted, now) ||
		r.revokes(early) || r.revokes(root) || r.revokes(obtain(r, nil, "old")) {
		t.Errorf("%+v", r.Certificates)
	}
}

func TestNoRenewalPassesTheEnd(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	r, end := recordAt(now), now.Add(90*time.Minute)
	leaf := leafOf(r.Issue(clientKey, pki.Terms{User: "root", TTL: time.Hour, MaxTTL: 90 * time.Minute}, pki.Origin{}, time.Time{}, now))
	must(r.Rotate())
	r.Certificates = nil // a recovery has lost the entry
	leaf = leafOf(r.Renew(leaf, now.Add(50*time.Minute)))
	must(r.Retire(now))
	leaf = leafOf(r.Renew(leaf, now.Add(80*time.Minute)))
	if !leaf.NotAfter.Equal(end) || !r.Certificates[0].info().Ends.Equal(end) {
		t.Errorf("valid until %v, want %v: %+v", leaf.NotAfter, end, r.Certificates)
	}
	if _, err := r.Renew(leaf, end.Add(time.Second)); err == nil {
		t.Error("renewed after its end")
	}
}
