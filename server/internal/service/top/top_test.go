package top

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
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

// evenLeases is a store that has the leases with even IDs.
type evenLeases struct{}

func (evenLeases) HasLease(id int64) bool           { return id%2 == 0 }
func (evenLeases) EachInFlight(func(Client, int64)) {}

// withRecorder runs f in virtual time, with a running recorder.
func withRecorder(t *testing.T, f func(*testing.T, *Recorder)) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder(evenLeases{})
		go r.run(t.Context())
		f(t, r)
	})
}

func (r *Recorder) put(host, format string, args ...any) {
	r.Record(&Entry{Client{Host: host}, Action{Key: fmt.Sprintf(format, args...)}, Amounts{Calls: 1, Writes: 1, Bytes: 100}}, 0)
}

// repeat calls f perSecond times in each of several seconds.
func repeat(seconds, perSecond int, f func(i int)) {
	for i := range seconds * perSecond {
		if f(i); (i+1)%perSecond == 0 {
			time.Sleep(time.Second)
			synctest.Wait()
		}
	}
}

func report(r *Recorder, sort, prefix string) Report {
	return newReport([]activity{r.activity(period{})}, Query{Prefix: prefix, Sort: sort, Limit: DefaultLimit, History: true})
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
			r.put(fmt.Sprint("host", i), "/jobs/%d/state", i)
			if i%4 == 0 {
				r.put("a", "/app/counters/x")
			}
		})
		got := report(r, ByLoad, "")
		checkNames(t, got.Prefixes, "/jobs/", "/app/counters/")
		checkNames(t, got.Keys[:1], "/app/counters/x")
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
		expensive := map[string]Amounts{
			"bytes": {Bytes: 3e6}, "read-time": {ReadTime: 1e9}, "events": {WatchEvents: 1000}, "wait": {Waited: 1e9},
		}
		for order, amounts := range expensive {
			r.Record(&Entry{Client{User: order}, Action{Key: order}, amounts}, 0)
		}
		repeat(1, 20_000, func(i int) { r.put("a", "k%d", i) })
		for order := range expensive {
			got := report(r, order, "")
			checkNames(t, got.Users, order)
			checkNames(t, got.Keys[:1], order)
		}
	})
}

func TestLoadIsForgottenAfterFourSeconds(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		repeat(6, 1000, func(int) { r.put("new", "a") })
		repeat(3, 10, func(int) { r.put("new", "b") })
		checkNames(t, report(r, ByLoad, "").Hosts, "new")
		time.Sleep(2 * stepLength)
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
			repeat(1, 100, func(i int) { r.put("a", c.keys, i) })
			if c.base != "" {
				r.put("a", "elsewhere")
			}
			checkNames(t, report(r, ByLoad, c.base).Prefixes, c.want)
		})
	}
}

func TestSmallPrefixIsListedBesideAFlood(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		r.Record(&Entry{Action: Action{Key: "/registry/events/x"}, Amounts: Amounts{Writes: 10_000}}, 0)
		r.Record(&Entry{Action: Action{Key: "/registry/leases/x"}, Amounts: Amounts{Writes: 100}}, 0)
		repeat(1, 40, func(i int) { r.put("a", "/registry/kind%d/x", i) })
		checkNames(t, report(r, ByLoad, "").Prefixes, "/registry/events/", "/registry/leases/", "/registry/")
	})
}

func TestNamesAreText(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		const name, want = "é\x1b[2J\xff\\xff\u202e\n", `é\x1b[2J\xff\\xff\u202e\n`
		r.Record(&Entry{Client{name + "2", "::1"}, Action{Key: name, Cause: name}, Amounts{Failures: 1}}, 0)
		if got := report(r, ByLoad, "").Keys[0]; got.Name != want || got.Cause != want || string(got.Raw) != name || got.Client != want+"2@::1" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestLargestActivityFitsAResponse(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		long := strings.Repeat("\xff", 1000)
		for i := range maxRows {
			e := Entry{Client: Client{long, long}, Action: Action{Method: long, Cause: long, Key: fmt.Sprint(i, long), Range: true}}
			for m := range e.Amounts {
				e.Amounts[m] = math.Pi
			}
			r.Record(&e, 0)
		}
		const historyBytes = 200 << 10
		if b, err := r.respond(t.Context(), 0, []byte("{}")); err != nil || len(b)+historyBytes > 4<<20 {
			t.Errorf("%d bytes, error %v", len(b), err)
		}
		if got := report(r, ByLoad, "").Users[0]; !got.Truncated || len(got.Raw) != maxNameBytes {
			t.Errorf("got %+v", got)
		}
	})
}

func TestTableIsBoundedAndLosesNothing(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, hosts := range []int{1, 20, 5000} {
		var tab table
		var total, sum Amounts
		want := map[Client]float64{}
		for range 10_000 {
			e := Entry{Client: Client{Host: fmt.Sprint(random.IntN(hosts))}, Amounts: Amounts{Calls: 1}}
			for range random.IntN(12) {
				e.Key += string("/-ab1"[random.IntN(5)])
			}
			e.Amounts[random.IntN(int(Calls))] = float64(random.IntN(100))
			total.add(&e.Amounts, 1)
			want[e.Client]++
			if tab.add(&e, 1); tab.rows > maxRows {
				t.Fatalf("%d hosts: %d rows", hosts, tab.rows)
			}
		}
		tab.shrink(rowsPerStep)
		for _, e := range tab.entries() {
			sum.add(&e.Amounts, 1)
			want[e.Client] -= e.Amounts[Calls]
		}
		if n := len(tab.entries()); sum != total || n > rowsPerStep {
			t.Errorf("%d hosts: %d rows add up to %v, want %v", hosts, n, sum, total)
		}
		for c, missing := range want {
			if c.Host != "" && (missing < 0 || missing > 0 && hosts <= rowsPerStep/rowsPerClient) {
				t.Errorf("%d hosts: host %s lacks %v calls", hosts, c.Host, missing)
			}
		}
	}
}

func TestKeysHaveFewParents(t *testing.T) {
	for _, part := range []string{"/", "a/", "a-", "a-b-c-d/", "1", "a1/"} {
		n := 0
		for key := strings.Repeat(part, 100); key != ""; key = parentOf(key) {
			if n++; n > 20 {
				t.Fatalf("%q has too many parents", part)
			}
		}
	}
}

func TestHoldings(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		var held []*Holding
		for i := range 5000 {
			held = append(held, r.Hold(Client{Host: "a"}, Action{Key: fmt.Sprintf("/jobs/%d/state", i)}, Watches))
			r.HoldLease(Client{Host: "b"}, int64(i%10))
		}
		time.Sleep(time.Second)
		got := report(r, ByLoad, "")
		checkNames(t, got.Prefixes, "/jobs/")
		if got.Prefixes[0].Watches != 5000 || got.Hosts[1].Leases != 5 || r.held.n > 2*keysPerClient {
			t.Errorf("%d holdings, hosts %+v", r.held.n, got.Hosts)
		}
		for _, h := range held {
			h.Release()
		}
		checkNames(t, report(r, ByLoad, "").Hosts, "b")
	})
}

func TestEarlierStepsKeepTheirHeaviestRows(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		at := time.Now().Add(time.Second)
		repeat(2, 1000, func(i int) {
			r.put(fmt.Sprint("host", i), "/nodes/%d", i)
			if i%5 == 0 {
				r.put("a", "/app/x")
			}
		})
		repeat(290, 1, func(int) { r.put("b", "k") })
		for _, q := range []Query{{At: at}, {Last: 5 * time.Minute}} {
			q.Sort, q.Limit = ByLoad, 1
			got := newReport([]activity{r.activity(q.period())}, q)
			checkNames(t, got.Hosts, "a")
			checkNames(t, got.Keys, "/app/x")
			checkNames(t, got.Prefixes, "/nodes/")
		}
	})
}

func TestLeasesOfAnAbsentClientDoNotHideAnActiveOne(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		for i := range int64(15_000) {
			r.HoldLease(Client{Host: "gone"}, 2*i)
		}
		repeat(2, 50, func(int) { r.put("active", "k") })
		checkNames(t, report(r, ByLoad, "").Hosts, "active", "gone")
	})
}

func TestExcessNamesThePrefixOfManyKeys(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		repeat(2, 20, func(i int) {
			r.Record(&Entry{Client{Host: "a"}, Action{Key: fmt.Sprint("/jobs/queue/", i)}, Amounts{Refusals: 1}}, 0)
		})
		if got := r.Excesses(); len(got) != 1 || got[0].Key != "/jobs/queue/" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestGapsAreNamed(t *testing.T) {
	withRecorder(t, func(t *testing.T, r *Recorder) {
		time.Sleep(20 * time.Second)
		a := r.activity(period{})
		for p, want := range map[period]string{{}: "", {19 * time.Second, 1}: "", {time.Minute, 1}: "before its start 20s ago"} {
			if got := a.gap(p); got != want {
				t.Errorf("%v: got %q, want %q", p, got, want)
			}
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
			r.Record(&Entry{Amounts: Amounts{Writes: 1}}, took)
		})
		time.Sleep(stepLength)
		points := mergeHistories([]activity{r.activity(period{}), r.activity(period{}), NewRecorder(evenLeases{}).activity(period{})})
		if len(points) != historySteps || points[0].Writes != 40 || points[0].Age != 298 || points[historySteps-1].Writes != 0 {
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
	for i, name := range []string{"self", "new", "hung", "good"} {
		st.Members = append(st.Members, cluster.MemberStatus{Member: cluster.Member{ID: cluster.NodeID(i), Name: name}})
	}
	st.Self.Name = "self"
	return st
}

func (c mixedCluster) Ask(ctx context.Context, to cluster.NodeID, _ []byte) ([]byte, error) {
	switch c.Status().Members[to].Name {
	case "new":
		return nil, muster.ErrRefused
	case "hung":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return json.Marshal(NewRecorder(evenLeases{}).activity(period{}))
}

func TestMissingMembersAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		activities, got := askOthers(t.Context(), &service.Member{Node: mixedCluster{}, ElectionTimeout: time.Second}, period{}, "")
		want := []Member{{3, "good", ""}, {2, "hung", "did not respond"}, {1, "new", "is starting"}, {0, "self", ""}}
		if len(activities) != 1 || !slices.Equal(got, want) {
			t.Errorf("%d activities, members %v", len(activities), got)
		}
	})
}

func TestInvalidQueriesAreRefused(t *testing.T) {
	for _, v := range []url.Values{
		{"last": {"6m"}}, {"at": {"now"}}, {"at": {"2020-01-01T00:00:00Z"}},
		{"sort": {"size"}}, {"limit": {"-1"}}, {"limit": {"x"}}, {"prefix": {strings.Repeat("x", 201)}},
	} {
		if _, err := parseQuery(v); err == nil {
			t.Errorf("%v is accepted", v)
		}
	}
}

// BenchmarkRecord uses distinct keys, and ends steps as often as 20,000 requests per second would.
func BenchmarkRecord(b *testing.B) {
	keys := make([]string, 40_000)
	for i := range keys {
		keys[i] = fmt.Sprint("/registry/events/default/web-7d4b9c.", i)
	}
	for _, hosts := range []int{1, 100, 5000} {
		b.Run(fmt.Sprint("hosts=", hosts), func(b *testing.B) {
			r := NewRecorder(evenLeases{})
			for i := 0; b.Loop(); i = (i + 1) % len(keys) {
				if i == 0 {
					r.epoch = r.epoch.Add(-stepLength)
					r.advance()
				}
				r.Record(&Entry{Client{Host: keys[i%hosts][28:]}, Action{Method: "Put", Key: keys[i]}, Amounts{Calls: 1, Writes: 1}}, 0)
			}
		})
	}
}
