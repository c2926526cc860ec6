package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/proto"
)

// This file has what a cluster gets with age: compacted history, watches and lock waiters whose keys have not changed
// since, and large changes of other keys.

// age gives a new cluster its history, and then enables authentication if the run has users.
func (r *run) age() error {
	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	var recording sync.WaitGroup
	defer recording.Wait()
	defer cancel()
	founder := r.root
	for _, m := range r.all() {
		recording.Go(func() { founder.watch(ctx, m, 2, 0) })
	}
	if err := r.outdateWatches(ctx); err != nil || !r.options.users {
		return err
	}
	return r.enableAuth(ctx)
}

// outdateWatches writes and deletes some keys, and compacts the history. All revisions from which quiet watches would
// resume are then compacted.
func (r *run) outdateWatches(ctx context.Context) error {
	return cmp.Or(
		r.putBulk(ctx, r.leader(), 0), r.putBulk(ctx, r.leader(), 0), r.deleteBulk(ctx, r.leader()), r.putBulk(ctx, r.leader(), 1),
		r.awaitRecord(ctx), r.compactAll(ctx),
	)
}

// putBulk puts the nth group of keys below bulkPrefix.
func (r *run) putBulk(ctx context.Context, m *member, n int) error {
	return r.root.write(ctx, m, 10, func(value []byte) proto.Message {
		txn := &pb.TxnRequest{}
		for i := range bulkGroup {
			txn.Success = append(txn.Success, opPut(fmt.Append(nil, bulkPrefix, n, "/", i), value))
		}
		return txn
	})
}

// deleteBulk deletes all keys below bulkPrefix with one request.
func (r *run) deleteBulk(ctx context.Context, m *member) error {
	return r.root.write(ctx, m, 10, func(value []byte) proto.Message {
		return labeledDelete(&pb.DeleteRangeRequest{Key: []byte(bulkPrefix), RangeEnd: prefixEnd(bulkPrefix)}, value)
	})
}

// With the setting small-buffers, the changes of bulkGroups groups of keys don't fit in the memory for watches.
const (
	bulkGroup  = 4 // as many operations as the setting small-limits allows
	bulkGroups = 30
)

// putAllBulk puts all groups of keys at the same time. Errors are expected, because of the faults.
func (e *episode) putAllBulk(m *member) {
	var writers sync.WaitGroup
	for n := range bulkGroups {
		writers.Go(func() {
			_ = within(e.ctx, 5*time.Second, func(ctx context.Context) error { return e.putBulk(ctx, m, n) })
		})
	}
	writers.Wait()
}

// deleteInBulk deletes many keys that no quiet watch selects, just after a compaction.
func deleteInBulk(e *episode, d dice) bool {
	m := e.target(d)
	e.putAllBulk(m)
	return e.try("compact, and a bulk delete at "+m.Name, func(ctx context.Context) error {
		return cmp.Or(e.awaitRecord(ctx), e.compactAll(ctx), e.deleteBulk(ctx, m))
	})
}

// writeInBurst stalls Apply on one member, which then applies many writes and a compaction in one call.
func writeInBurst(e *episode, d dice) bool {
	m := e.target(d)
	stalled := e.target(d)
	e.say("a burst of writes at %s piles up on %s", m.Name, stalled.Name)
	stalled.SetApplyDelay(time.Second)
	e.putAllBulk(m)
	e.try("compact", e.compactAll)
	stalled.SetApplyDelay(0)
	return e.try("a bulk delete at "+m.Name, func(ctx context.Context) error { return e.deleteBulk(ctx, m) })
}

// connectSoon returns etcd's client as soon as it can log in, or nil if the client is to stop.
func (c *client) connectSoon() *etcdClient {
	for {
		if etcd, err := c.connect(c.ctx); err == nil {
			return etcd
		} else if !sleep(c.ctx, time.Second) {
			return nil
		}
	}
}

// watchQuietly follows keys that change only at the end of an episode. It lists them again if the watch ends.
func (c *client) watchQuietly() {
	etcd := c.connectSoon()
	if etcd == nil {
		return
	}
	defer etcd.close()
	for ; c.ctx.Err() == nil; sleep(c.ctx, time.Second) {
		var f *cache
		_ = within(c.ctx, 5*time.Second, func(ctx context.Context) (err error) {
			f, err = etcd.follow(ctx, quietPrefix)
			return err
		})
		if f != nil {
			c.quietWatch.Store(f)
			<-f.ended
		}
	}
}

// checkQuietWatch checks that the quiet watch has not gone silent.
func (e *episode) checkQuietWatch() {
	ctx, cancel := context.WithTimeout(e.ctx, 30*time.Second)
	defer cancel()
	_, before := e.history.revisions()
	if e.root.put(ctx, e.leader(), quietPrefix+"key", 10) != nil {
		return
	}
	for sleep(ctx, 50*time.Millisecond) && !e.history.abandoned() {
		if f := e.quietWatch.Load(); f != nil && f.revision.Load() > before {
			return
		}
	}
	if !e.history.abandoned() {
		e.fail("the quiet watch has not got a put after revision %d, although the cluster is healthy", before)
	}
}

// takeTurns lets two programs compete for one of etcd's locks. Each holds it for so long that the revision from which
// the other one waits gets compacted.
func (c *client) takeTurns() {
	var programs sync.WaitGroup
	for range 2 {
		d := c.dice.split()
		programs.Go(func() {
			etcd := c.connectSoon()
			if etcd == nil {
				return
			}
			defer etcd.close()
			for sleep(c.ctx, time.Second) {
				_ = etcd.withLock(c.ctx, "turns", func() { sleep(c.ctx, d.between(5*time.Second, time.Minute)) }) // it tries again
			}
		})
	}
	programs.Wait()
}

// withLock calls f while it holds the named lock.
func (c *etcdClient) withLock(ctx context.Context, name string, f func()) error {
	session, err := concurrency.NewSession(c.Client, concurrency.WithTTL(15))
	if err != nil {
		return err
	}
	defer session.Close() // this also releases the lock
	began := time.Now()
	if err := concurrency.NewMutex(session, lockPrefix+name).Lock(ctx); err != nil {
		return err
	}
	if time.Since(began) > 5*time.Second {
		c.run.reach(lockAwaited)
	}
	f()
	return nil
}

// compactAll compacts the whole recorded history, unless another client has done that.
func (r *run) compactAll(ctx context.Context) error {
	if err := r.root.compact(ctx, r.leader(), 0); !errors.Is(err, rpctypes.ErrGRPCCompacted) {
		return err
	}
	return nil
}
