package comparison

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A series is a metric with its labels, in the form `name{label="value",...}`.
type series string

func (s series) name() string {
	name, _, _ := strings.Cut(string(s), "{")
	return name
}

// label returns the value of a label, or "" if s lacks it.
func (s series) label(name string) string {
	for _, before := range []string{"{", ","} {
		if _, rest, ok := strings.Cut(string(s), before+name+`="`); ok {
			value, _, _ := strings.Cut(rest, `"`)
			return value
		}
	}
	return ""
}

// samples holds a value for each series of one member.
type samples map[series]float64

// sum adds the values of the series with this name.
func (s samples) sum(name string) (sum float64) {
	for id, value := range s {
		if id.name() == name {
			sum += value
		}
	}
	return sum
}

// monitor follows the metrics of the members across restarts, as Prometheus does.
type monitor map[*testproc.Member]*target

// target holds the metrics of one member.
type target struct {
	pid      int     // of the process at the last scrape
	last     samples // the values at the last scrape
	increase samples // of the counters, since the first scrape
}

// scrape reads the metrics of all running members.
func (r *trial) scrape() {
	for _, m := range r.cluster.Members {
		if !m.Running() {
			continue
		}
		var now samples
		eventually.NoError(r.t, m.Name+" serves its metrics", func() (err error) {
			r.must(m.Alive())
			now, err = getMetrics(m.Client, r.tls[rootUser])
			return err
		})
		to := r.monitor[m]
		if to == nil {
			to = &target{pid: m.PID(), last: now, increase: samples{}}
			r.monitor[m] = to
		}
		if to.pid != m.PID() {
			to.last = nil
		}
		for id, value := range now {
			to.increase[id] += value - to.last[id]
		}
		to.pid, to.last = m.PID(), now
	}
}

var sampleLine = regexp.MustCompile(`^((?:etcd|grpc)_.*) (\S+)$`)

// getMetrics reads the metrics of a member. It uses plain text if config is nil.
func getMetrics(addr string, config *tls.Config) (samples, error) {
	url := "http://" + addr + "/metrics"
	if config != nil {
		url = "https://" + addr + "/metrics"
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: config}
	client := http.Client{Timeout: 10 * time.Second, Transport: transport}
	resp, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	all, lines := samples{}, bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if found := sampleLine.FindStringSubmatch(lines.Text()); found != nil {
			if all[series(found[1])], err = strconv.ParseFloat(found[2], 64); err != nil {
				return nil, err
			}
		}
	}
	return all, lines.Err()
}

// The measures that come from the members' metrics.
const (
	extraCalls      = "server: calls beyond the clients' requests"
	failedCalls     = "metrics: failed calls"
	failedProposals = "metrics: failed proposals"
	leaderChanges   = "metrics: leader changes"
)

// isClientCall reports whether a series of gRPC is about the clients' calls. The other calls are the test's own.
func isClientCall(id series) bool {
	return id.label("grpc_service") != "etcdserverpb.Cluster" &&
		!slices.Contains([]string{"Status", "Compact"}, id.label("grpc_method"))
}

// countMetrics counts the calls that the members have received, and the counters on which etcd's alerts are based.
func (r *trial) countMetrics() {
	calls, changes := 0, 0
	for _, m := range r.monitor {
		for id, n := range m.increase {
			if id.name() == "grpc_server_started_total" && isClientCall(id) {
				calls += int(n)
			}
		}
		_, failed := handledCalls(m.increase)
		for method, n := range failed {
			r.add(failedCalls+": "+method, int(n))
		}
		r.add(failedProposals, int(m.increase.sum("etcd_server_proposals_failed_total")))
		changes = max(changes, int(m.increase.sum("etcd_server_leader_changes_seen_total")))
	}
	r.add(leaderChanges, changes)

	r.activities.mu.Lock()
	defer r.activities.mu.Unlock()
	r.add(extraCalls, calls-r.activities.requests)
	r.atLeastZero(extraCalls) // some requests never arrive
	// The members and the clients are not read at the same instant. So the counts differ by the requests in flight, about
	// one for each worker, and by those sent during a scrape. The allowance covers a scrape that takes 5 % of the trial.
	r.allow(extraCalls, 20+r.activities.requests/20)
}
