package metrics

import (
	"crypto/x509"
	"encoding/pem"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/musterhq/muster/internal/network/certs"
)

// Files names the files of a member that are examined at each scrape.
type Files struct {
	// DiskSpace measures the file system of the data directory, in bytes.
	DiskSpace func() (free, total int64, err error)
	// Certificates maps the name of a flag to the certificate file that the flag names,
	// or to "" if the flag is not set.
	Certificates map[string]string
}

// filesTimeout is how long a scrape waits for the file system. The other metrics must be
// served while the disk is stalled.
const filesTimeout = time.Second

// fileCollector collects the metrics that need the file system.
type fileCollector struct {
	Files
	reading singleflight.Group // so that a stalled disk blocks only one goroutine
}

// Describe implements prometheus.Collector; see [collector.Describe].
func (c *fileCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *fileCollector) Collect(out chan<- prometheus.Metric) {
	select {
	case r := <-c.reading.DoChan("", func() (any, error) { return c.read(), nil }):
		for _, m := range r.Val.([]prometheus.Metric) {
			out <- m
		}
	case <-time.After(filesTimeout):
	}
}

// read returns the metrics of the files that can be read.
func (f Files) read() (out []prometheus.Metric) {
	gauge := func(name, help string, value float64, labels prometheus.Labels) {
		out = append(out, prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, value))
	}
	if free, total, err := f.DiskSpace(); err == nil {
		gauge("muster_disk_free_bytes", "Free space on the file system of the data directory.", float64(free), nil)
		gauge("muster_disk_size_bytes", "Size of the file system of the data directory.", float64(total), nil)
	}
	for name, path := range f.Certificates {
		if cert := firstCertificate(path); cert != nil {
			gauge("muster_certificate_expiry_timestamp_seconds", "When the certificate that the flag names expires, as Unix time.",
				float64(cert.NotAfter.Unix()), prometheus.Labels{"flag": name})
		}
	}
	return out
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
