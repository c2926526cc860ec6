package trust

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/pki"
)

func addToken(r *Record, origin pki.Origin) (id string) {
	token := must(ParseToken(NewToken(time.Time{})))
	must(r.AddToken(token, origin, time.Now()))
	return token.ID()
}

func TestOnlyAdministratorsObtainCredentials(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	for _, c := range []struct {
		user            string
		hasRole, obtain bool
	}{{"app", false, false}, {"ops", true, true}, {"root", false, true}} {
		if _, err := r.OriginOfCertificate(obtain(r, nil, c.user), "", c.hasRole, now); c.obtain != (err == nil) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// A thief must not be able to hide a credential behind one that has ended.
func TestRevocationReachesAllThatWasObtained(t *testing.T) {
	for name, end := range map[string]func(r *Record, between *x509.Certificate){
		"valid":   func(*Record, *x509.Certificate) {},
		"expired": func(r *Record, c *x509.Certificate) { r.certificate(serialOf(c.SerialNumber)).Expires = 1 },
		"retired": func(r *Record, c *x509.Certificate) { r.certificate(serialOf(c.SerialNumber)).Retired = true },
		"dropped by 0.6.0": func(r *Record, c *x509.Certificate) {
			r.Certificates = slices.DeleteFunc(r.Certificates, func(e certificate) bool { return e.info().Includes(serialOf(c.SerialNumber).String()) })
		},
	} {
		now := time.Now()
		r := recordAt(now)
		app, other := obtain(r, nil, "app"), obtain(r, nil, "other")
		between := obtain(r, leafOf(r.Renew(app, now)), "root")
		first := addToken(r, originAs060(r, between))
		byToken := must(r.OriginOfToken(first, ""))
		second, own, unrelated := addToken(r, byToken), addToken(r, byToken), addToken(r, originAs060(r, other))
		last := leafOf(r.Issue(clientKey, pki.Terms{User: "root", TTL: time.Hour}, byToken, time.Time{}, now))
		end(r, between)
		r.dropExpired(now)

		must(r.RevokeToken(first))
		if r.revokes(last) || r.token(second).Revoked {
			t.Errorf("%s: revoking a cluster token has ended another credential", name)
		}
		_, tokens := r.RevokeObtained(app.SerialNumber, own, now)
		if !slices.Equal(tokens, []string{second}) || !r.revokes(last) || r.revokes(other) || r.token(unrelated).Revoked {
			t.Errorf("%s: revoked the tokens %v, want %s; certificates: %+v", name, tokens, second, r.Certificates)
		}
	}
}
