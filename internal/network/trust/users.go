package trust

import (
	"crypto/x509"
	"encoding/hex"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/pki"
)

// This file revokes credentials based on the cluster's users. A certificate is revoked when its user is deleted.
// Certificates and cluster tokens obtained while authentication was disabled are checked once it is enabled: they are
// revoked unless every user in [pki.Origin.Via] has the root role.

// Users is a point-in-time view of the users that client certificates authenticate. The store's Auth implements it.
type Users interface {
	// Enabled reports whether authentication is enabled. Otherwise every certificate has access to all keys.
	Enabled() bool
	// Users returns the names of all users, sorted.
	Users() []string
	// HasRole reports whether the user exists and has the role. Users with the "root" role may obtain credentials.
	HasRole(user, role string) bool
}

// root is the name of the administrator, and of the role that may obtain credentials.
const root = "root"

// nobody is a placeholder user name in [pki.Origin.Via]. It never has the root role.
const nobody = "*"

// through returns o with a user added to o.Via. The user is "" for a certificate without a common name.
func through(o pki.Origin, user string) pki.Origin {
	const maxVia = 1024 // a chain of certificates must not fill the trust record
	if user == root || slices.Contains(usersVia(o), user) {
		return o
	}
	if o.Via = strings.TrimPrefix(o.Via+","+url.PathEscape(user), ","); user == "" || len(o.Via) > maxVia {
		o.Via = nobody
	}
	return o
}

// unauthorized reports whether a credential with origin o was obtained anonymously or by a user without the root role.
// It returns false if authentication is disabled.
func unauthorized(o pki.Origin, users Users) bool {
	lacksRoot := func(user string) bool { return !users.HasRole(user, root) }
	return users.Enabled() && (o.Anonymous() || slices.ContainsFunc(usersVia(o), lacksRoot))
}

// Unauthorized reports whether [Record.Review] would revoke a verified certificate, or the cluster token that signed
// it, because it was obtained anonymously or through a user without the root role.
func (k *Keyring) Unauthorized(leaf *x509.Certificate, users Users) bool {
	c := k.current.Load()
	if id, ok := tokenOfCertificate(leaf); ok {
		t := c.record.token(id)
		return t != nil && unauthorized(t.Origin, users)
	}
	entry := c.certificates[serialOf(leaf.SerialNumber).family()]
	return entry != nil && unauthorized(entry.Origin, users)
}

// Review revokes the certificates of deleted users. If authentication is enabled, it also revokes certificates and
// cluster tokens obtained without the root role. It returns their serial numbers and IDs. Review remembers which
// certificates belong to existing users, so that a later call can detect a deletion. The user list must be at least as
// recent as r.
func (r *Record) Review(users Users, now time.Time) (revoked []string, changed bool) {
	if !r.Traced {
		r.trace(users)
		r.Traced, changed = true, true
	}
	// confirm clears o.Via once its users have passed the check, so that the credential survives if they later lose the
	// root role.
	confirm := func(o *pki.Origin) {
		if users.Enabled() && o.Via != "" {
			o.Via, changed = "", true
		}
	}
	names := users.Users()
	for i := range r.Certificates {
		c := &r.Certificates[i]
		_, exists := slices.BinarySearch(names, c.User)
		switch {
		case c.Revoked != 0:
		case unauthorized(c.Origin, users), c.HadUser && !exists:
			c.Revoked, revoked = now.Unix(), append(revoked, c.Serial.String())
		default:
			confirm(&c.Origin)
			if exists && !c.HadUser && c.User != root { // see RevokeUser
				c.HadUser, changed = true, true
			}
		}
	}
	for i := range r.Tokens {
		switch t := &r.Tokens[i]; {
		case t.Revoked:
		case unauthorized(t.Origin, users):
			t.Revoked, t.Secret, revoked = true, nil, append(revoked, t.ID)
		default:
			confirm(&t.Origin)
		}
	}
	return revoked, changed || len(revoked) > 0
}

// trace reconstructs Origin.Via, which a record of release 0.4.0 lacks. Via lists the users through whom a
// credential was obtained, and trace finds them by following the chain of Origin.By links.
//
// Review revokes a credential if a user in Via lacks the root role. If authentication is already enabled, that could
// lock out clients set up by a former administrator. In that case trace handles only credentials with root access, and
// ignores "user NAME" links, which usually mean a password login.
func (r *Record) trace(users Users) {
	follow := func(o pki.Origin) pki.Origin {
		by := o.By
		for range len(r.Certificates) + len(r.Tokens) { // a token that was added again may close a cycle
			kind, id, _ := strings.Cut(by, " ")
			s, _ := hex.DecodeString(id)
			switch c := r.certificate(s); {
			case kind == "token" && r.token(id) != nil:
				by = r.token(id).Origin.By
			case kind == "certificate" && c != nil && c.User != "": // RevokeSerial adds entries without a user
				o, by = through(o, c.User), c.Origin.By
			case kind == "user" && !users.Enabled():
				return through(o, id)
			default:
				return o
			}
		}
		return o
	}
	for i, c := range r.Certificates {
		if !users.Enabled() || users.HasRole(c.User, root) {
			r.Certificates[i].Origin = follow(c.Origin)
		}
	}
	for i, t := range r.Tokens {
		r.Tokens[i].Origin = follow(t.Origin)
	}
}

// maxDeleted is the number of names that Record.Deleted keeps.
const maxDeleted = 1000

// RevokeUser revokes the certificates of a user who is about to be deleted, and the credentials that the user has
// obtained without the root role. It does nothing for root, because that name always means the administrator, even if
// the user is deleted and re-added while authentication is disabled.
func (r *Record) RevokeUser(name string, now time.Time) (revoked []string, changed bool) {
	if name == root || name == "" {
		return nil, false
	}
	certificates, tokens := r.revokeDescendants("", now, func(o pki.Origin) bool { return slices.Contains(usersVia(o), name) })
	revoked = append(certificates, tokens...)
	for i, c := range r.Certificates {
		if c.Revoked == 0 && c.User == name {
			r.Certificates[i].Revoked, revoked = now.Unix(), append(revoked, c.Serial.String())
		}
	}
	if r.incomplete() && !r.revokesUnlisted(name) {
		r.Deleted, changed = slices.Concat(r.Deleted[max(0, len(r.Deleted)+1-maxDeleted):], []string{name}), true
	}
	return revoked, changed || len(revoked) > 0
}

// revokesUnlisted reports whether the user's unlisted certificates count as revoked.
func (r *Record) revokesUnlisted(user string) bool {
	return r.OnlyListed || slices.Contains(r.Deleted, user)
}

// usersVia returns the names in o.Via.
func usersVia(o pki.Origin) (names []string) {
	for escaped := range strings.FieldsFuncSeq(o.Via, func(r rune) bool { return r == ',' }) {
		name, _ := url.PathUnescape(escaped) // the cluster has escaped it
		names = append(names, name)
	}
	return names
}
