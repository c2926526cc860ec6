package main

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/wait"
)

// idle returns the suite that measures a new cluster whose clients send no requests.
func (s settings) idle() suite {
	run := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		if err := wait.Sleep(ctx, r.warmUp); err != nil {
			return err
		}
		return r.record(ctx, srv, sample, func() (measure.Window, error) {
			begin := time.Now()
			err := wait.Sleep(ctx, r.duration)
			return measure.Latencies(nil, time.Since(begin)), err
		})
	}
	return suite{
		name:  "idle",
		about: fmt.Sprintf("3 member processes, medians of %d rounds of %v after %v", s.rounds, s.duration, s.warmUp),
		write: measure.WriteColumns(measure.CPUShare, measure.Memory, measure.Anonymous, measure.Device, measure.WriteBytes),
		loads: []load{scenario("idle", "", s.warmUp+s.duration, run)},
	}
}
