package top

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// withRecorder runs f in virtual time, with a recorder whose samples are the same in every run.
func withRecorder(t *testing.T, f func(*testing.T, *Recorder)) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder()
		r.random = rand.New(rand.NewPCG(1, 2))
		f(t, r)
	})
}

func put(host, format string, args ...any) *Request {
	return &Request{Host: Host{Name: host}, Key: fmt.Appendf(nil, format, args...), Writes: 1, Bytes: 100, Start: time.Now()}
}

// repeat calls f perSecond times in each of several seconds.
func repeat(seconds, perSecond int, f func(i int)) {
	for i := range seconds * perSecond {
		if f(i); (i+1)%perSecond == 0 {
			time.Sleep(time.Second)
		}
	}
}

func report(r *Recorder, sort, prefix string) Report {
	return newReport([]activity{r.activity()}, Query{Prefix: prefix, Sort: sort, Limit: DefaultLimit, History: true})
}

func checkNames(t *testing.T, rows []Row, want ...string) {
	t.Helper()
	var got []string
	for _, row := range rows {
		got = append(got, row.Name)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the rows are %q, want %q", got, want)
	}
}

func checkNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want/4 {
		t.Errorf("%s is %v, want about %v", what, got, want)
	}
}

func TestHotKeyStandsOutAmongDistinctKeys(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		repeat(3, 20_000, func(i int) {
			r.Record(put(fmt.Sprint("host", i), "/jobs/%d/state", i))
			if i%4 == 0 {
				r.Record(put("a", "/app/counters/x"))
			}
		})
		got := report(r, ByLoad, "")
		checkNames(t, got.Prefixes, "/jobs/", "/app/counters/")
		checkNames(t, got.Keys, "/app/counters/x")
		checkNames(t, got.Hosts[:1], "a")
		checkNames(t, got.Users)
		if sum := got.Prefixes[0].Writes + got.Prefixes[1].Writes; math.Round(sum) != got.Total.Writes {
			t.Errorf("the prefixes add up to %v writes, want %v", sum, got.Total.Writes)
		}
		checkNear(t, "the rate of the key", got.Keys[0].Writes, 5000)
		checkNear(t, "the share of /jobs/", got.Prefixes[0].Share, 0.8)
		if got.Total.Writes != 25_000 || got.Prefixes[0].Client != "" || got.Prefixes[1].Client != "a" {
			t.Errorf("total %+v, prefixes %+v", got.Total, got.Prefixes)
		}
	})
}

func TestOneExpensiveRequestIsFoundInAFlood(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		expensive := map[string]*Request{
			"bytes": {Bytes: 3e6}, "read-time": {ReadTime: time.Second}, "events": {WatchEvents: 1000}, "wait": {Waited: time.Second},
		}
		for order, req := range expensive {
			req.User, req.Key = order, []byte(order)
			r.Record(req)
		}
		repeat(1, 20_000, func(i int) { r.Record(put("a", "k%d", i)) })
		for order := range expensive {
			got := report(r, order, "")
			checkNames(t, got.Users, order)
			checkNames(t, got.Keys, order)
		}
	})
}

func TestLoadIsForgottenAfterFourSeconds(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		repeat(6, 1000, func(int) { r.Record(put("old", "a")) })
		repeat(3, 10, func(int) { r.Record(put("new", "b")) })
		checkNames(t, report(r, ByLoad, "").Hosts, "new")
		time.Sleep(windowSeconds * time.Second)
		checkNames(t, report(r, ByLoad, "").Hosts)
	})
}

func TestPrefixes(t *testing.T) {
	for _, c := range []struct{ base, keys, want string }{
		{"", "/registry/events/default/e%d", "/registry/events/"},
		{"/", "/registry/events/default/e%d", "/registry/events/"},
		{"/registry/events/", "/registry/events/default/e%d", "/registry/events/default/"},
		{"/registry/events/", "/registry/events/ns%d/e", "/registry/events/"},
		{"", "/app/key-%d", "/app/"},
		{"", "a/b/c/%d", "a/b/"},
		{"", "user:%d:name", "user:"},
		{"", "session-%x", "session-"},
		{"", "key%06d", "key"},
		{"", "%d/a/b", ""},
	} {
		withRecorder(t, func(t *testing.T, r *Recorder) {
			repeat(1, 100, func(i int) { r.Record(put("a", c.keys, i)) })
			if c.base != "" {
				r.Record(put("a", "elsewhere"))
			}
			checkNames(t, report(r, ByLoad, c.base).Prefixes, c.want)
		})
	}
}

func TestSmallPrefixIsListedBesideAFlood(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		r.Record(&Request{Key: []byte("/registry/events/x"), Writes: 10_000})
		r.Record(&Request{Key: []byte("/registry/leases/x"), Writes: 50})
		repeat(1, 40, func(i int) { r.Record(put("a", "/registry/kind%d/x", i)) })
		checkNames(t, report(r, ByLoad, "").Prefixes, "/registry/events/", "/registry/leases/", "/registry/")
	})
}

func TestNamesAreText(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		const name, want = "é\x1b[2J\xff\\xff\u202e\n", `é\x1b[2J\xff\\xff\u202e\n`
		r.Record(&Request{User: name + "2", Host: Host{IP: netip.IPv6Loopback()}, Key: []byte(name), Bytes: 1})
		if got := report(r, ByLoad, "").Keys[0]; got.Name != want || string(got.Raw) != name || got.Client != want+"2@::1" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestLargestActivityFitsAResponse(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		long, n := strings.Repeat("\xff", 1000), 0
		for range windowSeconds {
			time.Sleep(time.Second)
			for _, req := range []Request{{Writes: 1}, {Reads: 1}, {Bytes: 1}, {ReadTime: 1}, {WatchEvents: 1}, {Waited: 1}} {
				for range 2 * sampleSize {
					n++
					req.User, req.Host.Name, req.Key, req.Range = long, long, fmt.Append(nil, n, long), true
					r.Record(&req)
				}
			}
		}
		const historyBytes = 200 << 10
		if b, err := json.Marshal(r.activity()); err != nil || len(b)+historyBytes > 4<<20 {
			t.Errorf("%d bytes, error %v", len(b), err)
		}
		if got := report(r, ByLoad, "").Users[0]; !got.Truncated || len(got.Raw) != maxNameBytes {
			t.Errorf("got %+v", got)
		}
	})
}

func TestHistory(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		repeat(400, 20, func(i int) {
			took := 3 * time.Millisecond
			if i%20 == 0 {
				took = 200 * time.Millisecond
			}
			r.Record(&Request{Writes: 1, Start: time.Now().Add(-took)})
		})
		time.Sleep(stepLength)
		points := mergeHistories([]activity{r.activity(), r.activity(), NewRecorder().activity()})
		if len(points) != historySteps || points[0].Writes != 40 || points[0].Age != 298 || points[historySteps-1] != (Point{}) {
			t.Fatalf("got %+v", points)
		}
		checkNear(t, "the median", points[0].WriteLatency.Median, 0.003)
		checkNear(t, "the 99th percentile", points[0].WriteLatency.P99, 0.2)
	})
}

// mixedCluster is a node whose peers are named after how they respond.
type mixedCluster struct{ service.Node }

func (mixedCluster) Status() *cluster.Status {
	st := &cluster.Status{}
	for i, name := range []string{"self", "old", "hung", "good"} {
		st.Members = append(st.Members, cluster.MemberStatus{Member: cluster.Member{ID: cluster.NodeID(i), Name: name}})
	}
	st.Self.Name = "self"
	return st
}

func (c mixedCluster) Ask(ctx context.Context, to cluster.NodeID, _ []byte) ([]byte, error) {
	switch c.Status().Members[to].Name {
	case "old":
		return nil, muster.ErrRefused
	case "hung":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return json.Marshal(NewRecorder().activity())
}

func TestMissingMembersAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		activities, got := askOthers(t.Context(), &service.Member{Node: mixedCluster{}, ElectionTimeout: time.Second})
		want := []Member{{3, "good", ""}, {2, "hung", "did not respond"}, {1, "old", "runs an earlier release, or is starting"}, {0, "self", ""}}
		if len(activities) != 1 || !slices.Equal(got, want) {
			t.Errorf("%d activities, members %v", len(activities), got)
		}
	})
}

func TestInvalidQueriesAreRefused(t *testing.T) {
	for _, v := range []url.Values{{"sort": {"size"}}, {"limit": {"-1"}}, {"limit": {"x"}}, {"prefix": {strings.Repeat("x", 201)}}} {
		if _, err := parseQuery(v); err == nil {
			t.Errorf("%v is accepted", v)
		}
	}
}

// BenchmarkRecord empties the samples as often as 20,000 requests per second would.
func BenchmarkRecord(b *testing.B) {
	r, req := NewRecorder(), put("", "/registry/events/default/web-7d4b9c.17a2")
	req.Host.IP = netip.MustParseAddr("10.0.12.34")
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if i%20_000 == 0 {
			r.epoch = r.epoch.Add(-time.Second)
		}
		r.Record(req)
	}
}

// BenchmarkReport measures the work of three busy members, with full samples and histories, for one report.
func BenchmarkReport(b *testing.B) {
	r := NewRecorder()
	for i := range 300_000 {
		if i%1000 == 0 {
			r.epoch = r.epoch.Add(-time.Second)
		}
		r.Record(put("10.0.12.34", "/registry/events/default/web.%d", i))
		r.Record(&Request{Key: fmt.Append(nil, "/registry/pods/default/web.", i), Reads: 1, Bytes: 1000})
	}
	for b.Loop() {
		activities := []activity{r.activity(), {}, {}}
		for i := range 2 {
			encoded, _ := json.Marshal(r.activity())
			json.Unmarshal(encoded, &activities[i+1])
		}
		newReport(activities, Query{Sort: ByLoad, Limit: DefaultLimit, History: true})
	}
}
