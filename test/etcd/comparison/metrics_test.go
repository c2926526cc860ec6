package comparison

import (
	"bufio"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/test/etcd/internal/system"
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
type monitor map[*system.Member]*target

// target holds the metrics of one member.
type target struct {
	pid      int     // of the process at the last scrape
	last     samples // the values at the last scrape
	increase samples // of the counters, since the first scrape
}

// scrape reads the metrics of all running members.
func (r *trial) scrape() {
	if r.monitor == nil {
		r.monitor = monitor{}
	}
	for _, m := range r.cluster.Members {
		if !m.Running() {
			continue
		}
		var now samples
		eventually.NoError(r.t, m.Name+" serves its metrics", func() (err error) {
			r.must(m.Alive())
			now, err = getMetrics("http://" + m.Client + "/metrics")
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

func getMetrics(url string) (samples, error) {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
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

// countMetrics counts the calls that the members have received.
func (r *trial) countMetrics() {
	calls := 0.0
	for _, m := range r.monitor {
		calls += m.increase.sum("grpc_server_started_total")
	}
	r.add("server: calls", int(calls))
	r.allow("server: calls", 20+int(calls)/10)
}
