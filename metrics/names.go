package metrics

import "github.com/prometheus/client_golang/prometheus"

// metric is a metric whose value is read from the node at each scrape.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// described lists all metrics of this file.
var described []*prometheus.Desc

func define(kind prometheus.ValueType, name, help string, labels []string) metric {
	desc := prometheus.NewDesc(name, help, labels, nil)
	described = append(described, desc)
	return metric{desc, kind}
}

func gauge(name, help string, labels ...string) metric {
	return define(prometheus.GaugeValue, name, help, labels)
}

func counter(name, help string, labels ...string) metric {
	return define(prometheus.CounterValue, name, help, labels)
}

// Metrics about the node itself.
var (
	version = gauge("muster_version",
		"Which version of muster is running. 1 for the label 'version' with the current version.", "version")
	serverID = gauge("etcd_server_id",
		"Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.", "server_id")
	memberInfo = gauge("muster_member_info",
		"The ID and the name of this node. The value is 1.", "id", "name")
	clusterInfo = gauge("muster_cluster_info",
		"The ID of the cluster that this node belongs to. The value is 1.", "id")
	isMember = gauge("muster_member",
		"Whether this node is a member of a cluster: 1, or 0 while it forms or joins one.")
	hasLeader = gauge("etcd_server_has_leader",
		"Whether or not a leader exists. 1 is existence, 0 is not.")
	isLeader = gauge("etcd_server_is_leader",
		"Whether or not this member is a leader. 1 if is, 0 otherwise.")
	isLearner = gauge("etcd_server_is_learner",
		"Whether or not this member is a learner. 1 if is, 0 otherwise.")
	isWitness = gauge("muster_witness",
		"Whether this node is a witness, which stores no data: 1, or 0.")
	term = gauge("muster_term",
		"The raft term.")
	committed = gauge("etcd_server_proposals_committed_total",
		"The total number of consensus proposals committed. It is the index of the newest committed entry.")
	applied = gauge("etcd_server_proposals_applied_total",
		"The total number of consensus proposals applied. It is the index of the newest applied entry.")
	pending = gauge("etcd_server_proposals_pending",
		"The current number of pending proposals to commit.")
	appVersion = gauge("muster_required_app_version",
		"The application version that the cluster requires; 0 if it requires none.")
	why = gauge("muster_why",
		"Number of reasons with this code that `muster why` currently reports. Absent while there are none.", "code")
	conflict = gauge("muster_cluster_conflict",
		"Whether this node has met another cluster or restored snapshot with its cluster name: 1, or 0.")
)

// Metrics about the log and the disk.
var (
	firstIndex = gauge("muster_log_first_index",
		"The first index still in the log.")
	lastIndex = gauge("muster_log_last_index",
		"The last index in the log.")
	logBytes = gauge("muster_log_bytes",
		"Size of the log on disk in bytes.")
	diskStalled = gauge("muster_disk_stalled_seconds",
		"For how long writes to the log have not finished, or have taken too long; 0 when the disk works.")
	applyStalled = gauge("muster_apply_stalled_seconds",
		"For how long the state machine has not finished a batch of commands; 0 when it works.")
	diskFree = gauge("muster_disk_free_bytes",
		"Free space on the file system of the data directory.")
	diskSize = gauge("muster_disk_size_bytes",
		"Size of the file system of the data directory.")
	damageFound = counter("muster_damage_found_total",
		"Times that damage was found in the data directory, across restarts.")
	damageRepaired = counter("muster_damage_repaired_total",
		"Times that damage in the data directory was repaired, across restarts.")
)

// Metrics about the cluster's members.
var (
	members = gauge("muster_members",
		"Members of the cluster.")
	voters = gauge("muster_voters",
		"Voting members of the cluster.")
	votersActive = gauge("muster_voters_active",
		"Leader only: voters that have responded within an election timeout, including the leader.")
	joint = gauge("muster_joint_configuration",
		"Whether a joint configuration is in force: 1, or 0.")
	peersConnected = gauge("muster_peers_connected",
		"Other members that messages can be sent to.")
	peerConnected = gauge("muster_peer_connected",
		"Whether messages can be sent to the member: 1, or 0.", "id", "name")
	peerActive = gauge("muster_peer_active",
		"Leader only: whether the member responds and, as a voter, makes progress: 1, or 0.", "id", "name")
	peerLag = gauge("muster_peer_lag_entries",
		"Leader only: committed log entries that are not known to be on the member's disk. Absent for a witness.", "id", "name")
	memberLag = gauge("muster_member_lag_seconds",
		"With voter-zones: how old the member's data may be; +Inf if unknown. From the leader and the member itself.",
		"id", "name", "zone")
	zoneLag = gauge("muster_zone_lag_seconds",
		"With voter-zones: the smallest muster_member_lag_seconds that this member reports for the zone.", "zone")
	peerMatch = gauge("muster_peer_match_index",
		"Leader only: the last log index known to be on the member's disk.", "id", "name")
	peerDiskStalled = gauge("muster_peer_disk_stalled_seconds",
		"Leader only: for how long the disk of the member has been stalled; 0 when it works.", "id", "name")
)

// Metrics about the traffic between members.
var (
	knownPeers = gauge("etcd_network_known_peers",
		"1 for each member, including this one.", "Local", "Remote")
	activePeers = gauge("etcd_network_active_peers",
		"Whether messages can be sent to the member: 1, or 0.", "Local", "Remote")
	otherRegion = gauge("muster_peer_in_other_region",
		"Whether one of this member and the peer is inside voter-zones, and the other outside: 1, or 0.", "To")
	sentBytes = counter("etcd_network_peer_sent_bytes_total",
		"The total number of bytes sent to peers.", "To")
	receivedBytes = counter("etcd_network_peer_received_bytes_total",
		"The total number of bytes received from peers.", "From")
	dropped = counter("etcd_network_peer_sent_failures_total",
		"Batches of messages that were lost before they were sent.", "To")
)
