package telemetry

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/musterhq/muster/internal/kv"
)

// This file and the other metrics*.go files count what the server does, and serve the numbers to Prometheus, together
// with those of its node.
//
// Metrics whose names begin with etcd_ and grpc_ mean the same as in etcd, so that
// dashboards and alerts for etcd work. Metrics that etcd does not have begin with
// muster_.

// Metrics holds what is counted while requests are served. Its methods and fields
// are safe for concurrent use.
type Metrics struct {
	Calls  *Calls
	Ranges Outcomes // reads of the store

	HealthSuccesses, HealthFailures atomic.Uint64
	FailedProposals                 atomic.Uint64

	failedReadIndexes, slowReadIndexes atomic.Uint64
	slowApplies                        atomic.Uint64

	leaseTTL prometheus.Observer
	commit   prometheus.Observer
	checks   *prometheus.CounterVec
	passed   *prometheus.GaugeVec
	registry *prometheus.Registry // the collectors that describe their metrics
	scraped  *collector           // the other metrics; set by Handler
}

// NewMetrics returns metrics that are all zero. If extensive is set, they include a
// histogram of how long the calls of each gRPC method take.
func NewMetrics(extensive bool) *Metrics {
	registry := prometheus.NewRegistry()
	add := promauto.With(registry)
	histogram := func(name, help string, first float64, buckets int, labels ...string) *prometheus.HistogramVec {
		bounds := prometheus.ExponentialBuckets(first, 2, buckets)
		return add.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: bounds}, labels)
	}
	ranges := histogram("etcd_server_range_duration_seconds", "How long ranges read from the store.", 0.0001, 20, "success")
	requests := histogram("etcd_server_request_duration_seconds", "Time from the arrival of a write or range to its response.",
		0.001, 14, "type", "success")
	return &Metrics{
		checks: add.NewCounterVec(prometheus.CounterOpts{
			Name: "etcd_server_healthchecks_total", Help: "Times that each check of /livez and /readyz has run.",
		}, []string{"type", "name", "status"}),
		passed: add.NewGaugeVec(prometheus.GaugeOpts{
			Name: "etcd_server_healthcheck", Help: "Whether a check of /livez or /readyz succeeded when it last ran: 1, or 0.",
		}, []string{"type", "name"}),
		registry: registry,
		Calls:    newCalls(add, requests, extensive),
		Ranges:   outcomes(ranges),
		commit: histogram("etcd_disk_backend_commit_duration_seconds", "How long it takes to apply a batch of commands.",
			0.001, 14).WithLabelValues(),
		leaseTTL: histogram("etcd_debugging_lease_ttl_total", "The TTLs of granted leases, in seconds.", 1, 24).WithLabelValues(),
	}
}

// Handler returns the handler of GET /metrics. It reads the state of the member from s.
func (m *Metrics) Handler(s MetricsSource) http.Handler {
	m.registry.MustRegister(s.Node)
	m.scraped = &collector{Metrics: m, from: s}
	all := prometheus.NewRegistry()
	all.MustRegister(m.registry, m.scraped, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.InstrumentMetricHandler(all, promhttp.HandlerFor(withDescriptorAliases{all}, promhttp.HandlerOpts{}))
}

// withDescriptorAliases adds etcd's own names for the process's metrics of file descriptors.
type withDescriptorAliases struct{ prometheus.Gatherer }

// Gather implements prometheus.Gatherer.
func (g withDescriptorAliases) Gather() ([]*dto.MetricFamily, error) {
	aliases := map[string]string{"process_open_fds": "os_fd_used", "process_max_fds": "os_fd_limit"}
	families, err := g.Gatherer.Gather()
	for _, f := range families {
		if name, ok := aliases[f.GetName()]; ok {
			families = append(families, &dto.MetricFamily{Name: &name, Help: f.Help, Type: f.Type, Metric: f.Metric})
		}
	}
	return families, err
}

// Register adds the metrics to a program's registry, except those of the Go runtime and the process. It
// must be called after [Metrics.Handler].
func (m *Metrics) Register(r prometheus.Registerer) (unregister func(), err error) {
	if err := r.Register(m.registry); err != nil {
		return nil, err
	}
	scraped := &removable{}
	scraped.collector.Store(m.scraped)
	unregister = func() {
		scraped.collector.Store(nil)
		r.Unregister(m.registry)
	}
	if err := r.Register(scraped); err != nil {
		unregister()
		return nil, err
	}
	return unregister, nil
}

// removable wraps a Prometheus collector so that it can be switched off, by storing nil. This is needed because a
// registry can't unregister a collector that describes no metrics.
type removable struct{ collector atomic.Pointer[collector] }

// Describe implements prometheus.Collector.
func (*removable) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (r *removable) Collect(out chan<- prometheus.Metric) {
	if c := r.collector.Load(); c != nil {
		c.Collect(out)
	}
}

// Applied counts a batch of commands that was written to the store.
func (m *Metrics) Applied(took time.Duration) {
	m.commit.Observe(took.Seconds())
	if took > 100*time.Millisecond { // slow, according to etcd
		m.slowApplies.Add(1)
	}
}

// Checked records the result of a health check. probe is "livez" or "readyz".
func (m *Metrics) Checked(probe, name string, err error) {
	status, passed := "success", 1.0
	if err != nil {
		status, passed = "error", 0
	}
	m.checks.WithLabelValues(probe, name, status).Inc()
	m.passed.WithLabelValues(probe, name).Set(passed)
}

// Granted records the TTL of a new lease in a histogram.
func (m *Metrics) Granted(l kv.Lease) { m.leaseTTL.Observe(float64(l.TTL)) }

// ReadIndex counts a request for a read index.
func (m *Metrics) ReadIndex(took time.Duration, err error) {
	if err != nil {
		m.failedReadIndexes.Add(1)
	}
	if took > 500*time.Millisecond { // slow, according to etcd
		m.slowReadIndexes.Add(1)
	}
}

// Outcomes measures the latency of successful and failed operations. As in etcd, each of the two series is exported
// only after its first observation.
type Outcomes struct{ success, failure func() prometheus.Observer }

func outcomes(v *prometheus.HistogramVec, labels ...string) Outcomes {
	with := func(success string) func() prometheus.Observer {
		return sync.OnceValue(func() prometheus.Observer { return v.WithLabelValues(append(labels, success)...) })
	}
	return Outcomes{with("true"), with("false")}
}

// Observe counts one operation.
func (o Outcomes) Observe(took time.Duration, err error) {
	if err == nil {
		o.success().Observe(took.Seconds())
	} else {
		o.failure().Observe(took.Seconds())
	}
}
