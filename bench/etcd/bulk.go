package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/measure"
)

const (
	megabyte  = 1_000_000
	bulkValue = 10_000
	// bulkBatch is the number of puts in a transaction. It is small because etcd keeps up to 15,000 log entries in
	// memory, whatever their size, and would otherwise hold a whole large store there.
	bulkBatch   = 4
	bulkWriters = 32

	quietAfterBulk = 3 * time.Second

	compactedRate      = 300 // updates per second
	compactionInterval = 15 * time.Second
	compactions        = 3
)

// bulkObjects returns a set of keys whose values add up to the given size.
func bulkObjects(megabytes int) objects {
	return objects{prefix: "/registry/pods/", keys: megabytes * (megabyte / bulkValue), valueBytes: bulkValue}
}

// bulk returns the suite that fills a store, and then updates it while it is compacted often.
func (s settings) bulk() suite {
	o := bulkObjects(s.fillMB)
	fill := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		return r.record(ctx, srv, sample, func() (measure.Window, error) { return r.bulkFill(ctx, srv, o, o.keys) })
	}
	update := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		if _, err := r.bulkFill(ctx, srv, o, o.keys); err != nil {
			return err
		}
		u, err := r.prepareUpdates(ctx, srv, o)
		if err != nil {
			return err
		}
		return r.recordUntilIdle(ctx, srv, sample, func() (measure.Window, error) { return u.runWithCompactions(ctx) })
	}
	updates := fmt.Sprintf("%d updates a second to %d MB, a compaction every %v",
		compactedRate, s.fillMB, compactionInterval)
	return suite{
		name:  "fill",
		about: fmt.Sprintf("3 member processes, values of 10 KB, medians of %d rounds", s.rounds),
		write: measure.WriteColumns(measure.Seconds, measure.P50, measure.P99, measure.Failed, measure.CPUSeconds,
			measure.Device, measure.WriteBytes, measure.MemberPeak, measure.MemberDisk),
		loads: []load{
			scenario(fmt.Sprintf("fill %d MB", s.fillMB), "transactions", fillTime(s.fillMB), fill),
			scenario(updates, "updates", compactions*compactionInterval, update),
		},
	}
}

// fillTime estimates how long bulkFill takes.
func fillTime(megabytes int) time.Duration { return time.Duration(megabytes) * 60 * time.Millisecond }

// bulkFill performs the given number of puts, spread over all members, and waits for their background work to finish.
// It writes each of o's keys once, in random order, before overwriting any. It does nothing if the keys already exist.
func (r *rig) bulkFill(ctx context.Context, srv *servers, o objects, values int) (w measure.Window, err error) {
	if resp, err := r.conns[0].Get(ctx, o.key(0)); err != nil || len(resp.Kvs) > 0 {
		return w, err
	}
	order, begin := o.order(0), time.Now()
	write := func(ctx context.Context, worker, n int) error {
		var puts []clientv3.Op
		for at := n * bulkBatch; at < min((n+1)*bulkBatch, values); at++ {
			i := order[at%o.keys]
			puts = append(puts, clientv3.OpPut(o.key(i), o.value(i, at/o.keys)))
		}
		ctx, cancel := context.WithTimeout(ctx, readyTimeout)
		defer cancel()
		return srv.waitAlive(ctx, func() error { // an overloaded server may refuse a request
			_, err := r.conn(worker, n).Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
	took, err := measure.Work{Workers: bulkWriters, Ops: (values + bulkBatch - 1) / bulkBatch, Do: write}.Run(ctx)
	if err != nil {
		return w, err
	}
	for _, c := range r.conns { // a follower may still be behind
		if err := srv.waitAlive(ctx, func() error { _, err := revision(ctx, c); return err }); err != nil {
			return w, err
		}
	}
	w = measure.Latencies(took, time.Since(begin))
	if err := o.read(ctx, r.conns[0], 0, 0, 0, clientv3.WithCountOnly()); err != nil {
		return w, err
	}
	return w, measure.WaitIdle(ctx, quietAfterBulk, srv.usage)
}

// runWithCompactions updates objects at a fixed rate. At the start of each interval, it compacts the history
// that the watch has received.
func (u *updater) runWithCompactions(ctx context.Context) (w measure.Window, err error) {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		w, err = u.run(ctx, compactedRate, compactions*compactionInterval)
		return err
	})
	g.Go(func() error {
		ticks := time.Tick(compactionInterval)
		for n := 1; ; n++ {
			if err := u.compact(ctx); err != nil || n == compactions {
				return err
			}
			select {
			case <-ticks:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
	err = g.Wait()
	return w, err
}
