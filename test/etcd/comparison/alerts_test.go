package comparison

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"time"
)

const (
	// window is the time over which the rates of an alert are taken.
	window = 2 * time.Second
	// pendingWindows is the number of consecutive windows in which an alert's condition must hold, like "for" in
	// Prometheus. In one window a member gets fewer than 100 calls of a method, so one slow call is its 99th percentile.
	// With slow reads, a call that opens a new table takes 300 ms. A member writes new tables when it frees space, which
	// it does after its start and then about every 30 seconds. That lasts about as long as a window, and so can touch two.
	pendingWindows = 3
)

// An observation holds one member's metrics over a window.
type observation struct {
	last     samples // the values at the end
	increase samples // of the counters during the window
	total    samples // the increase of the counters during the whole trial
	seconds  float64
}

// alerts holds the condition of each alert in etcd's contrib/mixin, at its lowest threshold.
//
// An alert fires only if its condition holds for minutes. So the conditions are tested in states that could last: while
// a member is down, and after the recovery. Two alerts are left out. etcdInsufficientMembers uses no metric of the
// server, and etcdExcessiveDatabaseGrowth needs hours.
var alerts = map[string]func(observation) bool{
	"etcdMembersDown": func(o observation) bool {
		return o.increase.sum("etcd_network_peer_sent_failures_total")/o.seconds > 0.01
	},
	"etcdNoLeader": func(o observation) bool { return o.last.sum("etcd_server_has_leader") == 0 },
	"etcdHighNumberOfLeaderChanges": func(o observation) bool {
		return o.total.sum("etcd_server_leader_changes_seen_total") >= 4
	},
	"etcdHighNumberOfFailedGRPCRequests": func(o observation) bool {
		all, failed := handledCalls(o.increase)
		for method, n := range failed {
			if n > 0.01*all[method] {
				return true
			}
		}
		return false
	},
	"etcdGRPCRequestsSlow":        slow("grpc_server_handling_seconds", 0.15),
	"etcdMemberCommunicationSlow": slow("etcd_network_peer_round_trip_time_seconds", 0.15),
	"etcdHighNumberOfFailedProposals": func(o observation) bool {
		return o.increase.sum("etcd_server_proposals_failed_total")/o.seconds > 5
	},
	"etcdHighFsyncDurations":  slow("etcd_disk_wal_fsync_duration_seconds", 0.5),
	"etcdHighCommitDurations": slow("etcd_disk_backend_commit_duration_seconds", 0.25),
	"etcdDatabaseQuotaLowSpace": func(o observation) bool {
		return o.last.sum("etcd_mvcc_db_total_size_in_bytes") > 0.95*o.last.sum("etcd_server_quota_backend_bytes")
	},
	"etcdDatabaseHighFragmentationRatio": func(o observation) bool {
		used := o.last.sum("etcd_mvcc_db_total_size_in_use_in_bytes")
		return used > 100<<20 && used < 0.5*o.last.sum("etcd_mvcc_db_total_size_in_bytes")
	},
}

// A memberAlert is an alert whose condition holds on one member.
type memberAlert struct {
	member *target
	name   string
}

// countAlerts counts each alert whose condition holds on the same member for pendingWindows windows.
func (r *trial) countAlerts(when string) {
	pending := r.observeAlerts()
	for n := 1; n < pendingWindows && len(pending) > 0; n++ {
		holding := r.observeAlerts()
		maps.DeleteFunc(pending, func(a memberAlert, _ bool) bool { return !holding[a] })
	}
	firing := map[string]bool{}
	for a := range pending {
		firing[a.name] = true
	}
	for name := range firing {
		r.add("alerts "+when+": "+name, 1)
	}
}

// observeAlerts observes the running members for a window, and returns the alerts whose condition holds.
func (r *trial) observeAlerts() map[memberAlert]bool {
	r.scrape()
	before, begin := map[*target]samples{}, time.Now()
	for m, t := range r.monitor {
		if m.Running() {
			before[t] = maps.Clone(t.increase)
		}
	}
	r.pause(window)
	r.scrape()
	holding := map[memberAlert]bool{}
	for t, earlier := range before {
		o := observation{last: t.last, increase: samples{}, total: t.increase, seconds: time.Since(begin).Seconds()}
		for id, value := range t.increase {
			o.increase[id] = value - earlier[id]
		}
		for name, holds := range alerts {
			if holds(o) {
				holding[memberAlert{t, name}] = true
			}
		}
		if len(before) < len(r.monitor) {
			delete(holding, memberAlert{t, "etcdMembersDown"}) // it should fire; test/deploy/monitoring checks that it does
		}
	}
	return holding
}

// failureCodes are the codes of gRPC that etcd's alerts take for a failure of the server.
var failureCodes = []string{
	"Unknown", "FailedPrecondition", "ResourceExhausted", "Internal", "Unavailable", "DataLoss", "DeadlineExceeded",
}

// handledCalls returns the number of all ended calls and of the failed ones, by method.
func handledCalls(s samples) (all, failed map[string]float64) {
	all, failed = map[string]float64{}, map[string]float64{}
	for id, n := range s {
		if id.name() == "grpc_server_handled_total" && n > 0 && isClientCall(id) {
			all[id.label("grpc_method")] += n
			if slices.Contains(failureCodes, id.label("grpc_code")) {
				failed[id.label("grpc_method")] += n
			}
		}
	}
	return all, failed
}

// slow returns the condition that the 99th percentile of a histogram is above the limit, for any method or peer.
func slow(histogram string, limit float64) func(observation) bool {
	return func(o observation) bool {
		groups := map[string]map[float64]float64{}
		for id, n := range o.increase {
			if id.name() != histogram+"_bucket" || id.label("grpc_type") != "" && id.label("grpc_type") != "unary" {
				continue
			}
			key := id.label("grpc_method") + id.label("To")
			if groups[key] == nil {
				groups[key] = map[float64]float64{}
			}
			bound, _ := strconv.ParseFloat(id.label("le"), 64)
			groups[key][bound] += n
		}
		for _, buckets := range groups {
			if quantile(0.99, buckets) > limit {
				return true
			}
		}
		return false
	}
}

// quantile estimates a quantile as Prometheus does. buckets holds the cumulative count for each upper bound.
func quantile(q float64, buckets map[float64]float64) float64 {
	rank := q * buckets[math.Inf(1)]
	var lower, below float64
	for _, upper := range slices.Sorted(maps.Keys(buckets)) {
		if rank == 0 || math.IsInf(upper, 1) {
			break
		}
		if buckets[upper] >= rank {
			return lower + (upper-lower)*(rank-below)/(buckets[upper]-below)
		}
		lower, below = upper, buckets[upper]
	}
	return lower
}
