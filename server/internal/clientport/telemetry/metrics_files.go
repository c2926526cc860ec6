package telemetry

import (
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/server/internal/service"
)

// filesTimeout is how long a scrape waits for the file system. The other metrics must be
// served while the disk is stalled.
const filesTimeout = time.Second

// collectCertificates reports the expiry time of each certificate file that can be read within filesTimeout.
func (c *collector) collectCertificates(gauge service.Gauge) {
	expiries, _ := c.reading.Do(filesTimeout, func() map[string]time.Time {
		expiries := map[string]time.Time{}
		for flag, path := range c.from.Certificates {
			text, _ := certs.ReadFile(path) // an unreadable file has no metric
			if chain := certs.Parse(text); len(chain) > 0 {
				expiries[flag] = chain[0].NotAfter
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
