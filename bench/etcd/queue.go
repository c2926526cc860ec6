package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/musterhq/muster/bench/internal/measure"
)

const (
	queuePrefix = "/queue/"
	lockPrefix  = "/lock"
	queueLength = 10 // items that remain in the queue
)

// queue models a work queue and a lock that have been used for a long time without compaction. The deletes field is the
// number of tombstones that each has left behind.
type queue struct{ deletes int }

func queueKey(i int) string { return fmt.Sprintf("%s%08d", queuePrefix, i) }

// fill builds up a history of deleted keys, and then writes the queue's items. It does nothing if they already exist.
func (q queue) fill(ctx context.Context, c *clientv3.Client) error {
	if resp, err := c.Get(ctx, queueKey(q.deletes)); err != nil || len(resp.Kvs) > 0 {
		return err
	}
	const batch = fillBatch / 2 // each number has an item and a key of the lock
	_, err := measure.Work{Workers: writers, Ops: (q.deletes + batch - 1) / batch, Do: func(ctx context.Context, _, n int) error {
		return putAndDelete(ctx, c, n*batch, min((n+1)*batch, q.deletes))
	}}.Run(ctx)
	if err != nil {
		return err
	}
	for i := q.deletes; i < q.deletes+queueLength; i++ {
		if _, err := c.Put(ctx, queueKey(i), objectValue(smallValue, uint64(i))); err != nil {
			return err
		}
	}
	return nil
}

// putAndDelete puts the queue items numbered [from, to) and the same number of lock keys, and then deletes them all.
func putAndDelete(ctx context.Context, c *clientv3.Client, from, to int) error {
	leases := rand.New(rand.NewPCG(uint64(from), 0))
	var puts, deletes []clientv3.Op
	for i := from; i < to; i++ {
		holder := fmt.Sprintf("%s/%x", lockPrefix, leases.Int64())
		puts = append(puts, clientv3.OpPut(queueKey(i), objectValue(smallValue, uint64(i))), clientv3.OpPut(holder, ""))
		deletes = append(deletes, clientv3.OpDelete(queueKey(i)), clientv3.OpDelete(holder))
	}
	_, err := c.Txn(ctx).Then(puts...).Commit()
	if err == nil {
		_, err = c.Txn(ctx).Then(deletes...).Commit()
	}
	return err
}

// first returns a workload that reads the first item of the queue with the given options.
func (q queue) first(opts []clientv3.OpOption) prepareFunc {
	return func(ctx context.Context, c *clientv3.Client) (task, error) {
		want := queueKey(q.deletes)
		return repeat(func(ctx context.Context, _, _ int) error {
			resp, err := c.Get(ctx, queuePrefix, opts...)
			if err != nil {
				return err
			}
			return errors.Join(expectRange(resp, queueLength, 1, want, want), expectValues(resp, smallValue, smallValue))
		}), q.fill(ctx, c)
	}
}

// lock prepares a load that locks and unlocks a mutex that no other client holds.
func (q queue) lock(ctx context.Context, c *clientv3.Client) (task, error) {
	if err := q.fill(ctx, c); err != nil {
		return task{}, err
	}
	var mutexes [2]*concurrency.Mutex
	for i := range mutexes {
		session, err := concurrency.NewSession(c, concurrency.WithTTL(leaseTTL), concurrency.WithContext(ctx))
		if err != nil {
			return task{}, err
		}
		mutexes[i] = concurrency.NewMutex(session, lockPrefix)
	}
	own, other := mutexes[0], mutexes[1]
	t := repeat(func(ctx context.Context, _, _ int) error {
		if err := own.Lock(ctx); err != nil {
			return err
		}
		return own.Unlock(ctx)
	})
	// Check that a second client can't take the lock while it is held. A server that wrongly returned no keys would
	// make every Mutex.Lock succeed, and would otherwise go unnoticed.
	t.check = func(ctx context.Context) error {
		if err := own.Lock(ctx); err != nil {
			return err
		}
		if err := other.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
			return errors.Join(errors.New("the lock does not exclude a second client"), err)
		}
		return own.Unlock(ctx)
	}
	return t, nil
}
