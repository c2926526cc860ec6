package server

import (
	"context"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/generated"
)

// scrape reads /metrics as Prometheus does.
func scrape(t testing.TB, addr string) map[string]*dto.MetricFamily {
	t.Helper()
	code, body, err := getOver(t, "http://"+addr+"/metrics", nil, false)
	if err != nil || code != 200 {
		t.Fatalf("%d, %v", code, err)
	}
	p := expfmt.NewTextParser(model.UTF8Validation)
	fs, err := p.TextToMetricFamilies(strings.NewReader(body))
	if err != nil {
		t.Fatalf("%v in\n%s", err, body)
	}
	return fs
}

// value is that of the one series which has all of the labels ("name=value").
func value(t testing.TB, fs map[string]*dto.MetricFamily, name string, labels ...string) float64 {
	t.Helper()
	for _, m := range fs[name].GetMetric() {
		var has []string
		for _, l := range m.GetLabel() {
			has = append(has, l.GetName()+"="+l.GetValue())
		}
		if slices.ContainsFunc(labels, func(l string) bool { return !slices.Contains(has, l) }) {
			continue
		}
		switch {
		case m.Counter != nil:
			return m.Counter.GetValue()
		case m.Gauge != nil:
			return m.Gauge.GetValue()
		case m.Histogram != nil:
			return float64(m.Histogram.GetSampleCount())
		}
	}
	t.Fatalf("no series %s %s", name, labels)
	return 0
}

func TestMetricsOfEtcdCountTheSame(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, nil)
		before := scrape(t, s.ClientAddr())
		for _, q := range []struct{ path, body string }{
			{"put", `{"key":"YQ=="}`}, {"put", `{"key":"Yg=="}`}, {"range", `{"key":"YQ=="}`}, {"deleterange", `{"key":"YQ=="}`},
			// Counted as one put, as a transaction of two, and as one of none.
			{"txn", `{"success":[{"request_put":{"key":"YQ=="}}]}`},
			{"txn", `{"success":[{"request_put":{"key":"YQ=="}},{"request_range":{"key":"YQ=="}}]}`},
			{"txn", `{"success":[{"request_range":{"key":"YQ=="}},{"request_range":{"key":"Yg=="}}]}`},
			{"txn", `{}`},
			{"compaction", `{"revision":"2"}`},
			{"range", `{}`}, // InvalidArgument
		} {
			inJSON(t, s.ClientAddr(), "/v3/kv/"+q.path, q.body)
		}
		if got := value(t, before, "muster_store_quota_bytes"); !math.IsInf(got, 1) {
			t.Errorf("a quota of %v bytes where there is none", got)
		}
		if err := putOver(t, s.ClientAddr(), nil, patience); err != nil { // over the network, not the gateway
			t.Fatal(err)
		}
		after := scrape(t, s.ClientAddr())
		rose := func(want float64, name string, labels ...string) {
			t.Helper()
			if got := value(t, after, name, labels...) - value(t, before, name, labels...); got != want {
				t.Errorf("%s %s rose by %v, want %v", name, labels, got, want)
			}
		}
		rose(5, "etcd_mvcc_put_total")
		rose(1, "etcd_mvcc_delete_total")
		rose(3, "etcd_debugging_mvcc_keys_total")
		rose(4, "etcd_mvcc_range_total")
		rose(3, "etcd_mvcc_txn_total")
		rose(2, "etcd_debugging_mvcc_compact_revision")
		kv := []string{"grpc_type=unary", "grpc_service=etcdserverpb.KV"}
		rose(2, "grpc_server_started_total", append(kv, "grpc_method=Range")...)
		rose(1, "grpc_server_handled_total", append(kv, "grpc_method=Range", "grpc_code=OK")...)
		rose(1, "grpc_server_handled_total", append(kv, "grpc_method=Range", "grpc_code=InvalidArgument")...)
		rose(3, "grpc_server_msg_received_total", append(kv, "grpc_method=Put")...)
		for _, series := range []struct {
			n      float64
			labels []string
		}{
			{1, []string{"type=Range", "success=true"}},
			{1, []string{"type=Range", "success=false"}},
			{3, []string{"type=Put", "success=true"}},
			{2, []string{"type=Txn", "success=true"}},
			{2, []string{"type=ReadonlyTxn", "success=true"}},
			{1, []string{"type=Compaction", "success=true"}},
		} {
			if got := value(t, after, "etcd_server_request_duration_seconds", series.labels...); got != series.n {
				t.Errorf("%v requests %s were timed, want %v", got, series.labels, series.n)
			}
		}
		if got := value(t, after, "etcd_server_range_duration_seconds", "success=true"); got != 1 {
			t.Errorf("%v ranges were timed", got)
		}
		for _, name := range []string{"etcd_disk_wal_fsync_duration_seconds", "etcd_disk_backend_commit_duration_seconds", "etcd_network_client_grpc_received_bytes_total", "etcd_network_client_grpc_sent_bytes_total"} {
			if value(t, after, name) <= value(t, before, name) {
				t.Errorf("%s has not risen", name)
			}
		}
		if _, ok := after["grpc_server_handling_seconds"]; ok {
			t.Error("histograms of gRPC's calls, which nobody asked for")
		}
	})
}

// A client chooses the value of the label, so it must not be able to fill the member's memory with series.
func TestClientRequestsAreCountedByVersion(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, nil)
		conn, err := grpc.NewClient(InProcess, s.DialOptions()...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		as := func(version string) context.Context {
			return metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataClientAPIVersionKey, version)
		}
		if _, err := pb.NewWatchClient(conn).Watch(as("3.5")); err != nil {
			t.Fatal(err)
		}
		versions := []string{"3.6", "3.6", strings.Repeat("9", 1000)}
		for i := range 200 {
			versions = append(versions, fmt.Sprint("4.", i))
		}
		for _, version := range versions {
			if _, err := pb.NewKVClient(conn).Range(as(version), &pb.RangeRequest{Key: []byte("k")}); err != nil {
				t.Fatal(err)
			}
		}
		const name = "etcd_server_client_requests_total"
		fs := scrape(t, s.ClientAddr())
		unary, unknown := value(t, fs, name, "type=unary", "client_api_version=3.6"), value(t, fs, name, "client_api_version=unknown")
		stream := value(t, fs, name, "type=stream", "client_api_version=3.5")
		if series := len(fs[name].Metric); unary != 2 || stream != 1 || unknown < 100 || series > 100 {
			t.Errorf("%v calls, %v streams and %v calls of unknown clients, in %d series", unary, stream, unknown, series)
		}
	})
}

func TestMaintenanceAndProbesAreCounted(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, nil)
		for _, path := range []string{"hash", "hashkv", "defragment", "snapshot"} {
			inJSON(t, s.ClientAddr(), "/v3/maintenance/"+path, `{}`)
		}
		inJSON(t, s.ClientAddr(), "/v3/maintenance/alarm", `{"action":"ACTIVATE","memberID":"171","alarm":"CORRUPT"}`)
		if _, _, err := getOver(t, "http://"+s.ClientAddr()+"/readyz", nil, false); err != nil {
			t.Fatal(err)
		}
		fs := scrape(t, s.ClientAddr())
		for series, want := range map[string]float64{
			"etcd_mvcc_hash_duration_seconds":                                  1,
			"etcd_mvcc_hash_rev_duration_seconds":                              1,
			"etcd_disk_backend_defrag_duration_seconds":                        1,
			"etcd_disk_backend_snapshot_duration_seconds":                      1,
			"etcd_disk_defrag_inflight":                                        0,
			"etcd_debugging_server_alarms server_id=ab alarm_type=CORRUPT":     1,
			"etcd_server_healthcheck type=readyz name=disk":                    1,
			"etcd_server_healthcheck type=readyz name=data_corruption":         0,
			"etcd_server_healthchecks_total name=data_corruption status=error": 1,
		} {
			if words := strings.Fields(series); value(t, fs, words[0], words[1:]...) != want {
				t.Errorf("%s is not %v", series, want)
			}
		}
	})
}

func TestExtensiveMetrics(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, func(c *Config) { c.Metrics = "extensive" })
		if err := putOver(t, s.ClientAddr(), nil, patience); err != nil {
			t.Fatal(err)
		}
		if n := value(t, scrape(t, s.ClientAddr()), "grpc_server_handling_seconds", "grpc_service=etcdserverpb.KV", "grpc_method=Put"); n != 1 {
			t.Errorf("%v calls were timed", n)
		}
	})
}

func TestHealthAndFailuresAreCounted(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.do(t, "GET", "/health")
		r.node.set(func(st *cluster.Status) { st.Leader = 0 })
		r.do(t, "GET", "/health")
		inJSON(t, r.addr, "/v3/kv/range", `{"key":"YQ=="}`)
		fs := scrape(t, r.addr)
		for _, name := range []string{"etcd_server_health_success", "etcd_server_health_failures", "etcd_server_read_indexes_failed_total"} {
			if n := value(t, fs, name); n != 1 {
				t.Errorf("%s is %v", name, n)
			}
		}
	})
}

// What goes between members has etcd's labels: IDs as clients know them.
func TestMetricsOfPeers(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.node.set(func(st *cluster.Status) {
			for i := range st.Members {
				if st.Members[i].ID == 2 {
					st.Members[i].Alias = 0xabc
				}
			}
		})
		r.cfg.Node.OnRoundTrip(2, 3*time.Millisecond)
		fs := scrape(t, r.addr)
		own := "1"
		for _, want := range []struct {
			value  float64
			name   string
			labels []string
		}{
			{20, "etcd_network_peer_sent_bytes_total", []string{"To=abc"}},
			{30, "etcd_network_peer_received_bytes_total", []string{"From=abc"}},
			{4, "etcd_network_peer_sent_failures_total", []string{"To=abc"}},
			{0, "etcd_network_peer_sent_failures_total", []string{"To=3c"}},
			{1, "etcd_network_known_peers", []string{"Local=" + own, "Remote=" + own}},
			{1, "etcd_network_known_peers", []string{"Local=" + own, "Remote=abc"}},
			{1, "etcd_network_active_peers", []string{"Local=" + own, "Remote=abc"}},
			{0, "etcd_network_active_peers", []string{"Local=" + own, "Remote=3c"}},
			{1, "etcd_network_peer_round_trip_time_seconds", []string{"To=abc"}},
		} {
			if got := value(t, fs, want.name, want.labels...); got != want.value {
				t.Errorf("%s %s is %v, want %v", want.name, want.labels, got, want.value)
			}
		}
	})
}

// Each metric that the documentation says is served with etcd's name is. Each served metric is
// documented, with its type and labels.
func TestMetricsAreDocumented(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		page, err := os.ReadFile("../docs/reference/metrics.md")
		if err != nil {
			t.Fatal(err)
		}
		s, _ := single(t, func(c *Config) { c.Metrics, c.Limits.QuotaBytes = "extensive", 1<<30 })
		inJSON(t, s.ClientAddr(), "/v3/kv/range", `{"key":"YQ=="}`) // what takes time is served from the first time
		if _, _, err := getOver(t, "http://"+s.ClientAddr()+"/livez", nil, false); err != nil {
			t.Fatal(err)
		}
		fs := scrape(t, s.ClientAddr())
		r := newRig(t) // has peers
		r.cfg.Node.OnRoundTrip(2, time.Millisecond)
		for name, f := range scrape(t, r.addr) {
			if strings.HasPrefix(name, "etcd_network_") {
				fs[name] = f
			}
		}
		served, _, _ := strings.Cut(string(page), "## Not served")
		for _, m := range regexp.MustCompile("(?m)^\\| `((?:etcd|grpc)_[a-z_]+)` \\|").FindAllStringSubmatch(served, -1) {
			afterEvent := strings.HasPrefix(m[1], "etcd_network_snapshot_") || m[1] == "etcd_debugging_server_alarms"
			if fs[m[1]] == nil && !afterEvent {
				t.Errorf("%s is in the documentation and not served", m[1])
			}
		}
		for name, f := range fs {
			var labels []string
			for _, l := range f.GetMetric()[0].GetLabel() {
				labels = append(labels, l.GetName())
			}
			cells := []string{generated.Code(name), strings.ToLower(f.GetType().String()), generated.Code(labels...)}
			if strings.HasPrefix(name, "muster_") {
				cells = append(cells, f.GetHelp())
			}
			row := generated.Row(cells...)
			if !regexp.MustCompile(`^(go|process|promhttp|os_fd)_`).MatchString(name) && !strings.Contains(string(page), row) {
				t.Errorf("the documentation lacks the row %s", row)
			}
		}
	})
}

// TestServerID: as clients know the member, also one that was announced and has
// joined since the server was started.
func TestServerID(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.node.set(func(st *cluster.Status) { st.Self.Alias = 0xabc })
		if got := value(t, scrape(t, r.addr), "etcd_server_id", "server_id=abc"); got != 1 {
			t.Errorf("the member abc: %v", got)
		}
	})
}
