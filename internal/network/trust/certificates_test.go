package trust

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/pki"
)

var clientKey = newKey().Public()

func leafOf(chain []byte, err error) *x509.Certificate {
	block, _ := pem.Decode(must(chain, err))
	return must(x509.ParseCertificate(block.Bytes))
}

func recordAt(now time.Time) *Record { return newRecord(must(ParseToken(NewToken(time.Time{}))), now) }

// issueUnlisted returns a certificate as release 0.3.0 issues it.
func issueUnlisted(r *Record, ttl time.Duration, now time.Time) *x509.Certificate {
	template := leafTemplate("old", now.Add(-clientBackdating), now.Add(ttl), x509.ExtKeyUsageClientAuth)
	return must(x509.ParseCertificate(must(must(r.Authorities[0].clientSigner()).sign(template, clientKey))))
}

func TestRenewalsKeepTheLifetimeAndOneEntry(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	first := leafOf(r.Issue(clientKey, pki.Terms{User: "ann", TTL: time.Hour + 700*time.Millisecond}, pki.Origin{}, time.Time{}, now))
	leaf := first
	for range 100 {
		now = now.Add(20*time.Minute + 300*time.Millisecond)
		r.dropExpired(now)
		leaf = leafOf(r.Renew(leaf, now))
	}
	if leaf.NotAfter.Sub(leaf.NotBefore) != first.NotAfter.Sub(first.NotBefore) || leaf.Subject.CommonName != "ann" {
		t.Errorf("the renewal is for %s, from %v to %v", leaf.Subject, leaf.NotBefore, leaf.NotAfter)
	}
	if len(r.Certificates) != 1 || !r.Certificates[0].info().Includes(serialOf(first.SerialNumber).String()) {
		t.Errorf("the list: %+v", r.Certificates)
	}
	if _, err := r.Renew(first, now); err == nil {
		t.Error("an expired certificate was renewed")
	}
	if r.dropExpired(now.Add(2 * time.Hour)); len(r.Certificates) > 0 {
		t.Error("an expired certificate stays listed")
	}
}

// Release 0.3.0 drops the list when it changes the record, so an entry may not show the last renewal.
func TestRevocationOutlastsRenewalsThatTheListHasMissed(t *testing.T) {
	const week = 7 * 24 * time.Hour
	now := time.Now()
	r := recordAt(now)
	stolen := issueUnlisted(r, week, now)
	now = now.Add(week - time.Hour)
	renewed := leafOf(r.Renew(stolen, now))
	r.Certificates = nil
	if _, _, err := r.Revoke(stolen, now); err != nil {
		t.Fatal(err)
	}
	r.dropExpired(renewed.NotAfter)
	if _, err := r.Renew(renewed, renewed.NotAfter); !errors.Is(err, ErrRevoked) {
		t.Errorf("a renewal of the revoked certificate: %v", err)
	}
	if r.dropExpired(renewed.NotAfter.Add(week)); len(r.Certificates) > 0 {
		t.Error("the revocation is kept for ever")
	}
}

func TestUnlistedCertificatesCanBeRevoked(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	bySerial, other := issueUnlisted(r, time.Hour, now), issueUnlisted(r, time.Hour, now)
	if _, _, err := r.RevokeSerial(bySerial.SerialNumber, false, now); err == nil {
		t.Error("a serial number that may be mistyped was revoked")
	}
	if _, _, err := r.RevokeSerial(big.NewInt(7), true, now); err == nil {
		t.Error("a serial number that no certificate can have was revoked")
	}
	if _, _, err := r.Revoke(issueUnlisted(recordAt(now), time.Hour, now), now); err == nil {
		t.Error("a certificate of another cluster was revoked")
	}
	_, _, err := r.RevokeSerial(bySerial.SerialNumber, true, now)
	if r.dropExpired(now.AddDate(100, 0, 0)); err != nil || !r.revokes(bySerial) || r.revokes(other) {
		t.Errorf("after the revocation: %v, %+v", err, r.Certificates)
	}
	r.RevokeAll("", now)
	if r.list(other, time.Now()) || !r.revokes(bySerial) || !r.revokes(other) || r.revokes(leafOf(r.Issue(clientKey, pki.Terms{User: "ann", TTL: time.Hour}, pki.Origin{}, time.Time{}, now))) {
		t.Errorf("after all were revoked: %+v", r.Certificates)
	}
}

// The record is part of the membership, which must fit into one message between members.
func TestFullListFitsIntoAMessage(t *testing.T) {
	depth.Slow(t)
	now := time.Now()
	origin := pki.Origin{By: "certificate " + newSerial(nil).String(), Member: "0123456789abcdef", Address: "192.168.100.100:2379"}
	for _, user := range []string{"application-with-a-long-name", strings.Repeat("<", 255)} {
		r := recordAt(now)
		leaf := leafOf(r.Issue(clientKey, pki.Terms{User: user, TTL: time.Hour}, origin, time.Time{}, now))
		for r.checkRoom() == nil {
			for range 100 {
				c := r.Certificates[0]
				c.Serial = newSerial(nil)
				r.Certificates = append(r.Certificates, c)
			}
		}
		if _, err := r.Issue(clientKey, pki.Terms{User: user, TTL: time.Hour}, origin, time.Time{}, now); err == nil {
			t.Error("a certificate was added to the full list")
		}
		leafOf(r.Renew(leaf, now))
		if size := len(must(json.Marshal(r.seal(make(secret, 32), now)))); size > wire.MaxControl/2 {
			t.Errorf("%d certificates take %d bytes", len(r.Certificates), size)
		}
	}
}

func TestProofNeedsAValidTokenAndTheSameRequest(t *testing.T) {
	own, other := must(ParseToken(NewToken(time.Time{}))), must(ParseToken(NewToken(time.Time{})))
	k, request := NewKeyring(own, time.Hour), []byte("request")
	if id := k.Proven(request, own.Prove(request)); id != own.ID() {
		t.Errorf("a correct proof gives %q", id)
	}
	for _, proof := range []string{"", own.ID(), own.ID() + ".", own.Prove([]byte("other")), other.Prove(request)} {
		if id := k.Proven(request, proof); id != "" {
			t.Errorf("the proof %q gives %q", proof, id)
		}
	}
}

// The record forgets credentials that have expired, and with them that an anonymous caller has obtained them. A
// request that was admitted just before the expiry must not turn them into lasting ones.
func TestExpiredCredentialsObtainNothing(t *testing.T) {
	now := time.Now()
	r, anonymous := recordAt(now), pki.Origin{By: "anonymous", Member: "1", Address: "127.0.0.1:2379"}
	leaf := leafOf(r.Issue(clientKey, pki.Terms{User: "root", TTL: time.Second}, anonymous, time.Time{}, now))
	now = now.Add(2 * time.Second)
	r.dropExpired(now)
	if origin, err := r.OriginOfCertificate(leaf, "own", false, now); err == nil {
		t.Errorf("an expired certificate has the origin %+v", origin)
	}
	if origin, err := r.OriginOfToken("forgotten", "own"); err == nil {
		t.Errorf("a token that the record has dropped has the origin %+v", origin)
	}
	if _, err := r.OriginOfToken("own", "own"); err != nil {
		t.Errorf("the member's own token: %v", err)
	}
}
