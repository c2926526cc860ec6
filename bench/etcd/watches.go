package main

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
)

func watches() []load {
	return []load{
		{name: "one put that all clients watch for; an operation lasts until the last has seen it", unit: "puts",
			targets: []string{toAll}, start: fanOut},
		{name: "each client watches a key of its own and puts it; an operation lasts from the put to the event", unit: "puts",
			targets: []string{toAll}, start: func(ctx context.Context, r *rig, n int) (job, error) { return ownKeys(ctx, r, n, false) }},
		{name: "the same; latency from the put's response to the event", unit: "puts",
			targets: []string{toAll}, start: func(ctx context.Context, r *rig, n int) (job, error) { return ownKeys(ctx, r, n, true) }},
	}
}

// watch opens a watch and waits until the server confirms it.
func watch(ctx context.Context, c *clientv3.Client, key string, opts ...clientv3.OpOption) (clientv3.WatchChan, error) {
	ch := c.Watch(ctx, key, append(opts, clientv3.WithCreatedNotify())...)
	select {
	case r, ok := <-ch:
		if !ok || r.Err() != nil {
			return nil, fmt.Errorf("watch %s: %w", key, errors.Join(r.Err(), context.Cause(ctx)))
		}
		return ch, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// next waits for the event of revision rev. It skips events of earlier puts whose
// response was lost.
func next(ctx context.Context, ch clientv3.WatchChan, rev int64) error {
	for {
		select {
		case r, ok := <-ch:
			if !ok || r.Err() != nil {
				return fmt.Errorf("watch ended: %w", r.Err())
			}
			if n := len(r.Events); n > 0 && r.Events[n-1].Kv.ModRevision >= rev {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// watchAll opens one watch for each of n clients.
func watchAll(r *rig, n int, key func(i int) string) ([]clientv3.WatchChan, func(), error) {
	ctx, stop := context.WithCancel(context.Background())
	chans := make([]clientv3.WatchChan, n)
	for i := range chans {
		var err error
		if chans[i], err = watch(ctx, r.own(i), key(i)); err != nil {
			stop()
			return nil, nil, err
		}
	}
	return chans, stop, nil
}

func fanOut(_ context.Context, r *rig, n int) (job, error) {
	chans, stop, err := watchAll(r, n, func(int) string { return "watch/all" })
	if err != nil {
		return job{}, err
	}
	return job{workers: 1, stop: stop, do: func(ctx context.Context, worker, n int) error {
		resp, err := r.conn(worker, n).Put(ctx, "watch/all", r.value)
		if err != nil {
			return err
		}
		for _, ch := range chans {
			if err := next(ctx, ch, resp.Header.Revision); err != nil {
				return err
			}
		}
		return nil
	}}, nil
}

// ownKeys returns a job in which each of n clients puts its own key and waits for the watch
// event. Latency is measured from the start of the put or, if acked is true, from the put's
// response.
func ownKeys(_ context.Context, r *rig, n int, acked bool) (job, error) {
	key := func(i int) string { return fmt.Sprintf("watch/%06d", i) }
	chans, stop, err := watchAll(r, n, key)
	if err != nil {
		return job{}, err
	}
	revs := make([]int64, n) // of each worker's last put
	put := func(ctx context.Context, worker, _ int) error {
		resp, err := r.own(worker).Put(ctx, key(worker), r.value)
		if err == nil {
			revs[worker] = resp.Header.Revision
		}
		return err
	}
	see := func(ctx context.Context, worker, _ int) error { return next(ctx, chans[worker], revs[worker]) }
	if acked {
		return job{before: put, do: see, stop: stop}, nil
	}
	return job{stop: stop, do: func(ctx context.Context, worker, n int) error {
		if err := put(ctx, worker, n); err != nil {
			return err
		}
		return see(ctx, worker, n)
	}}, nil
}

// watchedPrefixes is the number of watches in the suite costs. Each has a prefix of its own.
const watchedPrefixes = 10_000

func watchedPrefix(i int) string { return fmt.Sprintf("/registry/secrets/namespace-%05d/", i) }

// watchPrefixes returns a workload that opens a watch for each element of chans. The watches end with ctx.
func watchPrefixes(ctx context.Context, c *clientv3.Client, chans []clientv3.WatchChan) measure.Work {
	return measure.Work{Workers: manyClients, Ops: len(chans), Do: func(_ context.Context, _, n int) (err error) {
		chans[n], err = watch(ctx, c, watchedPrefix(n), clientv3.WithPrefix())
		return err
	}}
}

func openPrefixWatches(ctx context.Context, c *clientv3.Client) (task, error) {
	return task{Work: watchPrefixes(ctx, c, make([]clientv3.WatchChan, watchedPrefixes))}, nil
}

// putIntoWatchedPrefixes prepares a load that puts one key into each prefix, and waits for its event.
func putIntoWatchedPrefixes(ctx context.Context, c *clientv3.Client) (task, error) {
	chans, o := make([]clientv3.WatchChan, watchedPrefixes), pods(watchedPrefixes)
	order := o.order(0)
	_, err := watchPrefixes(ctx, c, chans).Run(ctx)
	return task{Work: measure.Work{Ops: len(chans), Do: func(ctx context.Context, _, n int) error {
		i := order[n]
		resp, err := c.Put(ctx, watchedPrefix(i)+"object", o.value(i, 0))
		if err != nil {
			return err
		}
		return next(ctx, chans[i], resp.Header.Revision)
	}}}, err
}
