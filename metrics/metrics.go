// Package metrics reports the state of a node to Prometheus.
//
//	recorder := metrics.Attach(&cfg)
//	node, err := muster.Start(ctx, cfg, machine)
//	…
//	prometheus.MustRegister(recorder.Collector(node))
//
// The server uses this package too, so its alerts and its dashboard also work for other programs. Metrics
// whose names begin with etcd_ mean the same as in etcd. docs/reference/metrics.md lists all metrics.
package metrics

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// Node has the methods of *muster.Node that a collector uses.
type Node interface {
	Status() *cluster.Status
	Why() []event.Reason
	Traffic() []cluster.Traffic
	Repairs() (found, repaired uint64)
	DiskSpace() (free, total int64, err error)
}

// Recorder gathers metrics from the callbacks in one node's configuration, such as OnEvent. [Attach] returns it.
type Recorder struct {
	node atomic.Pointer[Node] // nil until Collector is called

	logSync   prometheus.Histogram
	roundTrip *prometheus.HistogramVec

	leaderChanges, compactions                       prometheus.Counter
	snapshotsSent, sendFailures, snapshotsInstalled  prometheus.Counter
	promotions                                       prometheus.Counter
	sentTo, notSentTo, receivedFrom, notReceivedFrom *prometheus.CounterVec // snapshots, by member
	all                                              []prometheus.Collector // the metrics above
}

// Attach prepares the configuration of a node for metrics. Call it before [muster.Start], when cfg is otherwise
// complete: it wraps cfg.OnEvent, cfg.OnLogSync and cfg.OnRoundTrip. Each node needs its own call.
func Attach(cfg *muster.Config) *Recorder {
	r := newRecorder()
	onEvent, onLogSync, onRoundTrip := cfg.OnEvent, cfg.OnLogSync, cfg.OnRoundTrip
	cfg.OnEvent = func(e event.Event) {
		r.count(e)
		if onEvent != nil {
			onEvent(e)
		}
	}
	cfg.OnLogSync = func(took time.Duration) {
		r.logSync.Observe(took.Seconds())
		if onLogSync != nil {
			onLogSync(took)
		}
	}
	cfg.OnRoundTrip = func(to cluster.NodeID, took time.Duration) {
		r.roundTrip.WithLabelValues(memberLabel(r.status(), to)).Observe(took.Seconds())
		if onRoundTrip != nil {
			onRoundTrip(to, took)
		}
	}
	return r
}

func newRecorder() *Recorder {
	r := &Recorder{
		logSync: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "etcd_disk_wal_fsync_duration_seconds",
			Help:    "How long syncs of the log take. One sync covers all entries that wait for it.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 14),
		}),
		roundTrip: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "etcd_network_peer_round_trip_time_seconds",
			Help:    "Round trips, measured on a new connection to one member every five seconds.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
		}, []string{"To"}),
	}
	r.all = []prometheus.Collector{r.logSync, r.roundTrip}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		r.all = append(r.all, c)
		return c
	}
	r.leaderChanges = counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.")
	r.compactions = counter("muster_log_compactions_total", "Times that the older log was deleted after a snapshot.")
	r.snapshotsSent = counter("muster_snapshots_sent_total", "Snapshots that were sent to other members.")
	r.sendFailures = counter("muster_snapshot_send_failures_total", "Snapshots that could not be sent to other members.")
	r.snapshotsInstalled = counter("muster_snapshots_installed_total", "Snapshots from other members that were installed.")
	r.promotions = counter("etcd_server_learner_promote_successes", "Learners that became voters while this member led.")
	counterBy := func(name, help, label string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{label})
		r.all = append(r.all, c)
		return c
	}
	r.sentTo = counterBy("etcd_network_snapshot_send_success", "Snapshots that were sent to the member.", "To")
	r.notSentTo = counterBy("etcd_network_snapshot_send_failures", "Snapshots that could not be sent to the member.", "To")
	r.receivedFrom = counterBy("etcd_network_snapshot_receive_success", "Snapshots that were received from the member.", "From")
	r.notReceivedFrom = counterBy("etcd_network_snapshot_receive_failures", "Snapshots from the member that broke off.", "From")
	return r
}

// status returns the node's status, or an empty one before [Recorder.Collector] is called.
func (r *Recorder) status() *cluster.Status {
	if node := r.node.Load(); node != nil {
		return (*node).Status()
	}
	return &cluster.Status{}
}

func (r *Recorder) count(e event.Event) {
	switch e := e.(type) {
	case event.LeaderChanged:
		if e.Leader != 0 {
			r.leaderChanges.Inc()
		}
	case event.Compacted:
		r.compactions.Inc()
	case event.SnapshotInstalled:
		r.snapshotsInstalled.Inc()
	case event.SnapshotSending:
		if e.Done {
			r.snapshotsSent.Inc()
			r.sentTo.WithLabelValues(memberLabel(r.status(), e.To)).Inc()
		} else if e.Err != "" {
			r.sendFailures.Inc()
			r.notSentTo.WithLabelValues(memberLabel(r.status(), e.To)).Inc()
		}
	case event.SnapshotReceiving:
		if e.Done {
			r.receivedFrom.WithLabelValues(memberLabel(r.status(), e.From)).Inc()
		} else if e.Err != "" {
			r.notReceivedFrom.WithLabelValues(memberLabel(r.status(), e.From)).Inc()
		}
	case event.Promoted:
		if st := r.status(); st.Leader != 0 && st.Leader == st.Self.ID {
			r.promotions.Inc()
		}
	}
}

// Collector returns the collector for the node that was started with the attached configuration. It asks no
// other member, waits at most a second for a stalled disk, and also works after the node has stopped.
//
// To have several nodes in one registry, give each its own value of a label with
// [prometheus.WrapRegistererWith]. The alerts tell clusters apart by the label "cluster". Unregister the
// collector before you register that of a restarted node.
func (r *Recorder) Collector(node Node) prometheus.Collector {
	r.node.Store(&node)
	return &collector{recorder: r, node: node}
}

// memberLabel returns a member's client-visible ID in hex, as etcd formats it.
func memberLabel(st *cluster.Status, id cluster.NodeID) string {
	if m, ok := st.Member(id); ok {
		id = m.KnownAs()
	}
	return strconv.FormatUint(uint64(id), 16)
}
