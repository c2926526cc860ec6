package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	mixOps        = 3000
	mixCompaction = 1200 // operations between two compactions
	mixWatches    = 2
	mixMaxValue   = 20 << 10
)

// mix is a load that resembles the requests of Kubernetes API servers.
type mix struct {
	objects
	c         *clientv3.Client
	revisions []int64 // each key's last modification; a key is written by one worker only
	updates   atomic.Int64
	watches   [mixWatches]struct{ events, revision atomic.Int64 }
	watchErr  atomic.Pointer[error]
	listing   sync.RWMutex // held for reading by lists, whose revisions must not be compacted
}

// kubernetesMix prepares the workload that resembles Kubernetes. Its watches end with ctx.
func (o objects) kubernetesMix(ctx context.Context, c *clientv3.Client) (task, error) {
	if err := o.fill(ctx, c); err != nil {
		return task{}, err
	}
	all, err := c.Get(ctx, o.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err := expect(err, o.keys, all); err != nil {
		return task{}, err
	}
	m := &mix{objects: o, c: c}
	for _, kv := range all.Kvs {
		m.revisions = append(m.revisions, kv.ModRevision)
	}
	for i := range m.watches {
		ch, err := watch(ctx, c, o.prefix, clientv3.WithPrefix())
		if err != nil {
			return task{}, err
		}
		go func() {
			err := m.receive(i, ch)
			m.watchErr.CompareAndSwap(nil, &err)
		}()
	}
	return task{Work: measure.Work{Ops: mixOps, Do: m.do, Finish: m.waitForWatches}}, nil
}

// do carries out operation n. Of 200 operations, 120 are updates, 70 gets, 7 use a lease,
// 2 list a namespace, and 1 counts all keys.
func (m *mix) do(ctx context.Context, worker, n int) error {
	if n%mixCompaction == mixCompaction-1 {
		return m.compact(ctx)
	}
	random := rand.New(rand.NewPCG(uint64(n), 0))
	switch kind := random.IntN(200); {
	case kind < 120:
		i := random.IntN(m.keys/manyClients)*manyClients + worker
		return m.update(ctx, i, objectValue(m.valueBytes+random.IntN(mixMaxValue-m.valueBytes+1), random.Uint64()))
	case kind < 190:
		return m.get(ctx, m.c, random.IntN(m.keys), mixMaxValue)
	case kind < 197:
		return m.useLease(ctx, n)
	case kind < 199:
		m.listing.RLock()
		defer m.listing.RUnlock()
		from := random.IntN(m.keys/namespaceKeys) * namespaceKeys
		return m.list(ctx, m.c, from, from+namespaceKeys, m.key(from+namespaceKeys), mixMaxValue)
	default:
		return m.read(ctx, m.c, 0, 0, 0, clientv3.WithCountOnly())
	}
}

// update writes key number i with a compare-and-swap transaction.
func (m *mix) update(ctx context.Context, i int, value string) error {
	key := m.key(i)
	resp, err := m.c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", m.revisions[i])).
		Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
	if err != nil {
		return err
	}
	if !resp.Succeeded {
		return fmt.Errorf("%s is no longer at revision %d", key, m.revisions[i])
	}
	m.revisions[i] = resp.Header.Revision
	m.updates.Add(1)
	return nil
}

// useLease grants a lease, puts a key on it, renews it and revokes it.
func (m *mix) useLease(ctx context.Context, n int) error {
	l, err := m.c.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	key := fmt.Sprintf("/registry/events/%08d", n)
	if _, err := m.c.Put(ctx, key, objectValue(smallValue, uint64(n)), clientv3.WithLease(l.ID)); err != nil {
		return err
	}
	if _, err := m.c.KeepAliveOnce(ctx, l.ID); err != nil {
		return err
	}
	_, err = m.c.Revoke(ctx, l.ID)
	return err
}

// compact compacts the revisions that no watch and no list needs any more.
func (m *mix) compact(ctx context.Context) error {
	m.listing.Lock()
	rev := m.watches[0].revision.Load()
	for i := range m.watches {
		rev = min(rev, m.watches[i].revision.Load())
	}
	m.listing.Unlock()
	_, err := m.c.Compact(ctx, rev)
	return err
}

// receive counts the events of watch number i. It returns why the watch ended.
func (m *mix) receive(i int, ch clientv3.WatchChan) error {
	for resp := range ch {
		if err := resp.Err(); err != nil {
			return err
		}
		for _, e := range resp.Events {
			if len(e.Kv.Value) < m.valueBytes {
				return fmt.Errorf("the event of revision %d lacks its value", e.Kv.ModRevision)
			}
			m.watches[i].revision.Store(e.Kv.ModRevision)
			m.watches[i].events.Add(1)
		}
	}
	return errors.New("a watch ended")
}

// waitForWatches waits until each watch has received one event for each update.
func (m *mix) waitForWatches(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return testproc.Await(ctx, func() error {
		if err := m.watchErr.Load(); err != nil {
			return *err
		}
		for i := range m.watches {
			if got, want := m.watches[i].events.Load(), m.updates.Load(); got != want {
				return fmt.Errorf("a watch received %d events, want %d", got, want)
			}
		}
		return nil
	})
}
