package trust

import (
	"crypto/x509"
	"errors"
	"strings"
	"time"
)

// This file implements two restrictions of a client certificate: a deadline that no renewal can extend, and having no
// user. Both are encoded in the certificate's subject, so they apply even if the trust record has lost its entry.

const (
	endsPrefix = "ends " // precedes the end in an organizational unit
	proxyUnit  = "proxy" // is the organizational unit of a certificate without a user; a subject must not be empty
)

// units returns the organizational units for the subject of c.
func (c certificate) units() (units []string) {
	if c.Proxy {
		units = append(units, proxyUnit)
	}
	if !c.Ends.IsZero() {
		units = append(units, endsPrefix+c.Ends.Format(time.RFC3339))
	}
	return units
}

// EndOf returns the time by which a client certificate and all its renewals expire. It returns the zero time if leaf
// can be renewed without a limit, is nil, or was not issued by a cluster's authority.
func EndOf(leaf *x509.Certificate) (end time.Time) {
	if leaf == nil || !strings.HasPrefix(leaf.Issuer.CommonName, authorityPrefix) {
		return end
	}
	for _, unit := range leaf.Subject.OrganizationalUnit {
		if text, ok := strings.CutPrefix(unit, endsPrefix); ok {
			end, _ = time.Parse(time.RFC3339, text) // the authority has written it
		}
	}
	return end
}

var errProxy = errors.New("the certificate of a proxy can't obtain certificates or cluster tokens")

// HasLimited reports whether the trust record lists a client certificate that has a renewal deadline or no user.
func (k *Keyring) HasLimited() bool { return k.current.Load().hasLimited }
