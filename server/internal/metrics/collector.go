package metrics

import (
	"math"
	"runtime"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/etcd/service"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/budget"
	"github.com/musterhq/muster/server/internal/listener"
)

// Source provides the values that are read at each scrape. All fields are required.
type Source struct {
	Node      Node
	Store     Store
	Quota     int64                // of the store, in bytes; 0 or less: none
	GRPCBytes *listener.ByteCounts // from and to gRPC clients
	Files     Files
	Budget    *budget.Budget // the memory for responses

	// WaitingForPasswords describes the requests that wait for a password to be hashed.
	WaitingForPasswords func() budget.Waiting

	// Gauges reports the metrics of the server's services.
	Gauges func(service.Gauge)

	MusterVersion, EtcdVersion, EtcdClusterVersion string
}

// Node has the methods of *muster.Node that the metrics use.
type Node interface {
	Status() *cluster.Status
	Why() []event.Reason
	Traffic() []cluster.Traffic
	Repairs() (found, repaired uint64)
}

// Store has the methods of *kv.Store that the metrics use.
type Store interface {
	Revision() (current, compacted int64)
	Size() (total, used int64)
	Counts() kv.Counts
	WatchStats() kv.WatchStats
	Auth() *kv.Auth
}

type collector struct {
	*Metrics
	from Source
}

// Describe implements prometheus.Collector. It sends no descriptors, which makes this an
// unchecked collector, so each metric is defined only in Collect.
func (c *collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	// labels are names and values in turn.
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
	st := c.from.Node.Status()
	self, _ := st.Member(st.Self.ID)
	leads := st.Leader != 0 && st.Leader == st.Self.ID

	gauge("etcd_server_version", "Which version is running. 1 for 'server_version' label with current version.", 1,
		"server_version", c.from.EtcdVersion)
	gauge("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", 1,
		"cluster_version", c.from.EtcdClusterVersion)
	gauge("etcd_server_go_version",
		"Which Go version server is running with. 1 for 'server_go_version' label with current version.", 1, "server_go_version",
		runtime.Version())
	gauge("muster_version", "Which version of muster is running. 1 for the label 'version' with the current version.", 1, "version",
		c.from.MusterVersion)
	gauge("etcd_server_id", "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.", 1, "server_id",
		memberLabel(nil, st.Self.KnownAs()))

	counter("etcd_server_health_success", "The total number of successful health checks", c.HealthSuccesses.Load())
	counter("etcd_server_health_failures", "The total number of failed health checks", c.HealthFailures.Load())
	counter("etcd_server_proposals_failed_total", "The total number of failed proposals seen.", c.FailedProposals.Load())
	counter("etcd_server_read_indexes_failed_total", "The total number of failed read indexes seen.", c.failedReadIndexes.Load())
	counter("etcd_server_slow_read_indexes_total",
		"The total number of pending read indexes not in sync with leader's or timed out read index requests.", c.slowReadIndexes.Load())
	counter("etcd_server_slow_apply_total", "The total number of slow apply requests (likely overloaded from slow disk).",
		c.slowApplies.Load())
	counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.", c.LeaderChanges.Load())
	counter("etcd_network_client_grpc_received_bytes_total", "The total number of bytes received from grpc clients.",
		c.from.GRPCBytes.Received.Load())
	counter("etcd_network_client_grpc_sent_bytes_total", "The total number of bytes sent to grpc clients.", c.from.GRPCBytes.Sent.Load())

	gauge("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.", flag(st.Leader != 0))
	gauge("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.", flag(leads))
	gauge("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.", flag(st.Self.Role == cluster.Learner))
	gauge("etcd_server_proposals_committed_total", "The total number of consensus proposals committed.", float64(st.Committed))
	gauge("etcd_server_proposals_applied_total", "The total number of consensus proposals applied.", float64(st.Applied))
	gauge("etcd_server_proposals_pending", "The current number of pending proposals to commit.", float64(st.Pending))
	gauge("muster_member", "Whether this node is a member of a cluster: 1, or 0 while it forms or joins one.", flag(!st.ClusterID.IsZero()))
	gauge("muster_member_info", "The ID and the name of this node. The value is 1.", 1, "id", st.Self.ID.String(), "name", st.Self.Name)
	if !st.ClusterID.IsZero() {
		gauge("muster_cluster_info", "The ID of the cluster that this node belongs to. The value is 1.", 1, "id", st.ClusterID.String())
	}
	gauge("muster_term", "The raft term.", float64(st.Term))
	gauge("muster_log_first_index", "The first index still in the log.", float64(st.First))
	gauge("muster_log_last_index", "The last index in the log.", float64(st.Last))
	gauge("muster_log_bytes", "Size of the log on disk in bytes.", float64(st.LogBytes))
	gauge("muster_disk_stalled_seconds",
		"For how long writes to the log have not finished, or have taken too long; 0 when the disk works.", float64(self.DiskStalled)/1000)
	gauge("muster_apply_stalled_seconds", "For how long the store has not finished a batch of commands; 0 when it works.",
		float64(self.ApplyStalled)/1000)
	gauge("muster_joint_configuration", "Whether a joint configuration is in force: 1, or 0.", flag(st.Joint))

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

	local := memberLabel(st, st.Self.ID)
	voters, active, connected := 0, 0, 0
	for _, m := range st.Members {
		if m.Role == cluster.Voter {
			voters++
			if m.Active || m.ID == st.Self.ID {
				active++
			}
		}
		// As in etcd, this member counts too.
		gauge("etcd_network_known_peers", "The current number of known peers.", 1, "Local", local, "Remote", memberLabel(st, m.ID))
		if m.ID == st.Self.ID {
			continue
		}
		if m.Connected {
			connected++
		}
		labels := []string{"id", m.ID.String(), "name", m.Name}
		gauge("muster_peer_connected", "Whether messages can be sent to the member: 1, or 0.", flag(m.Connected), labels...)
		if leads {
			gauge("muster_peer_active", "Leader only: whether the member responds and, as a voter, makes progress: 1, or 0.",
				flag(m.Active), labels...)
			gauge("muster_peer_lag_entries", "Leader only: committed log entries that are not known to be on the member's disk.",
				float64(st.Committed-min(m.Match, st.Committed)), labels...)
			gauge("muster_peer_match_index", "Leader only: the last log index known to be on the member's disk.", float64(m.Match),
				labels...)
			gauge("muster_peer_disk_stalled_seconds",
				"Leader only: for how long the disk of the member has been stalled; 0 when it works.", float64(m.DiskStalled)/1000,
				labels...)
		}
	}
	gauge("muster_members", "Members of the cluster.", float64(len(st.Members)))
	gauge("muster_voters", "Voting members of the cluster.", float64(voters))
	if leads {
		gauge("muster_voters_active", "Leader only: voters that have responded within an election timeout, including the leader.",
			float64(active))
	}
	gauge("muster_peers_connected", "Other members that messages can be sent to.", float64(connected))

	for _, t := range c.from.Node.Traffic() {
		id := memberLabel(st, t.ID)
		gauge("etcd_network_active_peers", "The current number of active peer connections.", flag(t.Connected), "Local", local,
			"Remote", id)
		counter("etcd_network_peer_sent_bytes_total", "The total number of bytes sent to peers.", t.Sent, "To", id)
		counter("etcd_network_peer_received_bytes_total", "The total number of bytes received from peers.", t.Received, "From", id)
		counter("etcd_network_peer_sent_failures_total", "The total number of send failures from peers.", t.Dropped, "To", id)
	}
	found, repaired := c.from.Node.Repairs()
	counter("muster_damage_found_total", "Times that damage was found in the data directory, across restarts.", found)
	counter("muster_damage_repaired_total", "Times that damage in the data directory was repaired, across restarts.", repaired)
	reasons, conflict := map[string]int{}, false
	for _, r := range c.from.Node.Why() {
		reasons[r.Code]++
		conflict = conflict || diagnose.IsConflict(r)
	}
	gauge("muster_cluster_conflict",
		"Whether this node has met another cluster or restored snapshot with its cluster name: 1, or 0.", flag(conflict))
	c.from.Gauges(gauge)
	for code, n := range reasons {
		gauge("muster_why", "Number of reasons with this code that `muster why` currently reports.", float64(n), "code", code)
	}
}

func (c *collector) collectStore(gauge service.Gauge, counter func(name, help string, value uint64, labels ...string)) {
	s := c.from.Store
	total, used := s.Size()
	gauge("etcd_mvcc_db_total_size_in_bytes", "Total size of the underlying database physically allocated in bytes.", float64(total))
	gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.", float64(used))
	quota := float64(c.from.Quota)
	if quota <= 0 {
		quota = math.Inf(1) // alerts compare the size of the store with it
	}
	gauge("etcd_server_quota_backend_bytes", "Current backend storage quota size in bytes.", quota)
	revision, compacted := s.Revision()
	gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.", float64(revision))
	gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.", float64(compacted))
	gauge("etcd_debugging_auth_revision", "The current revision of auth store.", float64(s.Auth().Revision()))
	counts := s.Counts()
	counter("etcd_mvcc_range_total", "Total number of ranges seen by this member.", counts.Ranges)
	counter("etcd_mvcc_put_total", "Total number of puts seen by this member.", counts.Puts)
	counter("etcd_mvcc_delete_total", "Total number of deletes seen by this member.", counts.Deletes)
	counter("etcd_mvcc_txn_total", "Total number of txns seen by this member.", counts.Txns)
	watches := s.WatchStats()
	gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.", float64(watches.Groups))
	gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.", float64(watches.Watches))
	gauge("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.", float64(watches.Behind))
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
