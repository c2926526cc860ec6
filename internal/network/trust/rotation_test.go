package trust

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"
)

// accepts reports whether a client that trusts only root accepts the client port of a member with the trust record r.
func accepts(r *Record, root []byte) bool {
	k := NewKeyring(must(ParseToken(NewToken(time.Time{}))), time.Hour)
	k.current.Store(must(k.newKeys(Stored{}, r)))
	chain := must(k.ServerCredentials("", []string{"n1"})).Certificate
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	options.Roots.AddCert(must(x509.ParseCertificate(root)))
	for _, der := range chain.Certificate[1:] {
		options.Intermediates.AddCert(must(x509.ParseCertificate(der)))
	}
	_, err := chain.Leaf.Verify(options)
	return err == nil
}

func TestEarlierAuthoritiesVerifyMembersUntilTheyAreForcedOut(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	first, old := r.Authorities[0].Cert, obtain(r, nil, "app")
	leaf := old
	for i := range maxCross {
		must(r.Rotate())
		if _, err := r.Retire(now); err == nil || !strings.Contains(err.Error(), `"app"`) {
			t.Fatalf("retired before the renewal: %v", err)
		}
		leaf = leafOf(r.Renew(leaf, now))
		if must(r.Retire(now)); !accepts(r, first) || r.signerOf(old) != "" {
			t.Fatalf("rotation %d: the first authority verifies members: %v; its client's signer: %q", i, accepts(r, first), r.signerOf(old))
		}
	}
	must(r.Rotate())
	leafOf(r.Renew(leaf, now))
	if _, err := r.Retire(now); err == nil || !accepts(r, first) {
		t.Errorf("the chain is full, and Retire returns %v", err)
	}
	previous := r.Authorities[1].Cert
	if !r.ForceRetire(now) || accepts(r, first) || accepts(r, previous) || !accepts(r, r.Authorities[0].Cert) || r.ForceRetire(now) {
		t.Errorf("after ForceRetire: %+v", r.Authorities)
	}
}

func TestRetireNeedsACompleteListOfCertificates(t *testing.T) {
	now := time.Now()
	r := recordAt(now)
	r.Authorities[0].Listed = false
	must(r.Rotate())
	if _, err := r.Retire(now); err == nil {
		t.Error("retired an authority whose certificates are unknown")
	}
	r.RevokeAll("", now)
	must(r.Retire(now))
}
