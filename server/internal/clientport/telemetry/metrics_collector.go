package telemetry

import (
	"context"
	"math"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/audit"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/listener"
	"github.com/musterhq/muster/server/internal/service"
)

// MetricsSource provides the values that are read at each scrape. All fields are required.
type MetricsSource struct {
	Node      prometheus.Collector // from the public package metrics
	Store     *kv.Store
	Quota     int64                // of the store, in bytes; 0 or less: none
	GRPCBytes *listener.ByteCounts // from and to gRPC clients
	Budget    *budget.Budget       // the memory for responses

	// SizeLimit returns the size to which a store of the given size can grow: its quota, or else what its disk allows.
	SizeLimit func(size int64) int64

	// Certificates maps each certificate flag to its file path, or to "" if the flag is not set.
	Certificates map[string]string

	// WaitingForPasswords describes the requests that wait for a password to be hashed.
	WaitingForPasswords func() fair.Waiting

	// LeaseCounts returns the renewals and expiries that this member has seen as the leader.
	LeaseCounts func() (renewed, expired uint64)

	// Audit is the audit log, or nil.
	Audit *audit.Log

	// Gauges reports the metrics of the server's background services, such as backups.
	Gauges func(service.Gauge)

	EtcdVersion, EtcdClusterVersion string
}

type collector struct {
	*Metrics
	from     MetricsSource
	reading  wait.Shared[map[string]time.Time] // of the certificates
	counting wait.Shared[*int64]               // of the keys
}

// Describe implements prometheus.Collector. It sends no descriptors, which makes this an
// unchecked collector, so each metric is defined only in Collect.
func (c *collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	// labels holds alternating names and values.
	add := func(kind prometheus.ValueType, name, help string, value float64, labels []string) {
		var names, values []string
		for i := 0; i < len(labels); i += 2 {
			names, values = append(names, labels[i]), append(values, strings.ToValidUTF8(labels[i+1], "\uFFFD"))
		}
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, value, values...)
	}
	gauge := func(name, help string, value float64, labels ...string) {
		add(prometheus.GaugeValue, name, help, value, labels)
	}
	counter := func(name, help string, value uint64, labels ...string) {
		add(prometheus.CounterValue, name, help, float64(value), labels)
	}

	gauge("etcd_server_version", "The release of etcd whose API muster speaks; see also muster_version.", 1,
		"server_version", c.from.EtcdVersion)
	gauge("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", 1,
		"cluster_version", c.from.EtcdClusterVersion)
	gauge("etcd_server_go_version",
		"Which Go version server is running with. 1 for 'server_go_version' label with current version.", 1, "server_go_version",
		runtime.Version())

	counter("etcd_server_health_success", "The total number of successful health checks", c.HealthSuccesses.Load())
	counter("etcd_server_health_failures", "The total number of failed health checks", c.HealthFailures.Load())
	counter("etcd_server_proposals_failed_total",
		"The total number of failed proposals seen. Includes proposals with an unknown outcome.", c.FailedProposals.Load())
	counter("etcd_server_read_indexes_failed_total", "The total number of failed read indexes seen.", c.failedReadIndexes.Load())
	counter("etcd_server_slow_read_indexes_total",
		"Requests for a read index that took longer than 0.5 s.", c.slowReadIndexes.Load())
	counter("etcd_server_slow_apply_total", "Batches of commands that took longer than 0.1 s to apply.",
		c.slowApplies.Load())
	counter("etcd_network_client_grpc_received_bytes_total",
		"Bytes from gRPC clients, with HTTP/2 overhead on connections that carry only gRPC.",
		c.from.GRPCBytes.Received.Load())
	counter("etcd_network_client_grpc_sent_bytes_total", "Bytes to gRPC clients, counted like those received.", c.from.GRPCBytes.Sent.Load())

	gauge("etcd_disk_defrag_inflight", "Whether a call of Defragment is in flight: 1, or 0.",
		float64(min(c.Calls.InFlight(pb.Maintenance_Defragment_FullMethodName), 1)))

	c.collectStore(gauge, counter)

	memory := c.from.Budget.Stats()
	gauge("muster_response_memory_limit_bytes", "Memory that large responses may use together.", float64(memory.Limit))
	gauge("muster_response_memory_used_bytes", "Memory that is reserved for large responses until they are sent.", float64(memory.Used))
	gauge("muster_response_memory_waiting_requests", "Requests that wait for memory for their responses.", float64(memory.Requests))
	counter("muster_response_memory_waits_total", "Times that a request had to wait for memory for its response.", memory.Waits)
	add(prometheus.CounterValue, "muster_response_memory_wait_seconds_total",
		"Time that requests have waited for memory for their responses.", memory.Waited.Seconds(), nil)
	counter("muster_stalled_connections_closed_total",
		"Connections that were closed because their clients did not read while other requests waited.", memory.Aborted)
	gauge("muster_password_waiting_requests", "Requests that wait for a password to be hashed.",
		float64(c.from.WaitingForPasswords().Requests))

	if c.from.Audit != nil {
		records := c.from.Audit.Stats()
		counter("muster_audit_records_written_total", "Records that were written to the audit log.", records.Written)
		counter("muster_audit_records_lost_total", "Records that could not be written to the audit log.", records.Lost)
		gauge("muster_audit_pending_bytes", "Memory of the audit records that are not written yet.", float64(records.PendingBytes))
	}

	c.from.Gauges(gauge)
	c.collectCertificates(gauge)
}

func (c *collector) collectStore(gauge service.Gauge, counter func(name, help string, value uint64, labels ...string)) {
	s := c.from.Store
	total, used := s.Size()
	gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the store's files, without muster_backup_history_bytes.", float64(total))
	gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.", float64(used))
	quota := float64(c.from.Quota)
	if quota <= 0 {
		quota = math.Inf(1) // alerts compare the size of the store with it
	}
	gauge("muster_store_quota_bytes", "The quota of the store; +Inf without one.", quota)
	gauge("etcd_server_quota_backend_bytes", "The quota of the store; without one, the size for which its disk has room.",
		float64(c.from.SizeLimit(total)))
	revision, compacted := s.Revision()
	gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.", float64(revision))
	gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.", float64(compacted))
	gauge("etcd_debugging_auth_revision", "The current revision of auth store.", float64(s.Auth().Revision()))
	for _, a := range s.Alarms() {
		id, kind := strconv.FormatUint(a.GetMemberID(), 16), a.GetAlarm().String()
		gauge("etcd_debugging_server_alarms", "1 for each alarm that is raised.", 1, "server_id", id, "alarm_type", kind)
	}
	counts := s.Counts()
	counter("etcd_mvcc_range_total", "Total number of ranges seen by this member.", counts.Ranges)
	counter("etcd_mvcc_put_total", "Total number of puts seen by this member.", counts.Puts)
	counter("etcd_mvcc_delete_total", "Total number of deletes seen by this member.", counts.Deletes)
	counter("etcd_mvcc_txn_total", "Transactions, except those of a single operation.", counts.Txns)
	gauge("etcd_debugging_mvcc_total_put_size_in_bytes", "Size of the keys and values of all puts seen by this member.",
		float64(counts.PutBytes))
	if keys, _ := c.counting.Do(filesTimeout, c.countKeys); keys != nil {
		gauge("etcd_debugging_mvcc_keys_total", "Keys that exist now.", float64(*keys))
	}

	renewed, expired := c.from.LeaseCounts()
	gauge("muster_leases", "Leases that exist now.", float64(s.CountLeases()))
	counter("etcd_debugging_lease_granted_total", "Granted leases. Every member counts them.", counts.Grants)
	counter("etcd_debugging_lease_revoked_total", "Revoked and expired leases. Every member counts them.", counts.Revocations)
	counter("etcd_debugging_lease_renewed_total", "Renewals of leases. Only the leader counts them.", renewed)
	counter("etcd_debugging_server_lease_expired_total", "Expired leases. Only the leader counts them.", expired)

	watches := s.WatchStats()
	counter("etcd_debugging_mvcc_events_total", "Events that this member has sent, counted for each watch.", watches.Delivered)
	gauge("etcd_debugging_mvcc_pending_events_total", "Events that wait to be sent, up to 64 revisions for each watch.",
		float64(watches.Pending))
	gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", float64(watches.Groups))
	gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.", float64(watches.Watches))
	gauge("etcd_debugging_mvcc_slow_watcher_total", "Watches that lag so far that they read from disk.", float64(watches.Behind))
}

// countKeys returns the number of keys, or nil if the store can't be read. The first call scans all keys, which may
// outlast the metrics scrape. The scan is canceled only when the store closes.
func (c *collector) countKeys() *int64 {
	n, err := c.from.Store.CountKeys(context.Background())
	if err != nil {
		return nil
	}
	return &n
}
