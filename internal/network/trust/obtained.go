package trust

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/pki"
)

// Each client certificate and cluster token names the credential that has obtained it, in [pki.Origin.By]. This file
// follows those links, so that revoking a certificate also revokes its descendants: the credentials that
// were obtained with it, directly or through others.

// credential identifies a client certificate with its renewals, or a cluster token. At most one field is set.
type credential struct {
	family family
	token  string
}

// parentOf returns the credential that has obtained the one with the origin o. It returns the zero value if the caller
// had neither a certificate of the cluster nor a cluster token.
func parentOf(o pki.Origin) (parent credential) {
	switch kind, id, _ := strings.Cut(o.By, " "); kind {
	case "token":
		parent.token = id
	case "certificate":
		n, _ := new(big.Int).SetString(id, 16)
		parent.family = serialOf(n).family()
	}
	return parent
}

// origins returns the origin of each credential in the trust record.
func (r *Record) origins() map[credential]pki.Origin {
	all := make(map[credential]pki.Origin, len(r.Certificates)+len(r.Tokens))
	for _, c := range r.Certificates {
		all[credential{family: c.Serial.family()}] = c.Origin
	}
	for _, t := range r.Tokens {
		all[credential{token: t.ID}] = t.Origin
	}
	return all
}

// ancestors returns the credentials that have a valid descendant. The trust record must keep their entries even if
// they have ended. Otherwise a thief could hide a cluster token behind a certificate that lasts a second.
func (r *Record) ancestors(now time.Time) map[credential]bool {
	origins, found := r.origins(), map[credential]bool{}
	follow := func(o pki.Origin) {
		for p := parentOf(o); p != (credential{}) && !found[p]; p = parentOf(origins[p]) {
			found[p] = true
		}
	}
	for _, c := range r.Certificates {
		if c.valid(now) {
			follow(c.Origin)
		}
	}
	for _, t := range r.Tokens {
		if t.verdict(now) == Valid {
			follow(t.Origin)
		}
	}
	return found
}

// RevokeObtained revokes the descendants of the certificate with the serial number n, even if a credential between
// them has ended. It returns the serial numbers of the certificates and the IDs of the cluster tokens.
//
// The cluster token with the ID own stays valid, with all that it has obtained. It is the token of the operator who
// revokes, who could otherwise be locked out.
func (r *Record) RevokeObtained(n *big.Int, own string, now time.Time) (certificates, tokens []string) {
	s, user := serialOf(n), ""
	if c := r.certificate(s); c != nil {
		user = c.User
	}
	origins := r.origins()
	return r.revokeDescendants(own, now, func(o pki.Origin) bool {
		p := parentOf(o)
		if _, listed := origins[p]; listed || p == (credential{}) {
			return p == credential{family: s.family()}
		}
		// Release 0.6.0 drops the entries of expired credentials, so the link may be missing. Only the users through
		// whom the credential was obtained are known then.
		return user != "" && user != root && (o.Via == nobody || slices.Contains(usersVia(o), user))
	})
}

// revokeDescendants revokes the valid credentials whose origin matches, and the descendants of all that match.
// See [Record.RevokeObtained] for own and the results.
func (r *Record) revokeDescendants(own string, now time.Time, matches func(pki.Origin) bool) (certificates, tokens []string) {
	children, queue := map[credential][]credential{}, []credential(nil)
	for c, o := range r.origins() {
		if children[parentOf(o)] = append(children[parentOf(o)], c); matches(o) {
			queue = append(queue, c)
		}
	}
	found := map[credential]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		if c := queue[0]; !found[c] && c != (credential{token: own}) { // a token that was added again may close a cycle
			found[c], queue = true, append(queue, children[c]...)
		}
	}
	for i, c := range r.Certificates {
		if found[credential{family: c.Serial.family()}] && c.valid(now) {
			r.Certificates[i].Revoked, certificates = now.Unix(), append(certificates, c.Serial.String())
		}
	}
	for i := range r.Tokens {
		if t := &r.Tokens[i]; found[credential{token: t.ID}] && t.verdict(now) == Valid {
			t.Revoked, t.Secret, tokens = true, nil, append(tokens, t.ID)
		}
	}
	return certificates, tokens
}

// KeepingLastToken returns an edit that fails if the given one revokes the last valid cluster token. An operator who
// has replaced the token with a certificate, and now revokes that certificate, would have no credential left.
func KeepingLastToken(edit Edit, now time.Time) Edit {
	isValid := func(t knownToken) bool { return t.verdict(now) == Valid && !t.isWitnessToken() }
	return func(r *Record) (bool, error) {
		had := slices.ContainsFunc(r.Tokens, isValid)
		changed, err := edit(r)
		if err == nil && had && !slices.ContainsFunc(r.Tokens, isValid) {
			return false, wording.Errorf("nothing was revoked, because the last valid cluster token goes back to a certificate, " +
				"and would end with it. Run `muster token create`, and repeat the command with the new token")
		}
		return changed, err
	}
}

// errApplication returns the error for a certificate that asks for a credential without the role root.
func errApplication(user string) error {
	return fmt.Errorf("the certificate of %q is an application's, and obtains no other credential; "+
		"use a cluster token, or the certificate of root or of a user with the role root", user)
}
