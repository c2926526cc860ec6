//go:build deploy && linux

package controlplane

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/wait"
)

// The API server uses only the members of its own region, as docs/operate/members/regions.md advises. No request is retried.
// The pauses depend on the machine, so this test only logs them; server/test/virtual limits them in virtual time.
func TestAPIServerRunsThroughAMoveAndBack(t *testing.T) {
	inRegions(t, func(r *regions) {
		// With the default timeout, a busy machine can cause elections.
		timeout := "--election-timeout=" + depth.Pick("3s", "1s")
		r.startEast(timeout)
		r.startWest(timeout)
		r.startControlPlane("6443", true)

		c := &counter{cluster: r.cluster, name: r.create(configMaps, anyName)}
		ctx, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		load.Go(func() { c.watch(ctx) })
		eventually.True(t, "the watch has begun", func() bool { return c.events.Load() > 0 })
		load.Go(func() { c.write(ctx) })
		load.Go(func() { c.read(ctx) })

		c.report("before the move")
		for _, zone := range []string{"west", "east"} {
			began, term := time.Now(), r.status().Term
			r.moveTo(zone)
			t.Logf("the move to the %s took %v; elections: %d", zone, rounded(time.Since(began)), r.status().Term-term)
			c.report("during the move")
			c.report("with the votes in the " + zone)
			check(t, r.Call(ctx, "GET", "/readyz", "", nil))
		}
	})
}

// counter is a ConfigMap with a number that one writer counts up, while a reader and a watcher check it.
type counter struct {
	*cluster
	name string

	acknowledged, events atomic.Int64
	writes, reads, gaps  durations // gaps are the times between two events
}

// counterObject is the ConfigMap of a counter.
type counterObject struct {
	Metadata struct{ Name, ResourceVersion string }
	Data     struct{ Count string }
}

func (o counterObject) count() int64 {
	n, _ := strconv.ParseInt(o.Data.Count, 10, 64) // the first version has no count
	return n
}

// repeat calls request until it fails or ctx ends, and records its durations.
func (c *counter) repeat(ctx context.Context, took *durations, request func() error) {
	for wait.Sleep(ctx, 20*time.Millisecond) == nil {
		began := time.Now()
		if err := request(); err != nil && ctx.Err() == nil {
			c.t.Error(err)
			return
		}
		took.add(time.Since(began))
	}
}

// write makes each update depend on the version of the previous one. After a lost write, the next one has a conflict.
func (c *counter) write(ctx context.Context) {
	var last counterObject
	c.repeat(ctx, &c.writes, func() error {
		next := fmt.Sprintf(`{"metadata": {"name": %q, "resourceVersion": %q}, "data": {"count": "%d"}}`,
			c.name, last.Metadata.ResourceVersion, last.count()+1)
		err := c.Call(ctx, "PUT", configMaps+"/"+c.name, next, &last)
		c.acknowledged.Store(last.count())
		return err
	})
}

func (c *counter) read(ctx context.Context) {
	c.repeat(ctx, &c.reads, func() error {
		var got counterObject
		least := c.acknowledged.Load()
		err := c.Call(ctx, "GET", configMaps+"/"+c.name, "", &got)
		if err == nil && got.count() < least {
			return fmt.Errorf("a read returned %d after %d was acknowledged", got.count(), least)
		}
		return err
	})
}

// watch expects each number once and in order. The API server ends this watch if its own watch of the store ends.
func (c *counter) watch(ctx context.Context) {
	last := time.Now()
	err := testkube.Watch(ctx, c.ControlPlane, configMaps, func(o counterObject, _ bool) {
		if want := c.events.Add(1) - 1; o.Metadata.Name != c.name || o.count() != want {
			c.t.Errorf("the watch returned %+v, want the count %d", o, want)
		}
		c.gaps.add(time.Since(last))
		last = time.Now()
	})
	if err != nil {
		c.t.Error(err)
	}
}

// report waits until the watcher has seen a few more writes, and logs the durations since the last report.
func (c *counter) report(when string) {
	want := c.acknowledged.Load() + depth.Pick[int64](5, 20)
	eventually.True(c.t, "the watcher sees more writes", func() bool { return c.events.Load() > want || c.t.Failed() })
	c.t.Logf("%s:\nwrites: %v\nreads: %v\nbetween events: %v", when, c.writes.take(), c.reads.take(), c.gaps.take())
}

// durations collects measurements from several goroutines.
type durations struct {
	mu  sync.Mutex
	all []time.Duration
}

func (d *durations) add(took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.all = append(d.all, took)
}

// take summarizes the measurements since the last call.
func (d *durations) take() summary {
	d.mu.Lock()
	defer d.mu.Unlock()
	all, n := d.all, len(d.all)
	if d.all = nil; n == 0 {
		return summary{}
	}
	slices.Sort(all)
	return summary{count: n, median: all[n/2], p99: all[n*99/100], longest: all[n-1]}
}

type summary struct {
	count                int
	median, p99, longest time.Duration
}

func (s summary) String() string {
	return fmt.Sprintf("median %v, p99 %v, longest %v of %d", rounded(s.median), rounded(s.p99), rounded(s.longest), s.count)
}

func rounded(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }
