package comparison

import (
	"maps"
	"math"
	"testing"
)

func TestOnlyALastingDifferenceIsWorse(t *testing.T) {
	const plain, listed = "go: failed requests", "python: ended watches: etcdserver: server stopped"
	for name, tt := range map[string]struct {
		measure   string
		allowance int
		rounds    [][3]int // etcd, release, today
		worse     bool
	}{
		"equal":                     {plain, 0, [][3]int{{2, 2, 2}}, false},
		"worse than etcd":           {plain, 0, [][3]int{{1, 9, 2}}, true},
		"worse than the release":    {plain, 0, [][3]int{{9, 1, 2}}, true},
		"within the allowance":      {plain, 2, [][3]int{{0, 0, 2}}, false},
		"beyond the allowance":      {plain, 2, [][3]int{{0, 0, 3}}, true},
		"one good round":            {plain, 0, [][3]int{{0, 0, 5}, {0, 0, 0}}, false},
		"the others are as bad":     {plain, 0, [][3]int{{0, 5, 5}, {5, 0, 5}}, false},
		"worse in every round":      {plain, 0, [][3]int{{0, 5, 5}, {4, 0, 5}}, true},
		"listed":                    {listed, 0, [][3]int{{0, 5, 5}}, false},
		"listed for another server": {listed, 0, [][3]int{{0, 4, 5}}, true},
	} {
		var all results
		for _, values := range tt.rounds {
			var round [3]*counts
			for i, n := range values {
				round[i] = new(counts)
				round[i].add(tt.measure, n)
				round[i].allow(tt.measure, tt.allowance)
			}
			all = append(all, round)
		}
		if got := all.worse("leader-stop-fast"); (len(got) > 0) != tt.worse {
			t.Errorf("%s: worse in %q", name, got)
		}
	}
}

func TestForbiddenCountIsWorseEvenIfTheOthersHaveIt(t *testing.T) {
	for n, want := range []int{0, 1} {
		var round [3]*counts
		for i, count := range [3]int{etcd: 5, release: 5, today: n} {
			round[i] = new(counts)
			round[i].add(failedCalls+": Watch", count)
			round[i].add(failedProposals, count)
			round[i].forbid(failedCalls)
		}
		if got := (results{round}).worse("leader-stop-fast"); len(got) != want {
			t.Errorf("with a count of %d: worse in %q", n, got)
		}
	}
}

func TestServerIsLeftOutOnlyIfItCannotChangeTheVerdict(t *testing.T) {
	failed := func(n int) *counts {
		return &counts{values: map[string]int{failedCalls: n}, allowed: map[string]int{failedCalls: 2}}
	}
	forbidden := failed(3)
	forbidden.forbid(failedCalls)
	for name, tt := range map[string]struct {
		round [3]*counts
		plays [2]bool
	}{
		"nothing is known":     {[3]*counts{}, [2]bool{etcd: true, release: true}},
		"within the allowance": {[3]*counts{today: failed(2)}, [2]bool{}},
		"beyond the allowance": {[3]*counts{today: failed(3)}, [2]bool{etcd: true, release: true}},
		"worse than etcd":      {[3]*counts{failed(0), failed(1), failed(3)}, [2]bool{etcd: true}},
		"forbidden":            {[3]*counts{today: forbidden}, [2]bool{}},
	} {
		for other, want := range tt.plays {
			if got := (results{tt.round}).mayBeWorse("leader-stop-fast", other); got != want {
				t.Errorf("%s: mayBeWorse is %v for server %d", name, got, other)
			}
		}
	}
}

func TestAlertsFollowTheValuesOfMetrics(t *testing.T) {
	const (
		put     = `{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary",`
		handled = "grpc_server_handled_total" + put
		seconds = "grpc_server_handling_seconds_bucket" + put
	)
	healthy := samples{
		"etcd_server_has_leader":                  1,
		"etcd_server_quota_backend_bytes":         math.Inf(1),
		"etcd_mvcc_db_total_size_in_bytes":        1e9,
		"etcd_mvcc_db_total_size_in_use_in_bytes": 1e9,
		handled + `grpc_code="OK"}`:               100,
		handled + `grpc_code="Canceled"}`:         100,
	}
	quickPuts := func(percent float64) samples {
		return samples{seconds + `le="0.1"}`: percent, seconds + `le="0.25"}`: 100, seconds + `le="+Inf"}`: 100}
	}
	histogram := func(name series, bound string) samples {
		return samples{name + `_bucket{le="` + series(bound) + `"}`: 0, name + `_bucket{le="+Inf"}`: 1}
	}
	for want, changes := range map[string]samples{
		"":                                   quickPuts(99),
		"etcdGRPCRequestsSlow":               quickPuts(90),
		"etcdMembersDown":                    {`etcd_network_peer_sent_failures_total{To="a"}`: 1},
		"etcdNoLeader":                       {"etcd_server_has_leader": 0},
		"etcdHighNumberOfLeaderChanges":      {"etcd_server_leader_changes_seen_total": 4},
		"etcdHighNumberOfFailedGRPCRequests": {handled + `grpc_code="Unavailable"}`: 3},
		"etcdHighNumberOfFailedProposals":    {"etcd_server_proposals_failed_total": 6},
		"etcdMemberCommunicationSlow":        histogram("etcd_network_peer_round_trip_time_seconds", "0.2048"),
		"etcdHighFsyncDurations":             histogram("etcd_disk_wal_fsync_duration_seconds", "0.512"),
		"etcdHighCommitDurations":            histogram("etcd_disk_backend_commit_duration_seconds", "0.256"),
		"etcdDatabaseQuotaLowSpace":          {"etcd_server_quota_backend_bytes": 1e9},
		"etcdDatabaseHighFragmentationRatio": {"etcd_mvcc_db_total_size_in_use_in_bytes": 4e8},
	} {
		s := maps.Clone(healthy)
		maps.Copy(s, changes)
		for name, holds := range alerts {
			if got := holds(observation{last: s, increase: s, total: s, seconds: 1}); got != (name == want) {
				t.Errorf("with %v, the condition of %s is %v", changes, name, got)
			}
		}
	}
}
