package server

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/service"
)

// This file warns of clients that are about to lose their access, because their certificate expires or its authority is
// being replaced.

// clientCertificatesService returns the service that watches the certificates with which clients connect.
func (s *Server) clientCertificatesService() service.Service {
	svc := service.Service{Gauges: func(gauge service.Gauge) {
		gauge("muster_client_certificates_expiring",
			"Client certificates that are in use at this member and about to expire, counted once for each host.",
			float64(len(s.expiringUses())))
	}}
	if s.authority != nil {
		svc.Run = s.moveToRenewals
		svc.Requests = map[byte]muster.RequestHandler{service.CertificateUseRequest: s.newUseReporter()}
	}
	return svc
}

// isRenewed implements [access.Gate.Issued].
func (s *Server) isRenewed(cert *x509.Certificate) (issued, renewed bool) {
	newest, listed := s.authority.Keyring.Newest(cert)
	// This member may not know a new certificate yet, so look at its issuer too.
	issued = listed || slices.ContainsFunc(s.authority.Trust().Authorities, func(ca *x509.Certificate) bool { return isIssuer(ca, cert) })
	return issued, listed && newest.Serial != serialOf(cert)
}

func serialOf(cert *x509.Certificate) string { return fmt.Sprintf("%X", cert.SerialNumber.Bytes()) }

// isIssuer reports whether ca, an authority of the cluster, has signed a verified certificate.
func isIssuer(ca, cert *x509.Certificate) bool {
	return cert.Issuer.CommonName == ca.Subject.CommonName
}

// warningTime returns how long before its expiry a client certificate counts as about to expire: a quarter of its
// lifetime, and at most a week. A certificate that is renewed three times in each lifetime never gets there.
func warningTime(cert *x509.Certificate) time.Duration {
	const backdating = time.Hour // of NotBefore
	return min((cert.NotAfter.Sub(cert.NotBefore)-backdating)/4, 7*24*time.Hour)
}

func expiresSoon(cert *x509.Certificate, now time.Time) bool {
	return cert.NotAfter.Sub(now) < warningTime(cert)
}

// renewalOf returns when cert was last renewed, or false if no renewal outlasts cert.
func (s *Server) renewalOf(cert *x509.Certificate) (time.Time, bool) {
	newest, listed := s.authority.Keyring.Newest(cert)
	return newest.Issued, listed && newest.Expires.After(cert.NotAfter)
}

// moveToRenewals asks clients to reconnect if their connection's certificate is about to expire and has been renewed.
// Those that read their files for each connection then see no error at the expiry, and cause no warning. It runs until
// ctx ends.
func (s *Server) moveToRenewals(ctx context.Context) {
	for s.gate != nil && wait.Sleep(ctx, time.Second) == nil {
		now := s.services.Clock.Now()
		s.gate.Reconnect(func(u access.Use) bool {
			if !expiresSoon(u.Certificate, now) {
				return false
			}
			at, renewed := s.renewalOf(u.Certificate)
			// Ask once when the renewal has been written to its file, and once more in case the file had to be copied.
			return renewed && slices.ContainsFunc([]time.Duration{3 * time.Second, 5 * time.Minute}, func(delay time.Duration) bool {
				return u.Opened.Before(at.Add(delay)) && now.After(at.Add(delay))
			})
		})
	}
}

// validUses is like [access.Gate.Uses], without the certificates that were revoked, or whose authority was retired.
func (s *Server) validUses() []access.Use {
	if s.gate == nil {
		return nil
	}
	authorities := s.authority.Trust().Authorities
	return slices.DeleteFunc(s.gate.Uses(), func(u access.Use) bool {
		trusted := slices.ContainsFunc(authorities, func(ca *x509.Certificate) bool { return isIssuer(ca, u.Certificate) })
		return !trusted || s.authority.Revoked(u.Certificate)
	})
}

// expiringUses returns the certificates that are in use and about to expire, or have just expired, earliest first.
func (s *Server) expiringUses() (expiring []access.Use) {
	uses, now := s.validUses(), s.services.Clock.Now()
	lasting := map[string]time.Time{} // when each user last connected with a certificate that is not about to expire
	for _, u := range uses {
		if user := u.Certificate.Subject.CommonName; !expiresSoon(u.Certificate, now) && u.Opened.After(lasting[user]) {
			lasting[user] = u.Opened
		}
	}
	for _, u := range uses {
		if !expiresSoon(u.Certificate, now) {
			continue
		}
		// A client without a connection counts for a while: it may run from a timer, or be locked out by the expiry.
		_, renewed := s.renewalOf(u.Certificate)
		replaced := renewed && !u.Stale || !lasting[u.Certificate.Subject.CommonName].Before(u.Opened)
		if u.Open || !replaced && now.Sub(u.Closed) < warningTime(u.Certificate) {
			expiring = append(expiring, u)
		}
	}
	slices.SortFunc(expiring, byExpiry)
	return expiring
}

func byExpiry(a, b access.Use) int {
	return cmp.Or(a.Certificate.NotAfter.Compare(b.Certificate.NotAfter),
		a.Certificate.SerialNumber.Cmp(b.Certificate.SerialNumber), strings.Compare(a.Host, b.Host))
}

// certificateReasons returns the `muster why` entries about this member's clients that need another certificate.
func (s *Server) certificateReasons() (reasons []clientReason) {
	add := func(uses []access.Use, reason func(client string, cert *x509.Certificate) event.Reason) {
		const maxReasons = 5
		for i, u := range uses[:min(len(uses), maxReasons)] {
			host, more := "the client at "+u.Host, ""
			if i == maxReasons-1 && len(uses) > maxReasons {
				more = fmt.Sprintf(" (%d more are not shown)", len(uses)-maxReasons)
			}
			named := withNames(host, u.Certificate.Subject.CommonName, "") + ", with the certificate " + serialOf(u.Certificate)
			reasons = append(reasons, clientReason{reason(host+more, u.Certificate), reason(named+more, u.Certificate)})
		}
	}
	add(s.expiringUses(), func(client string, cert *x509.Certificate) event.Reason {
		if _, renewed := s.renewalOf(cert); renewed {
			return diagnose.RenewalUnused(units.FormatTime(cert.NotAfter), client)
		}
		return diagnose.ClientCertificateExpiring(units.FormatTime(cert.NotAfter), client)
	})
	stale := slices.DeleteFunc(s.validUses(), func(u access.Use) bool { return !u.Open || !u.Stale || !s.isOfOldAuthority(u.Certificate) })
	slices.SortFunc(stale, byExpiry)
	add(stale, func(client string, _ *x509.Certificate) event.Reason { return diagnose.RotationAwaitsClient(client) })
	return reasons
}

// isOfOldAuthority reports whether the authority that is being replaced has signed a verified certificate.
func (s *Server) isOfOldAuthority(cert *x509.Certificate) bool {
	authorities := s.authority.Trust().Authorities
	return len(authorities) > 1 && isIssuer(authorities[1], cert)
}
