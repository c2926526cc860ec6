package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/measure"
)

// updated describes the objects that the fixed-rate workloads update.
var updated = objects{prefix: "/registry/pods/", keys: 20_000, valueBytes: 4 << 10}

var writeRates = measure.WriteColumns(measure.P50, measure.P99, measure.P999, measure.Failed, measure.CPUPerOp,
	measure.CPUShare, measure.Memory, measure.Anonymous, measure.Device, measure.WriteBytes)

// fixedRates returns the suite that measures updates at rates far below saturation, which is how most clusters run.
func (s settings) fixedRates() suite {
	u := suite{
		name: "rates",
		about: fmt.Sprintf("3 member processes, compare-and-puts of 4 KB to %d keys, one watch on a follower, "+
			"medians of %d rounds of %v after %v of warm-up", updated.keys, s.rounds, s.duration, s.warmUp),
		fresh: true,
		write: writeRates,
	}
	for _, rate := range s.rates {
		u.loads = append(u.loads, s.updatesAt(rate))
	}
	return u
}

// updatesAt returns the load with the given number of updates per second.
func (s settings) updatesAt(rate int) load {
	run := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		u, err := r.prepareUpdates(ctx, srv, updated)
		if err != nil {
			return fmt.Errorf("prepare the load: %w", err)
		}
		if _, err := u.run(ctx, rate, r.warmUp); err != nil {
			return err
		}
		return r.recordUntilIdle(ctx, srv, sample, func() (measure.Window, error) { return u.run(ctx, rate, r.duration) })
	}
	return scenario(fmt.Sprintf("%d updates a second", rate), "updates", 5*time.Second+s.warmUp+s.duration, run)
}

// prepareUpdates writes the objects unless they exist, waits until the members are idle, and returns an updater that
// uses all members. The updater always watches through a follower, so that the load is the same whichever member is the
// leader.
func (r *rig) prepareUpdates(ctx context.Context, srv *servers, o objects) (*updater, error) {
	if err := o.fill(ctx, r.conns[srv.leader]); err != nil {
		return nil, err
	}
	u, err := newUpdater(ctx, o, r.conns, r.conns[(srv.leader+1)%len(r.conns)])
	if err != nil {
		return nil, err
	}
	return u, measure.WaitIdle(ctx, quietAfterWrites, srv.usage)
}

// during runs a benchmark step while issuing writes at a fixed rate. It returns the step's duration and the write
// latencies.
func during(ctx context.Context, rate int, write func(context.Context, int) error, step func() error) (measure.Window, error) {
	var (
		g    errgroup.Group
		took atomic.Int64 // 0 until the step has ended
	)
	begin := time.Now()
	g.Go(func() error {
		defer func() { took.Store(int64(time.Since(begin) + 1)) }()
		return step()
	})
	w, err := arrivals(rate).Run(ctx, write, func(due time.Duration) bool {
		return took.Load() == 0 || int64(due) < took.Load()
	})
	err = errors.Join(g.Wait(), err)
	w.Seconds = time.Duration(took.Load()).Seconds()
	return w, err
}
