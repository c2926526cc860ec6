package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	goleak.VerifyTestMain(m)
}

var names = []string{"n1", "n2", "n3"}

// testCluster runs the scheduler on three members.
type testCluster struct {
	*mustertest.Cluster
	installed atomic.Int32 // snapshots that members have received
	toIsolate atomic.Value // name of a member that is isolated as soon as it could assign a job
	isolated  atomic.Int32 // how often that has happened

	mu       sync.Mutex
	versions map[string]int
	members  map[string]scheduler
	routes   map[string]http.Handler
	terms    map[uint64]uint64 // by sequence number, the term of the leader that submitted a command assign
}

func newCluster(t *testing.T, version int) *testCluster {
	c := &testCluster{
		versions: map[string]int{"n1": version, "n2": version, "n3": version},
		members:  map[string]scheduler{},
		routes:   map[string]http.Handler{},
		terms:    map[uint64]uint64{},
	}
	c.Cluster = mustertest.New(t, mustertest.Options{
		Config: func(name string, cfg *muster.Config) {
			cfg.AppVersion, cfg.SnapshotLogBytes = c.versions[name], 64<<10
			cfg.OnEvent = func(e event.Event) {
				if _, ok := e.(event.SnapshotInstalled); ok {
					c.installed.Add(1)
				}
			}
		},
		Machine: func(name string) statemachine.Machine {
			r, err := typed.New(c.apply(name, c.versions[name]), &typed.Options{AppVersion: c.versions[name]})
			if err != nil {
				t.Fatal(err)
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			c.members[name], c.routes[name] = scheduler{r}, scheduler{r}.routes()
			return r.Machine()
		},
		Start: func(m *mustertest.Member) func() {
			s := c.members[m.Name]
			s.Attach(m.Node)
			var leading sync.WaitGroup
			leading.Go(func() {
				m.Lead(context.Background(), func(ctx context.Context, term uint64) {
					s.Submit(ctx, Command{Op: "assign", Assign: []Job{{Term: term}}}) // marks the start of the term
					s.lead(ctx, term)
				})
			})
			return leading.Wait
		},
	})
	c.Start()
	c.Ready(t.Context())
	return c
}

// apply returns the apply function of a version of the program. It records the terms of assignments.
func (c *testCluster) apply(name string, version int) func(*State, Command, typed.Info) (Job, error) {
	return func(s *State, command Command, info typed.Info) (Job, error) {
		if version < 2 && command.Op == "cancel" {
			return Job{}, typed.ErrUnknownCommand
		}
		if len(command.Assign) > 0 {
			c.mu.Lock()
			c.terms[info.Seq] = command.Assign[0].Term
			c.mu.Unlock()
		}
		job, err := s.Apply(command, info)
		if c.toIsolate.Load() == name && len(s.plan(0)) > 0 && c.toIsolate.CompareAndSwap(name, "") {
			c.Isolate(name)
			c.isolated.Add(1)
		}
		return job, err
	}
}

// request sends one request, such as "GET /jobs/1", to a member.
func (c *testCluster) request(ctx context.Context, member, request, key string) (job Job, code int, body string) {
	c.mu.Lock()
	routes := c.routes[member]
	c.mu.Unlock()
	method, target, _ := strings.Cut(request, " ")
	r, _ := http.NewRequestWithContext(ctx, method, target, http.NoBody)
	r.Header.Set("Idempotency-Key", key)
	w := httptest.NewRecorder()
	routes.ServeHTTP(w, r)
	if w.Code == http.StatusOK {
		json.Unmarshal(w.Body.Bytes(), &job)
	}
	return job, w.Code, w.Body.String()
}

// insist repeats a request on random members until it returns a job or ctx ends. Like an
// impatient client, it sometimes stops waiting for a response early.
func (c *testCluster) insist(ctx context.Context, request, key string) Job {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, rand.N(4*time.Second))
		job, code, _ := c.request(attempt, names[rand.N(len(names))], request, key)
		cancel()
		if code == http.StatusOK {
			return job
		}
		nextStep()
	}
	return Job{}
}

// work finishes jobs until ctx ends.
func (c *testCluster) work(ctx context.Context, worker int) {
	for job := (Job{}); ctx.Err() == nil; nextStep() {
		job = c.insist(ctx, fmt.Sprintf("POST /workers/w%d/done/%d", worker, job.ID), "")
	}
}

// nextStep waits between two requests. All callers continue at the same time, so that their
// commands share a write to the log, which makes the test faster.
func nextStep() {
	const step = 200 * time.Millisecond
	time.Sleep(time.Until(time.Now().Truncate(step).Add(step)))
}

// disturb causes one fault after another until done returns true, and at least three rounds of them.
// In the second round it upgrades the members.
func (c *testCluster) disturb(t *testing.T, done func() bool) {
	ctx := t.Context()
	follower := c.Others(c.Leader(ctx).Name)[0]
	c.Crash(follower) // misses so much that it needs a snapshot
	time.Sleep(3 * time.Second)
	c.Start(follower)
	c.Ready(ctx)

	for round := 0; round < 3 || !done(); round++ {
		// The leader submits an assignment that can't be committed before another member leads.
		c.toIsolate.Store(c.Leader(ctx).Name)
		time.Sleep(3 * time.Second)
		c.toIsolate.Store("")
		c.Heal()
		time.Sleep(time.Second)

		// The leader commits commands of a follower that never gets a response.
		leader := c.Leader(ctx).Name
		c.Block(leader, c.Others(leader)[0])
		time.Sleep(3 * time.Second)
		c.Heal()
		time.Sleep(time.Second)

		leader = c.Leader(ctx).Name
		c.Crash(leader)
		time.Sleep(3 * time.Second)
		c.Start(leader)
		time.Sleep(time.Second)

		if round == 0 {
			c.Restart()
		} else if round == 1 {
			c.upgrade(t)
		}
	}
}

// upgrade restarts one member after another with version 2.
func (c *testCluster) upgrade(t *testing.T) {
	for i, name := range names {
		c.Stop(t.Context(), name)
		c.versions[name] = 2
		c.Start(name)
		c.Ready(t.Context())
		_, code, body := c.request(t.Context(), name, "DELETE /jobs/0", "")
		if last := i == len(names)-1; last && code != http.StatusConflict || !last && !strings.Contains(body, "member n3") {
			t.Errorf("cancel after the upgrade of %s: %d %s", name, code, body)
		}
		time.Sleep(time.Second)
	}
}

func TestTenThousandSubmissionsGiveTenThousandJobs(t *testing.T) {
	depth.NoRace(t)
	synctest.Test(t, func(t *testing.T) {
		const submissions, clients, workers = 10_000, 100, 100
		c := newCluster(t, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()

		ids := make([]uint64, submissions)
		var next, acknowledged atomic.Int64
		for range clients {
			running.Go(func() {
				for i := next.Add(1) - 1; i < submissions; i = next.Add(1) - 1 {
					ids[i] = c.insist(ctx, fmt.Sprint("POST /jobs?task=", i), fmt.Sprint("key ", i)).ID
					acknowledged.Add(1)
					nextStep()
				}
			})
		}
		for worker := range workers {
			running.Go(func() { c.work(ctx, worker) })
		}
		c.disturb(t, func() bool { return acknowledged.Load() == submissions })

		if err := c.members["n1"].Wait(ctx, func(s *State) bool {
			return len(s.Queue) == 0 && !slices.ContainsFunc(slices.Collect(maps.Values(s.Workers)), func(id uint64) bool { return id != 0 })
		}); err != nil {
			t.Fatalf("the jobs were not finished: %v", err)
		}
		for i := 0; i < submissions; i += 100 { // keys from before the restarts, snapshots and the upgrade
			if job := c.insist(ctx, fmt.Sprint("POST /jobs?task=", i), fmt.Sprint("key ", i)); job.ID != ids[i] {
				t.Errorf("submission %d, repeated: job %d, want %d", i, job.ID, ids[i])
			}
		}
		cancel()
		running.Wait()

		state := c.agreedState(t)
		if len(state.Jobs) != submissions {
			t.Errorf("%d jobs, want %d", len(state.Jobs), submissions)
		}
		for i, id := range ids {
			if job := state.Jobs[id]; job.Task != fmt.Sprint(i) || job.Status != "done" {
				t.Fatalf("submission %d has become %+v", i, job)
			}
		}
		c.checkTerms(t)
		if c.installed.Load() == 0 {
			t.Error("no member has received a snapshot")
		}
	})
}

// agreedState returns the state, after checking that all members have the same one.
func (c *testCluster) agreedState(t *testing.T) *State {
	c.Agree(t.Context())
	var states []*State
	for _, name := range names {
		if err := c.members[name].Read(t.Context(), func(s *State) { states = append(states, s.Clone()) }); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(states[0], states[len(states)-1]) {
			t.Errorf("the states of n1 and %s differ", name)
		}
	}
	return states[0]
}

// checkTerms checks that no leader's assignment was applied after a later leader had begun.
func (c *testCluster) checkTerms(t *testing.T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var latest uint64
	leaders := 0
	for _, seq := range slices.Sorted(maps.Keys(c.terms)) {
		if term := c.terms[seq]; term < latest {
			t.Errorf("command %d is an assignment by the leader of term %d, after term %d has begun", seq, term, latest)
		} else if term > latest {
			latest, leaders = term, leaders+1
		}
	}
	if leaders < 5 || c.isolated.Load() == 0 {
		t.Errorf("only %d leaders were seen, and %d were isolated", leaders, c.isolated.Load())
	}
	t.Logf("%d leaders, %d commands assign, %d snapshots received", leaders, len(c.terms), c.installed.Load())
}

func TestJobOfASilentWorkerIsAssignedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 2), t.Context()
		added := c.insist(ctx, "POST /jobs?task=a", "a")
		first := c.insist(ctx, "POST /workers/silent/done/0", "")
		c.Restart(c.Leader(ctx).Name) // the next leader knows the deadline
		second := c.insist(ctx, "POST /workers/other/done/0", "")
		if first.ID != added.ID || second.ID != added.ID || second.Deadline.Sub(first.Deadline) < jobTimeout {
			t.Fatalf("added %+v, assigned %+v and then %+v", added, first, second)
		}
		c.request(ctx, "n1", fmt.Sprint("POST /workers/silent/done/", added.ID), "")
		if job := c.insist(ctx, fmt.Sprint("GET /jobs/", added.ID), ""); job != second {
			t.Errorf("after a late report of the first worker: %+v, want %+v", job, second)
		}
	})
}

func TestStatusCodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		id := c.insist(t.Context(), "POST /jobs?task=a", "a").ID
		for _, x := range []struct {
			request string
			want    int
		}{
			{"POST /jobs?task=b", http.StatusConflict},
			{fmt.Sprint("DELETE /jobs/", id), http.StatusOK},
			{fmt.Sprint("DELETE /jobs/", id), http.StatusConflict},
			{"GET /jobs/x", http.StatusNotFound},
			{"POST /workers/w/done/0", http.StatusNotFound},
		} {
			if _, code, body := c.request(t.Context(), "n2", x.request, "a"); code != x.want {
				t.Errorf("%s: %d %s, want %d", x.request, code, body, x.want)
			}
		}
		c.Crash("n1", "n3")
		if _, code, body := c.request(t.Context(), "n2", "GET /jobs/1", ""); code != http.StatusServiceUnavailable {
			t.Errorf("without a quorum: %d %s", code, body)
		}
	})
}
