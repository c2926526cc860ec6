package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/wait"
)

const floodPrefix = "/registry/events/"

// scanned is the set of keys that the flooding client reads.
var scanned = objects{prefix: floodPrefix, keys: 20_000, valueBytes: 256}

// flood is the load of a client that sends as much as it can.
type flood struct {
	name     string
	env      string // see cluster
	inFlight int
	follower bool // it uses one follower, and the modest client uses the other; otherwise both use all members
	shared   bool // it uses the connections of the modest client
	do       floodFunc
}

type floodFunc = func(ctx context.Context, c *clientv3.Client, worker int) error

func allFloods() []flood {
	anyPrefix := func(int) string { return fmt.Sprintf("/%d/%d/key", rand.IntN(1000), rand.IntN(10)) }
	// This request returns one key, but its filter and sort order make the server scan them all.
	scan := clientv3.OpGet(floodPrefix, append(clientv3.WithLastRev(), clientv3.WithMinModRev(1))...)
	batch := make([]clientv3.Op, 128)
	for i := range batch {
		batch[i] = clientv3.OpPut(scanned.key(i), "x")
	}
	return []flood{
		{name: "3000 puts of 4 KB", inFlight: 3000, do: putting(4<<10, scanned.key)},
		{name: "3000 puts of 4 KB through another follower", inFlight: 3000, follower: true, do: putting(4<<10, scanned.key)},
		{name: "3000 puts of 4 KB on the same connections", inFlight: 3000, shared: true, do: putting(4<<10, scanned.key)},
		{name: "3000 puts of 4 KB to random prefixes", inFlight: 3000, do: putting(4<<10, anyPrefix)},
		{name: "3000 puts of 256 bytes", inFlight: 3000, do: putting(256, scanned.key)},
		{name: "64 puts of 1 MB", inFlight: 64, do: putting(1e6, scanned.key)},
		{
			name: "500 puts of 1 MB through another follower, GOMEMLIMIT=256MiB", env: "GOMEMLIMIT=256MiB",
			inFlight: 500, follower: true, do: putting(1e6, scanned.key),
		},
		{name: "200 transactions of 128 puts", inFlight: 200, do: sending(clientv3.OpTxn(nil, batch, nil))},
		{name: "32 writes that scan 20000 keys", inFlight: 32, do: sending(clientv3.OpTxn(nil, []clientv3.Op{scan, batch[0]}, nil))},
		{name: "32 reads that scan 20000 keys", inFlight: 32, do: sending(scan)},
		{name: "32 lists of 20000 keys", inFlight: 32, do: sending(clientv3.OpGet(floodPrefix, clientv3.WithPrefix()))},
		{name: "3000 reads of one key", inFlight: 3000, do: sending(clientv3.OpGet(scanned.key(0)))},
		{name: "32 watches of 20000 old events", inFlight: 32, do: replayHistory},
	}
}

func putting(bytes int, key func(worker int) string) floodFunc {
	value := randomValue(bytes)
	return func(ctx context.Context, c *clientv3.Client, worker int) error {
		_, err := c.Put(ctx, key(worker), value)
		return err
	}
}

func sending(op clientv3.Op) floodFunc {
	return func(ctx context.Context, c *clientv3.Client, _ int) error {
		_, err := c.Do(ctx, op)
		return err
	}
}

// replayHistory watches the scanned keys from the first revision, on a stream of its own.
func replayHistory(ctx context.Context, c *clientv3.Client, _ int) error {
	w := clientv3.NewWatcher(c)
	defer func() { _ = w.Close() }()
	return awaitEvents(w.Watch(ctx, floodPrefix, clientv3.WithPrefix(), clientv3.WithRev(1)), scanned.keys)
}

// floods returns the suite that measures how much a client that floods the cluster delays a client with a light load.
// The reported latencies and failures are those of the light client.
func (s settings) floods() suite {
	u := suite{
		name: "floods",
		about: fmt.Sprintf("3 member processes, %d updates of 4 KB a second beside a flood from the same host, "+
			"medians of %d rounds of %v after %v of warm-up", modestRate, s.rounds, s.duration, s.warmUp),
		fresh: true,
		write: measure.WriteColumns(measure.P50, measure.P99, measure.Failed, measure.Flood, measure.FloodAlone, measure.MemberPeak),
	}
	for _, f := range allFloods() {
		l := scenario("beside "+f.name, "updates", 5*time.Second+2*(s.warmUp+s.duration), f.run)
		l.cluster.env = f.env
		u.loads = append(u.loads, l)
	}
	return u
}

// run measures the flooding client alone, and then together with a client that has a light load. Each measurement gets
// a new cluster, because the speed of a store changes as it fills.
func (f flood) run(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	var alone float64
	err := r.withServers(ctx, srv.dir, sample.System, srv.setup, func(other *servers, conns []*clientv3.Client) error {
		leader, err := waitForLeader(ctx, other, conns)
		if err == nil {
			alone, err = f.during(ctx, conns, leader.at, r.warmUp, func() error { return wait.Sleep(ctx, r.duration) })
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := updated.fill(ctx, r.conns[srv.leader]); err != nil {
		return err
	}
	modest := modestClient{Duration: r.duration}
	for i, m := range srv.Members {
		if !f.follower || i == (srv.leader+2)%len(srv.Members) {
			modest.Endpoints = append(modest.Endpoints, m.Client)
		}
	}
	return r.record(ctx, srv, sample, func() (w measure.Window, _ error) {
		together, err := f.during(ctx, r.conns, srv.leader, r.warmUp, func() (err error) {
			if f.shared {
				w, err = modest.run(ctx, r.conns)
			} else {
				w, err = modest.runAsProcess(ctx)
			}
			return err
		})
		w.Flood, w.FloodAlone = together, alone
		return w, err
	})
}

// during starts the flood of requests, waits for warmUp, and calls step. It returns the flood's requests per second
// while step ran. conns has one connection to each member.
func (f flood) during(
	ctx context.Context, conns []*clientv3.Client, leader int, warmUp time.Duration, step func() error,
) (float64, error) {
	if err := scanned.fill(ctx, conns[leader]); err != nil {
		return 0, err
	}
	if f.follower {
		conns = conns[(leader+1)%len(conns):][:1]
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var done atomic.Int64
	for worker := range f.inFlight {
		workers.Go(func() {
			for ctx.Err() == nil {
				if f.do(ctx, conns[worker%len(conns)], worker) == nil {
					done.Add(1)
				}
			}
		})
	}
	if err := wait.Sleep(ctx, warmUp); err != nil {
		return 0, err
	}
	begin, before := time.Now(), done.Load()
	err := step()
	return float64(done.Load()-before) / time.Since(begin).Seconds(), err
}
