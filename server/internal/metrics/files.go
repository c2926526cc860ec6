package metrics

import (
	"crypto/x509"
	"encoding/pem"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/server/internal/service"
)

// filesTimeout is how long a scrape waits for the file system. The other metrics must be
// served while the disk is stalled.
const filesTimeout = time.Second

// collectCertificates reports the certificates whose files can be read in time.
func (c *collector) collectCertificates(gauge service.Gauge) {
	expiries, _ := c.reading.Do(filesTimeout, func() map[string]time.Time {
		expiries := map[string]time.Time{}
		for flag, path := range c.from.Certificates {
			if cert := firstCertificate(path); cert != nil {
				expiries[flag] = cert.NotAfter
			}
		}
		return expiries
	})
	for flag, t := range expiries {
		gauge("muster_certificate_expiry_timestamp_seconds",
			"When the certificate that the flag names expires, as Unix time. Not for authorities or automatic certificates.",
			float64(t.Unix()), "flag", flag)
	}
}

// firstCertificate returns the first certificate in a PEM file, or nil if none can be read.
func firstCertificate(path string) *x509.Certificate {
	data, err := certs.ReadFile(path)
	if err != nil {
		return nil
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			return cert
		}
	}
	return nil
}
