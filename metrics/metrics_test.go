package metrics_test

import (
	"context"
	"errors"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/metrics"
	"github.com/musterhq/muster/mustertest"
)

// fixture is a cluster whose members report to one registry, with their names in the label "node".
type fixture struct {
	*mustertest.Cluster
	t          *testing.T
	registry   *prometheus.Registry
	recorders  map[string]*metrics.Recorder
	collectors map[string]prometheus.Collector
}

func newFixture(t *testing.T, change func(*muster.Config)) *fixture {
	f := &fixture{
		t: t, registry: prometheus.NewPedanticRegistry(),
		recorders: map[string]*metrics.Recorder{}, collectors: map[string]prometheus.Collector{},
	}
	f.Cluster = mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
		change(cfg)
		f.recorders[name] = metrics.Attach(cfg)
	}})
	return f
}

func (f *fixture) registerer(name string) prometheus.Registerer {
	return prometheus.WrapRegistererWith(prometheus.Labels{"node": name}, f.registry)
}

// start starts members, and replaces their collectors.
func (f *fixture) start(names ...string) {
	for _, name := range names {
		if c := f.collectors[name]; c != nil && !f.registerer(name).Unregister(c) {
			f.t.Fatalf("the collector of %s can't be unregistered", name)
		}
		f.Start(name)
		f.collectors[name] = f.recorders[name].Collector(f.Member(name).Node)
		f.registerer(name).MustRegister(f.collectors[name])
	}
}

// scrape returns the sum of each metric of a member. For a histogram, that is the number of samples.
// The result also has the sum for each value of the label code.
func (f *fixture) scrape(name string) map[string]float64 {
	f.t.Helper()
	families, err := f.registry.Gather()
	if err != nil {
		f.t.Fatal(err)
	}
	sums := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["node"] == name {
				v := m.GetGauge().GetValue() + m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
				sums[family.GetName()] += v
				if code := labels["code"]; code != "" {
					sums[code] += v
				}
			}
		}
	}
	return sums
}

func (f *fixture) want(name string, want map[string]float64, positive ...string) {
	f.t.Helper()
	sums := f.scrape(name)
	for metric, v := range want {
		if got, ok := sums[metric]; !ok || got != v {
			f.t.Errorf("%s: %s is %v (reported: %t), want %v", name, metric, got, ok, v)
		}
	}
	for _, metric := range positive {
		if sums[metric] <= 0 {
			f.t.Errorf("%s: %s is %v, want more than 0", name, metric, sums[metric])
		}
	}
}

func TestMetricsFollowTheLifeOfACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		f := newFixture(t, func(cfg *muster.Config) { cfg.SnapshotLogBytes = 4 << 10 })
		f.start("n1")
		time.Sleep(3 * time.Second)
		f.want("n1", map[string]float64{"muster_member": 0, "etcd_server_has_leader": 0}, reasoncode.SeedUnreachable)

		f.start("n2", "n3")
		f.Ready(ctx)
		leader := f.Leader(ctx)
		time.Sleep(6 * time.Second) // round trips are measured every five seconds
		st := leader.Status()
		f.want(leader.Name, map[string]float64{
			"muster_member": 1, "etcd_server_is_leader": 1, "muster_term": float64(st.Term), "muster_voters_active": 3,
			"etcd_server_proposals_applied_total": float64(st.Applied), "muster_peer_lag_entries": 0, "muster_cluster_conflict": 0,
		}, "etcd_server_leader_changes_seen_total", "etcd_disk_wal_fsync_duration_seconds", "muster_disk_free_bytes",
			"etcd_network_peer_round_trip_time_seconds", "etcd_network_peer_sent_bytes_total")
		wantDocumented(t, f.scrape(leader.Name))

		away := f.Others(leader.Name)[0]
		f.Crash(away)
		f.want(away, map[string]float64{"etcd_server_is_leader": 0, "etcd_server_has_leader": 0})
		for range 30 {
			if _, err := leader.Propose(ctx, []byte(strings.Repeat("x", 1<<10))); err != nil {
				t.Fatal(err)
			}
			time.Sleep(200 * time.Millisecond)
		}
		f.want(leader.Name, map[string]float64{"muster_voters_active": 2}, "muster_peer_lag_entries", "muster_log_compactions_total", "muster_why")

		f.start(away)
		f.Ready(ctx)
		time.Sleep(time.Second)
		f.want(leader.Name, nil, "muster_snapshots_sent_total", "etcd_network_snapshot_send_success")
		f.want(away, nil, "muster_snapshots_installed_total", "etcd_network_snapshot_receive_success")

		f.Crash(leader.Name)
		f.want(leader.Name, map[string]float64{"etcd_server_is_leader": 0})
	})
}

func wantDocumented(t *testing.T, sums map[string]float64) {
	t.Helper()
	page, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range sums {
		if strings.HasPrefix(name, "muster_") || strings.HasPrefix(name, "etcd_") {
			if !strings.Contains(string(page), "`"+name+"`") {
				t.Errorf("docs/reference/metrics.md does not list %s", name)
			}
		}
	}
}

func TestTwoNodesNeedDifferentLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(*muster.Config) {})
		f.start("n1", "n2")
		err := f.registerer("n1").Register(f.collectors["n2"])
		if _, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); !ok {
			t.Errorf("got %v, want an AlreadyRegisteredError", err)
		}
	})
}

func TestAttachKeepsTheProgramsCallbacks(t *testing.T) {
	calls := 0
	cfg := muster.Config{
		OnEvent:     func(event.Event) { calls++ },
		OnLogSync:   func(time.Duration) { calls++ },
		OnRoundTrip: func(cluster.NodeID, time.Duration) { calls++ },
	}
	metrics.Attach(&cfg)
	cfg.OnEvent(event.Compacted{})
	cfg.OnLogSync(time.Second)
	cfg.OnRoundTrip(1, time.Second)
	if calls != 3 {
		t.Errorf("%d of 3 callbacks were called", calls)
	}
}

func TestScrapeDoesNotWaitForAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stalled atomic.Bool
		ctx, resume := context.WithCancel(t.Context())
		defer resume()
		f := newFixture(t, func(cfg *muster.Config) {
			cfg.DiskSpace = func() (free, total int64, err error) {
				if stalled.Load() {
					<-ctx.Done()
				}
				return 70, 100, nil
			}
		})
		f.start("n1")
		f.want("n1", map[string]float64{"muster_disk_free_bytes": 70, "muster_disk_size_bytes": 100})
		stalled.Store(true)
		if sums := f.scrape("n1"); sums["muster_disk_size_bytes"] != 0 || sums["muster_version"] != 1 {
			t.Errorf("with a stalled disk: %v", sums)
		}
	})
}

func TestLagGrowsAndIsInfiniteIfUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(cfg *muster.Config) { cfg.Zone = cfg.Name[:1] })
		f.start("n1", "n2", "n3")
		f.Ready(t.Context())
		if err := f.Member("n1").SetPolicy(t.Context(), map[string]string{"voter-zones": "n"}, ""); err != nil {
			t.Fatal(err)
		}
		f.start("w1")
		f.Ready(t.Context())
		time.Sleep(time.Second)
		f.Isolate("w1")
		time.Sleep(3 * time.Second)
		if lag := f.scrape("w1")["muster_zone_lag_seconds"]; lag < 3 || lag > 4 {
			t.Errorf("the lag is %v", lag)
		}
		f.Crash("w1")
		f.start("w1")
		time.Sleep(time.Second)
		f.want("w1", map[string]float64{
			"muster_zone_lag_seconds": math.Inf(1), "muster_member_lag_seconds": math.Inf(1), "muster_peer_in_other_region": 3,
		})
	})
}
