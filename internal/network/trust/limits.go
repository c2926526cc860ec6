package trust

import (
	"crypto/x509"
	"errors"
	"strings"
	"time"
)

// This file implements two kinds of restricted client certificate: those with a deadline that no renewal can extend,
// and those without a user. The restrictions are encoded in the subject, so they hold even if the certificate's entry
// in the trust record is lost.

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

// EndOf returns the final expiry of a client certificate, which no renewal can extend. It returns the zero time if leaf
// is nil, has no such limit, or was not issued by a cluster's authority.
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
