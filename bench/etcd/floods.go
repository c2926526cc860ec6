package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/wait"
)

const floodPrefix = "/registry/events/"

// scanned describes the keys that floods of reads visit.
var scanned = objects{prefix: floodPrefix, keys: 20_000, valueBytes: 256}

// flood is the load of a client that sends as much as it can.
type flood struct {
	name     string
	inFlight int
	follower bool // it uses one follower, and the modest client uses the other; otherwise both use all members
	shared   bool // it uses the connections of the modest client
	do       floodFunc
}

type floodFunc = func(ctx context.Context, c *clientv3.Client, worker int) error

func allFloods() []flood {
	anyPrefix := func(int) string { return fmt.Sprintf("/%d/%d/key", rand.IntN(1000), rand.IntN(10)) }
	// The filter matches every key, but the sort must see them all.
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
		{name: "500 puts of 1 MB through another follower", inFlight: 500, follower: true, do: putting(1e6, scanned.key)},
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

// floods returns the suite that measures how much one client delays another. The latencies and failures are those
// of the modest client.
func (s settings) floods() suite {
	u := suite{
		name: "floods",
		about: fmt.Sprintf("3 member processes, %d small updates a second beside a flood from the same host, "+
			"medians of %d rounds of %v after %v of warm-up", modestRate, s.rounds, s.duration, s.warmUp),
		fresh: true,
		write: measure.WriteColumns(measure.P50, measure.P99, measure.Failed, measure.Flood, measure.FloodAlone, measure.MemberPeak),
	}
	for _, f := range allFloods() {
		u.loads = append(u.loads, scenario("beside "+f.name, "updates", 5*time.Second+2*(s.warmUp+s.duration), f.run))
	}
	return u
}

func (f flood) run(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	heavy, modest := r.conns, modestClient{Duration: r.duration}
	for _, m := range srv.members {
		modest.Endpoints = append(modest.Endpoints, m.Client)
	}
	if f.follower {
		heavy, modest.Endpoints = heavy[(srv.leader+1)%3:][:1], modest.Endpoints[(srv.leader+2)%3:][:1]
	}
	runModest := modest.runAsProcess
	if f.shared {
		runModest = func(ctx context.Context) (measure.Window, error) { return modest.run(ctx, heavy) }
	}
	if err := scanned.fill(ctx, r.conns[srv.leader]); err != nil {
		return err
	}
	return r.record(ctx, srv, sample, func() (measure.Window, error) {
		// The flood runs alone before and after the updates, because a store gets slower as it fills.
		var g errgroup.Group
		var done atomic.Int64
		ctx, stop := context.WithCancel(ctx)
		defer func() { stop(); _ = g.Wait() }()
		for worker := range f.inFlight {
			g.Go(func() error {
				for ctx.Err() == nil {
					if f.do(ctx, heavy[worker%len(heavy)], worker) == nil {
						done.Add(1)
					}
				}
				return nil
			})
		}
		rateFor := func(d time.Duration) float64 {
			before := done.Load()
			_ = wait.Sleep(ctx, d) // the updates report that ctx has ended
			return float64(done.Load()-before) / d.Seconds()
		}
		rateFor(r.warmUp)
		before, begin, count := rateFor(r.duration/2), time.Now(), done.Load()
		w, err := runModest(ctx)
		together := float64(done.Load()-count) / time.Since(begin).Seconds()
		w.Flood, w.FloodAlone = together, (before+rateFor(r.duration/2))/2
		return w, err
	})
}
