package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	readKeys  = 20_000 // keys in the store
	rangeKeys = 10     // keys in one range read
	fillBatch = 100    // puts in one transaction; etcd allows 128
)

// readKey returns key number i. The keys sort in the order of their numbers.
func readKey(i int) string { return fmt.Sprintf("read/%08d", i) }

// reads returns the loads that only read keys.
func reads() []load {
	point := func(r *rig, opts ...clientv3.OpOption) func(context.Context, int, int) error {
		return func(ctx context.Context, worker, n int) error {
			resp, err := r.conn(worker, n).Get(ctx, readKey(rand.IntN(readKeys)), opts...)
			return expect(err, 1, resp)
		}
	}
	small := func(r *rig, opts ...clientv3.OpOption) func(context.Context, int, int) error {
		return func(ctx context.Context, worker, n int) error {
			from := rand.IntN(readKeys - rangeKeys)
			resp, err := r.conn(worker, n).Get(ctx, readKey(from), append(opts, clientv3.WithRange(readKey(from+rangeKeys)))...)
			return expect(err, rangeKeys, resp)
		}
	}
	read := func(name string, do func(*rig, ...clientv3.OpOption) func(context.Context, int, int) error, opts ...clientv3.OpOption) load {
		return load{name: name, unit: "reads", targets: []string{toAll}, start: func(ctx context.Context, r *rig, _ int) (job, error) {
			return job{do: do(r, opts[:len(opts):len(opts)]...)}, fill(ctx, r, readKeys)
		}}
	}
	return []load{
		read("linearizable reads of one key", point),
		read("serializable reads of one key", point, clientv3.WithSerializable()),
		read("linearizable reads of ten keys", small),
		read("serializable reads of ten keys", small, clientv3.WithSerializable()),
	}
}

func expect(err error, keys int, resp *clientv3.GetResponse) error {
	if err == nil && len(resp.Kvs) != keys {
		return fmt.Errorf("%d keys were read, want %d", len(resp.Kvs), keys)
	}
	return err
}

// fill writes the n keys that the read benchmarks use, unless they already exist.
func fill(ctx context.Context, r *rig, n int) error {
	resp, err := r.conns[0].Get(ctx, readKey(0), clientv3.WithRange(readKey(n)), clientv3.WithCountOnly())
	if err != nil || resp.Count == int64(n) {
		return err
	}
	for from := 0; from < n; from += fillBatch {
		ops := make([]clientv3.Op, 0, fillBatch)
		for i := range min(fillBatch, n-from) {
			ops = append(ops, clientv3.OpPut(readKey(from+i), r.value))
		}
		if _, err := r.conns[0].Txn(ctx).Then(ops...).Commit(); err != nil {
			return fmt.Errorf("put the keys to read: %w", err)
		}
	}
	// A linearizable read makes each member catch up before the serializable reads start.
	for _, c := range r.conns {
		if _, err := c.Get(ctx, readKey(0)); err != nil {
			return err
		}
	}
	return nil
}
