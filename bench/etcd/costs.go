package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
)

const (
	manyClients = 16  // clients of the gets and the mix
	writers     = 3   // clients that write many keys
	largePuts   = 100 // puts of large values in one measurement, unless -values is lower

	// A server's background work counts as finished after it has been idle for this long.
	quietAfterWrites = time.Second
	quietAfterReads  = 150 * time.Millisecond
)

// task is a ready-to-run workload in the "costs" benchmark suite. If Ops is 0, the -read-time flag sets how long it
// runs.
type task struct {
	measure.Work
	check func(context.Context) error // checks the store after the measurement; may be nil
}

// prepareFunc writes the keys that a workload needs, unless they exist, and returns the workload ready to run.
type prepareFunc func(context.Context, *clientv3.Client) (task, error)

func repeat(do measure.Do) task { return task{Work: measure.Work{Do: do}} }

// costLoad is a workload of the benchmark suite "costs", and a row in its table.
type costLoad struct {
	name    string
	unit    string // what an operation is, in the singular
	clients int
	prepare prepareFunc
}

// storeLoads returns the workloads for a store with the given number of keys. The first one fills the store, and the
// read-only ones run before any key is overwritten.
func storeLoads(keys, largeValues int) []costLoad {
	o := pods(keys)
	large := objects{prefix: "/large/", keys: min(largePuts, largeValues), valueBytes: largeValue}
	return []costLoad{
		{"store: transactions of 100 puts", "txn", writers, o.create},
		{"store: list in pages of 500", "list", 1, o.pagedList},
		{"store: count only", "request", 1, o.countOnly},
		{"store: limit=1", "request", 1, o.limitOne},
		{"store: keys only", "request", 1, o.keysOnly},
		{"store: first created key", "request", 1, o.firstCreated},
		{"store: random gets", "request", manyClients, o.randomGets},
		{"store: overwrite and compact", "txn", writers, o.overwriteAndCompact},
		{"store: Kubernetes mix", "operation", manyClients, o.kubernetesMix},
		{"store: puts of 1 MB", "put", writers, func(ctx context.Context, c *clientv3.Client) (task, error) {
			t, err := large.create(ctx, c)
			return t, errors.Join(err, o.fill(ctx, c))
		}},
	}
}

func queueLoads(deletes int) []costLoad {
	q := queue{deletes: deletes}
	return []costLoad{
		{"queue: first key", "request", 1, q.first(clientv3.WithFirstKey())},
		{"queue: first created key", "request", 1, q.first(clientv3.WithFirstCreate())},
		{"queue: lock and unlock", "pair", 1, q.lock},
	}
}

func valueLoads(keys, valueBytes int) []costLoad {
	o := objects{prefix: "/values/", keys: keys, valueBytes: valueBytes}
	return []costLoad{
		{"values: count only", "request", 1, o.countOnly},
		{"values: limit=1", "request", 1, o.limitOne},
		{"values: keys only", "request", 1, o.keysOnly},
	}
}

// costs returns the suite that measures the CPU time of requests to one member.
func (s settings) costs() suite {
	u := suite{
		name: "costs",
		about: fmt.Sprintf("1 member process, values from Kubernetes objects, medians of %d rounds, reads repeated for %v",
			s.rounds, s.readTime),
		write: measure.WriteCosts,
	}
	add := func(size string, loads []costLoad) {
		for _, l := range loads {
			u.loads = append(u.loads, load{
				name:    l.name,
				unit:    l.unit,
				targets: []string{toAll},
				clients: []int{l.clients},
				cluster: cluster{single: true, size: size},
				takes:   2 * time.Second,
				run:     l.run,
			})
		}
	}
	for _, keys := range s.sizes {
		add(fmt.Sprintf("%d keys", keys), storeLoads(keys, s.values))
		add(fmt.Sprintf("%d deletes", keys/2), queueLoads(keys/2))
	}
	add(fmt.Sprintf("%d of 2 KB", s.values), valueLoads(s.values, smallValue))
	add(fmt.Sprintf("%d of 1 MB", s.values), valueLoads(s.values, largeValue))
	add(fmt.Sprintf("%d versions each", manyVersions), []costLoad{{"list of 10 keys", "list", 1, pods(10).listWithHistory}})
	add(fmt.Sprintf("%d prefixes", watchedPrefixes), []costLoad{
		{"open a watch on its own prefix", "watch", manyClients, openPrefixWatches},
		{"put into a watched prefix", "put", manyClients, putIntoWatchedPrefixes},
	})
	return u
}

// run prepares the load, waits until the server is idle, and measures the load.
func (l costLoad) run(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+2*r.readTime)
	defer cancel()
	c := r.conns[0]
	before, err := revision(ctx, c)
	if err != nil {
		return err
	}
	t, err := l.prepare(ctx, c)
	if err != nil {
		return fmt.Errorf("prepare the load: %w", err)
	}
	t.Workers, t.Duration = l.clients, r.readTime
	after, err := revision(ctx, c)
	if err != nil {
		return err
	}
	if err := measure.WaitIdle(ctx, quiet(after != before), srv.usage); err != nil {
		return err
	}
	once := func() error {
		return withProfile(ctx, srv, r.profileFile(srv, l.name, sample.Round), func() (err error) {
			sample.Window, err = t.Cost(ctx, quiet(t.Ops > 0), srv.usage)
			return err
		})
	}
	err = once()
	// Treat the first run of a timed workload as a warm-up and run it again, unless one operation took the whole time.
	if err == nil && t.Ops == 0 && sample.Ops > 1 {
		t.Do = skip(t.Do, sample.Ops)
		err = once()
	}
	if err == nil && t.check != nil {
		err = t.check(ctx)
	}
	return err
}

// skip wraps do so that operation numbers start at first instead of 0.
func skip(do measure.Do, first int) measure.Do {
	return func(ctx context.Context, worker, n int) error { return do(ctx, worker, first+n) }
}

func quiet(wrote bool) time.Duration {
	if wrote {
		return quietAfterWrites
	}
	return quietAfterReads
}
