// Package metrics counts what a member does, and serves the numbers to Prometheus.
//
// Metrics whose names begin with etcd_ and grpc_ mean the same as in etcd, so that
// dashboards and alerts for etcd work. Metrics that etcd does not have begin with
// muster_.
package metrics

import (
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/musterhq/muster/cluster"
)

// Metrics holds what is counted while requests are served. Its methods and fields
// are safe for concurrent use.
type Metrics struct {
	Calls  *Calls
	Ranges Outcomes // reads of the store

	HealthSuccesses, HealthFailures atomic.Uint64
	LeaderChanges                   atomic.Uint64
	FailedProposals                 atomic.Uint64

	failedReadIndexes, slowReadIndexes atomic.Uint64
	slowApplies                        atomic.Uint64

	logSync, commit prometheus.Observer
	roundTrip       *prometheus.HistogramVec
	registry        *prometheus.Registry
}

// New returns metrics that are all zero. If extensive is set, they include a
// histogram of how long the calls of each gRPC method take.
func New(extensive bool) *Metrics {
	registry := prometheus.NewRegistry()
	add := promauto.With(registry)
	histogram := func(name, help string, first float64, buckets int, labels ...string) *prometheus.HistogramVec {
		bounds := prometheus.ExponentialBuckets(first, 2, buckets)
		return add.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: bounds}, labels)
	}
	ranges := histogram("etcd_server_range_duration_seconds", "The latency distributions of txn.Range", 0.0001, 20, "success")
	requests := histogram("etcd_server_request_duration_seconds", "Response latency distribution in seconds for each type.",
		0.001, 14, "type", "success")
	return &Metrics{
		registry: registry,
		Calls:    newCalls(add, requests, extensive),
		Ranges:   outcomes(ranges),
		logSync: histogram("etcd_disk_wal_fsync_duration_seconds", "The latency distributions of fsync called by WAL.",
			0.001, 14).WithLabelValues(),
		commit: histogram("etcd_disk_backend_commit_duration_seconds", "The latency distributions of commit called by backend.",
			0.001, 14).WithLabelValues(),
		roundTrip: histogram("etcd_network_peer_round_trip_time_seconds", "Round-Trip-Time histogram between peers", 0.0001, 16, "To"),
	}
}

// Handler returns the handler of GET /metrics. It reads the state of the member from s.
func (m *Metrics) Handler(s Source) http.Handler {
	m.registry.MustRegister(&collector{m, s}, &fileCollector{Files: s.Files}, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

// LogSync counts a sync of the Raft log to disk.
func (m *Metrics) LogSync(took time.Duration) { m.logSync.Observe(took.Seconds()) }

// Applied counts a batch of commands that was written to the store.
func (m *Metrics) Applied(took time.Duration) {
	m.commit.Observe(took.Seconds())
	if took > 100*time.Millisecond { // slow, according to etcd
		m.slowApplies.Add(1)
	}
}

// ReadIndex counts a request for a read index.
func (m *Metrics) ReadIndex(took time.Duration, err error) {
	if err != nil {
		m.failedReadIndexes.Add(1)
	}
	if took > 500*time.Millisecond { // slow, according to etcd
		m.slowReadIndexes.Add(1)
	}
}

// RoundTrip records the time between a request to another member and its response. Unlike
// in etcd, it is measured once for each connection. st is nil if the member's status
// isn't known yet.
func (m *Metrics) RoundTrip(st *cluster.Status, to cluster.NodeID, took time.Duration) {
	m.roundTrip.WithLabelValues(memberLabel(st, to)).Observe(took.Seconds())
}

// memberLabel returns the ID by which clients know a member, as etcd writes it.
func memberLabel(st *cluster.Status, id cluster.NodeID) string {
	if st != nil {
		if m, ok := st.Member(id); ok {
			id = m.KnownAs()
		}
	}
	return strconv.FormatUint(uint64(id), 16)
}

// Outcomes measures how long successful and failed operations take. As in etcd,
// Prometheus sees each of the two series only after its first value.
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
