//go:build deploy

package monitoring

import (
	"flag"
	"fmt"
	"strings"
	"testing"
)

var etcdFiles = flag.String("etcd-mixin", "", "absolute paths of etcd's rendered alert rules and dashboards, separated by commas, to test as well")

// etcdSeries lists the metrics that the alerts and dashboards in etcd's contrib/mixin use,
// with the labels that they select, group by or print.
var etcdSeries = []struct{ metric, labels string }{
	{"etcd_server_has_leader", ""},
	{"etcd_server_leader_changes_seen_total", ""},
	{"etcd_server_proposals_applied_total", ""},
	{"etcd_server_proposals_committed_total", ""},
	{"etcd_server_proposals_failed_total", ""},
	{"etcd_server_proposals_pending", ""},
	{"etcd_server_quota_backend_bytes", ""},
	{"etcd_mvcc_db_total_size_in_bytes", ""},
	{"etcd_mvcc_db_total_size_in_use_in_bytes", ""},
	{"etcd_network_client_grpc_received_bytes_total", ""},
	{"etcd_network_client_grpc_sent_bytes_total", ""},
	{"etcd_network_peer_received_bytes_total", `From!=""`},
	{"etcd_network_peer_sent_bytes_total", `To!=""`},
	{"etcd_network_peer_sent_failures_total", `To!=""`},
	{"grpc_server_started_total", `grpc_type="unary"`},
	{"grpc_server_started_total", `grpc_type="bidi_stream", grpc_service="etcdserverpb.Watch"`},
	{"grpc_server_started_total", `grpc_type="bidi_stream", grpc_service="etcdserverpb.Lease"`},
	{"grpc_server_handled_total", `grpc_type="unary", grpc_method="Put", grpc_code="Unavailable"`},
	{"grpc_server_handled_total", `grpc_type="bidi_stream", grpc_service="etcdserverpb.Watch"`},
	{"grpc_server_handled_total", `grpc_type="bidi_stream", grpc_service="etcdserverpb.Lease"`},
	{"process_resident_memory_bytes", ""},

	// An alert on a quantile can fire only if a bucket ends above its threshold.
	{"etcd_disk_backend_commit_duration_seconds_bucket", `le="0.256"`},
	{"etcd_disk_wal_fsync_duration_seconds_bucket", `le="1.024"`},
	{"etcd_network_peer_round_trip_time_seconds_bucket", `le="0.2048", To!=""`},
	{"grpc_server_handling_seconds_bucket", `le="0.25", grpc_type="unary", grpc_method="Put"`},
}

// checkEtcdSeries checks that etcd's job selector finds each of etcdSeries on all members.
func checkEtcdSeries(t *testing.T, p *prometheus) {
	for _, s := range etcdSeries {
		p.finds(t, fmt.Sprintf(`count(group by (instance) (%s{job=~".*etcd.*", %s})) == 3`, s.metric, s.labels))
	}
}

// loadEtcdFiles returns the contents of the files that the flag -etcd-mixin names. It
// fails the test if they use a metric that is missing from etcdSeries.
func loadEtcdFiles(t *testing.T) contents {
	if *etcdFiles == "" {
		return contents{}
	}
	listed := map[string]bool{"up": true}
	for _, s := range etcdSeries {
		listed[s.metric] = true
	}
	c := load(t, strings.Split(*etcdFiles, ",")...)
	for _, s := range c.selectors() {
		if metric, _, _ := strings.Cut(s, "{"); !listed[metric] {
			t.Errorf("etcd's files use %s; add it to etcdSeries", metric)
		}
	}
	return c
}
