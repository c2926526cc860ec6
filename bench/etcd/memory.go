package main

import (
	"context"
	"math/rand/v2"
	"time"
)

// memory returns the workloads that measure the servers' resident memory. Each workload has
// a fixed number of clients.
func memory() []load {
	of := func(name, unit string, clients int, start func(context.Context, *rig, int) (job, error)) load {
		return load{name: "memory: " + name, unit: unit, targets: []string{toAll}, clients: []int{clients}, start: start}
	}
	writes := of("under puts", "puts", 1000, puts().start)
	watches := of("1000 watches, each with puts of its key", "puts", 1000, func(ctx context.Context, r *rig, n int) (job, error) {
		return ownKeys(ctx, r, n, false)
	})
	// sameWork fixes the number of operations, because in a fixed time the faster system would store more data.
	sameWork := func(l load) load {
		l.name, l.ops = l.name+", 100,000 in all", 100_000
		return l
	}
	return []load{
		of("idle, with ten reads a second", "reads", 1, func(_ context.Context, r *rig, _ int) (job, error) {
			return job{do: func(ctx context.Context, worker, n int) error {
				time.Sleep(100 * time.Millisecond)
				_, err := r.conn(worker, n).Get(ctx, "idle")
				return err
			}}, nil
		}),
		writes, sameWork(writes), watches, sameWork(watches),
		of("all keys of -keys stored, under random reads", "reads", 100, func(ctx context.Context, r *rig, _ int) (job, error) {
			return job{do: func(ctx context.Context, worker, n int) error {
				resp, err := r.conn(worker, n).Get(ctx, readKey(rand.IntN(r.keys)))
				return expect(err, 1, resp)
			}}, fill(ctx, r, r.keys)
		}),
	}
}
