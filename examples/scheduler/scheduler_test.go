package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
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

const grace = 30 * time.Second

// fakeMachine keeps its tasks while the node restarts, and counts those that it has stopped.
type fakeMachine struct {
	mu      sync.Mutex
	images  map[uint64]string
	stopped []uint64
	broken  atomic.Bool
}

func (m *fakeMachine) List() (map[uint64]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.images), nil
}

func (m *fakeMachine) Start(task Task) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.broken.Load() {
		return errors.New("broken")
	}
	m.images[task.ID] = task.Image
	return nil
}

func (m *fakeMachine) Stop(id uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.images, id)
	m.stopped = append(m.stopped, id)
	return nil
}

// testCluster runs the scheduler on three nodes.
type testCluster struct {
	*mustertest.Cluster
	t         *testing.T
	machines  map[string]*fakeMachine
	versions  map[string]int
	nodes     sync.Map     // *scheduler by name
	installed atomic.Int32 // snapshots that nodes have received
}

func newCluster(t *testing.T, version int) *testCluster {
	c := &testCluster{t: t, machines: map[string]*fakeMachine{}, versions: map[string]int{}}
	for _, name := range names {
		c.machines[name], c.versions[name] = &fakeMachine{images: map[uint64]string{}}, version
	}
	starting, replicas := map[string]*scheduler{}, map[string]*typed.Replica[State, Command, []Task]{}
	c.Cluster = mustertest.New(t, mustertest.Options{
		Config: func(name string, cfg *muster.Config) {
			cfg.AppVersion, cfg.SnapshotLogBytes = c.versions[name], 64<<10
			s := newScheduler(name, c.machines[name], grace, slog.New(slog.DiscardHandler))
			starting[name], cfg.OnEvent = s, func(e event.Event) {
				if _, ok := e.(event.SnapshotInstalled); ok {
					c.installed.Add(1)
				}
				s.onEvent(e)
			}
		},
		Machine: func(name string) statemachine.Machine {
			r, err := typed.New((*State).Apply, &typed.Options{AppVersion: c.versions[name]})
			if err != nil {
				t.Fatal(err)
			}
			replicas[name] = r
			return r.Machine()
		},
		Start: func(m *mustertest.Member) func() {
			s := starting[m.Name]
			s.Replica = replicas[m.Name]
			s.Attach(m.Node)
			c.nodes.Store(m.Name, s)
			var running sync.WaitGroup
			running.Go(func() { s.run(context.Background()) })
			return running.Wait
		},
	})
	c.Start()
	c.Ready(t.Context())
	time.Sleep(time.Second) // for all nodes to register
	return c
}

// request sends one request, such as "GET /tasks", to a node.
func (c *testCluster) request(ctx context.Context, node, request, key string) (tasks []Task, code int, body string) {
	s, _ := c.nodes.Load(node)
	method, target, _ := strings.Cut(request, " ")
	r, _ := http.NewRequestWithContext(ctx, method, target, http.NoBody)
	r.Header.Set("Idempotency-Key", key)
	w := httptest.NewRecorder()
	s.(*scheduler).routes().ServeHTTP(w, r)
	if w.Code == http.StatusOK {
		json.Unmarshal(w.Body.Bytes(), &tasks)
	}
	return tasks, w.Code, w.Body.String()
}

// insist repeats a request on random nodes until it succeeds. Like an impatient client, it sometimes stops waiting for
// a response early.
func (c *testCluster) insist(request, key string) []Task {
	for began := time.Now(); time.Since(began) < 10*time.Minute; nextStep() {
		attempt, cancel := context.WithTimeout(c.t.Context(), rand.N(4*time.Second))
		tasks, code, _ := c.request(attempt, names[rand.N(len(names))], request, key)
		if cancel(); code == http.StatusOK {
			return tasks
		}
	}
	c.t.Errorf("%s has not succeeded", request)
	return []Task{{}}
}

// nextStep waits between two requests. All callers continue at the same time, so that their
// commands share a write to the log, which makes the test faster.
func nextStep() {
	const step = 200 * time.Millisecond
	time.Sleep(time.Until(time.Now().Truncate(step).Add(step)))
}

// check waits a moment, and checks that the machines of the running nodes match the state. It returns the tasks.
func (c *testCluster) check() []Task {
	c.t.Helper()
	time.Sleep(3 * time.Second)
	tasks := c.insist("GET /tasks", "")
	want := map[string]map[uint64]string{"n1": {}, "n2": {}, "n3": {}}
	for _, task := range tasks {
		if task.Node == "" {
			c.t.Fatalf("task %d has no node", task.ID)
		}
		want[task.Node][task.ID] = task.Image
	}
	for _, name := range c.Running() {
		if got, _ := c.machines[name].List(); !maps.Equal(got, want[name]) {
			c.t.Errorf("%s runs %d tasks that differ from its %d in the state", name, len(got), len(want[name]))
		}
	}
	return tasks
}

// stopped returns the tasks that any machine has stopped, in ascending order.
func (c *testCluster) stopped() (ids []uint64) {
	for _, m := range c.machines {
		m.mu.Lock()
		ids = append(ids, m.stopped...)
		m.mu.Unlock()
	}
	return slices.Sorted(slices.Values(ids))
}

// disturb causes one fault after another, each shorter than the grace period.
func (c *testCluster) disturb() {
	ctx := c.t.Context()
	follower := func() string { return c.Others(c.Leader(ctx).Name)[0] }
	down := func(name string, wipe bool) {
		if c.Crash(name); wipe {
			c.Wipe(name)
		}
		time.Sleep(3 * time.Second)
		c.Start(name)
	}
	for _, fault := range []func(){
		func() { down(follower(), false) },
		func() { c.Isolate(c.Leader(ctx).Name) },
		func() { c.Block(c.Leader(ctx).Name, follower()) }, // the follower gets no response to its commands
		func() { down(c.Leader(ctx).Name, false) },
		func() { c.Restart() },
		func() { down(c.Leader(ctx).Name, true) },
		c.upgrade,
	} {
		fault()
		time.Sleep(3 * time.Second)
		c.Heal()
		c.Ready(ctx)
	}
}

// upgrade restarts one node after another with version 2.
func (c *testCluster) upgrade() {
	time.Sleep(15 * time.Second) // the wiped node replaces its old member
	for i, name := range names {
		c.Stop(c.t.Context(), name)
		c.versions[name] = 2
		c.Start(name)
		c.Ready(c.t.Context())
		_, code, body := c.request(c.t.Context(), name, "PUT /tasks/0?node=n1", "")
		if last := i == len(names)-1; last && code != http.StatusNotFound || !last && !strings.Contains(body, "member n3") {
			c.t.Errorf("move after the upgrade of %s: %d %s", name, code, body)
		}
	}
}

func TestNoTaskIsStoppedThroughRestartsAWipeAndAnUpgrade(t *testing.T) {
	depth.NoRace(t)
	synctest.Test(t, func(t *testing.T) {
		const tasks, clients = 10_000, 50
		c := newCluster(t, 1)
		ids := make([]uint64, tasks)
		add := func(i int) uint64 { return c.insist(fmt.Sprint("POST /tasks?image=", i), fmt.Sprint("key ", i))[0].ID }
		var adding sync.WaitGroup
		for client := range clients {
			adding.Go(func() {
				for i := client; i < tasks; i += clients {
					ids[i] = add(i)
					nextStep()
				}
			})
		}
		c.disturb()
		adding.Wait()
		time.Sleep(2 * grace)

		for i := 0; i < tasks; i += 100 { // keys from before the restarts, snapshots and the upgrade
			if id := add(i); id != ids[i] {
				t.Errorf("request %d, repeated: task %d, want %d", i, id, ids[i])
			}
		}
		c.insist(fmt.Sprint("DELETE /tasks/", ids[0]), "")
		if got := len(c.check()); got != tasks-1 {
			t.Errorf("%d tasks, want %d", got, tasks-1)
		}
		if stopped := c.stopped(); !slices.Equal(stopped, ids[:1]) {
			t.Errorf("%d tasks were stopped, want only the removed one", len(stopped))
		}
		if c.Agree(t.Context()); c.installed.Load() == 0 {
			t.Error("no node has received a snapshot")
		}
	})
}

func TestTasksOfASilentNodeMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		for range 9 {
			c.insist("POST /tasks?image=a", "")
		}
		c.check()
		for _, lost := range []func() string{
			func() string { return c.Leader(t.Context()).Name },
			func() string { return c.Others(c.Leader(t.Context()).Name)[0] },
		} {
			name := lost()
			c.insist(fmt.Sprintf("PUT /tasks/%d?node=%s", c.check()[0].ID, name), "")
			onLost := func() (n int) {
				return len(slices.DeleteFunc(c.check(), func(task Task) bool { return task.Node != name }))
			}
			had := onLost()
			before := len(c.stopped())
			c.Crash(name)
			if time.Sleep(grace - 15*time.Second); onLost() != had {
				t.Errorf("the tasks of %s have moved early", name)
			}
			if time.Sleep(12 * time.Second); onLost() != 0 {
				t.Errorf("the tasks of %s have not moved", name)
			}
			c.Start(name)
			if c.check(); len(c.stopped()) != before+had {
				t.Errorf("%d tasks were stopped, want the %d that have moved", len(c.stopped())-before, had)
			}
		}
	})
}

func TestFailedStartIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.machines["n2"].broken.Store(true)
		for range 6 {
			c.insist("POST /tasks?image=a", "")
		}
		time.Sleep(5 * time.Second)
		c.machines["n2"].broken.Store(false)
		c.check()
	})
}

func TestStatusCodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		task := fmt.Sprint("/tasks/", c.insist("POST /tasks?image=a", "a")[0].ID)
		for _, x := range []struct {
			request string
			want    int
		}{
			{"POST /tasks?image=b", http.StatusConflict},
			{"POST /tasks?image=%zz", http.StatusBadRequest},
			{"PUT " + task + "?node=n3", http.StatusOK},
			{"PUT " + task + "?node=n4", http.StatusConflict},
			{"DELETE " + task, http.StatusOK},
			{"DELETE " + task, http.StatusNotFound},
		} {
			if _, code, body := c.request(t.Context(), "n2", x.request, "a"); code != x.want {
				t.Errorf("%s: %d %s, want %d", x.request, code, body, x.want)
			}
		}
		c.Crash("n1", "n3")
		if _, code, body := c.request(t.Context(), "n2", "GET /tasks", ""); code != http.StatusServiceUnavailable {
			t.Errorf("without a quorum: %d %s", code, body)
		}
	})
}
