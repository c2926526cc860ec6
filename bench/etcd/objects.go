package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/kubeobjects"
	"github.com/musterhq/muster/bench/internal/measure"
)

const (
	smallValue      = 2 << 10
	largeValue      = 1 << 20
	pageKeys        = 500    // keys in one page of a list
	namespaceKeys   = 1000   // keys that share a namespace
	overwrittenKeys = 20_000 // keys that are overwritten before a compaction
	manyVersions    = 2000   // of each key, in listWithHistory
)

// objects is a set of keys with a common prefix. All values of one key have the same size.
type objects struct {
	prefix     string
	keys       int
	valueBytes int
	extraBytes int // a value is up to this much larger than valueBytes
}

// pods returns a set of keys with small values, named as Kubernetes names them.
func pods(keys int) objects {
	return objects{prefix: "/registry/pods/", keys: keys, valueBytes: smallValue}
}

// key returns key number i. The keys sort in the order of their numbers.
func (o objects) key(i int) string {
	return fmt.Sprintf("%snamespace-%05d/object-%08d", o.prefix, i/namespaceKeys, i)
}

// value returns a version of the value of key number i. The first version is 0.
func (o objects) value(i, version int) string {
	return string(o.rawValue(i, version))
}

// rawValue is like value, without a copy.
func (o objects) rawValue(i, version int) []byte {
	return kubeobjects.Value(uint64(version*o.keys+i), o.size(i))
}

// size returns the size of each value of key number i.
func (o objects) size(i int) int {
	const prime = 6151 // spreads the sizes of neighbouring keys over the range
	return o.valueBytes + i*prime%(o.extraBytes+1)
}

// end returns a range end that lies after all keys of o. It differs for each n, so that a server can't reuse its
// response to an earlier request.
func (o objects) end(n int) string { return fmt.Sprintf("%s~%d", o.prefix, n) }

// objectValue returns value number n, which is cut from real Kubernetes objects and compresses as they do.
func objectValue(size int, n uint64) string { return string(kubeobjects.Value(n, size)) }

// order returns the key numbers in the random order in which to write them. Each version has its own order.
func (o objects) order(version int) []int {
	return rand.New(rand.NewPCG(uint64(version), 0)).Perm(o.keys)
}

// write returns a workload that puts the given number of distinct keys, with as many puts per transaction as fit.
// version selects the values.
func (o objects) write(c *clientv3.Client, version, keys int) measure.Work {
	order, batch := o.order(version), min(fillBatch, largeValue/(o.valueBytes+o.extraBytes))
	// The first transaction runs alone, so that firstCreated knows which keys are the oldest.
	firstDone := make(chan struct{})
	return measure.Work{Workers: writers, Ops: (keys + batch - 1) / batch, Do: func(ctx context.Context, _, n int) error {
		if n == 0 {
			defer close(firstDone)
		} else {
			<-firstDone
		}
		var puts []clientv3.Op
		for _, i := range order[n*batch : min((n+1)*batch, keys)] {
			puts = append(puts, clientv3.OpPut(o.key(i), o.value(i, version)))
		}
		op := clientv3.OpTxn(nil, puts, nil)
		if batch == 1 {
			op = puts[0]
		}
		_, err := c.Do(ctx, op)
		return err
	}}
}

// fill puts the keys, unless they exist.
func (o objects) fill(ctx context.Context, c *clientv3.Client) error {
	resp, err := c.Get(ctx, o.key(0))
	if err == nil && len(resp.Kvs) == 0 {
		_, err = o.write(c, 0, o.keys).Run(ctx)
	}
	return err
}

// read sends a range request for all of o, and checks the response's count, number of keys, first and last key, and
// value sizes. n makes the request unique, so that the server can't reuse an earlier response.
func (o objects) read(ctx context.Context, c *clientv3.Client, n, keys, valueBytes int, opts ...clientv3.OpOption) error {
	resp, err := c.Get(ctx, o.prefix, append(opts, clientv3.WithRange(o.end(n)))...)
	if err != nil {
		return err
	}
	if err := expectRange(resp, o.keys, keys, o.key(0), o.key(keys-1)); err != nil {
		return err
	}
	return expectValues(resp, valueBytes, valueBytes)
}

// list reads the keys numbered [from, to) in pages, at one revision, with end as the range end. It checks that each
// value has between o.valueBytes and maxBytes bytes.
func (o objects) list(ctx context.Context, c *clientv3.Client, from, to int, end string, maxBytes int) error {
	var rev int64
	for start := o.key(from); from < to; from += pageKeys {
		resp, err := c.Get(ctx, start, clientv3.WithRange(end), clientv3.WithLimit(pageKeys), clientv3.WithRev(rev))
		if err != nil {
			return err
		}
		keys := min(pageKeys, to-from)
		last := o.key(from + keys - 1)
		if err := errors.Join(expectRange(resp, to-from, keys, o.key(from), last), expectValues(resp, o.valueBytes, maxBytes)); err != nil {
			return err
		}
		if resp.More != (from+keys < to) {
			return fmt.Errorf("the page that ends with %s has more=%t", last, resp.More)
		}
		if rev == 0 {
			rev = resp.Header.Revision
		}
		start = last + "\x00"
	}
	return nil
}

// expectRange returns an error unless resp has the given count, number of keys, and first
// and last key.
func expectRange(resp *clientv3.GetResponse, count, keys int, first, last string) error {
	if resp.Count != int64(count) || len(resp.Kvs) != keys {
		return fmt.Errorf("got %d keys and the count %d, want %d and %d", len(resp.Kvs), resp.Count, keys, count)
	}
	if keys > 0 && (string(resp.Kvs[0].Key) != first || string(resp.Kvs[keys-1].Key) != last) {
		return fmt.Errorf("got the keys from %s to %s, want %s to %s", resp.Kvs[0].Key, resp.Kvs[keys-1].Key, first, last)
	}
	return nil
}

// expectValues checks that every value in resp is between minBytes and maxBytes long.
func expectValues(resp *clientv3.GetResponse, minBytes, maxBytes int) error {
	for _, kv := range resp.Kvs {
		if len(kv.Value) < minBytes || len(kv.Value) > maxBytes {
			return fmt.Errorf("%s has a value of %d bytes, want %d to %d", kv.Key, len(kv.Value), minBytes, maxBytes)
		}
	}
	return nil
}

// The methods below prepare the workloads of the benchmark suite "costs".

func (o objects) create(_ context.Context, c *clientv3.Client) (task, error) {
	return task{Work: o.write(c, 0, o.keys), check: func(ctx context.Context) error {
		return o.read(ctx, c, 0, 0, 0, clientv3.WithCountOnly())
	}}, nil
}

func (o objects) pagedList(ctx context.Context, c *clientv3.Client) (task, error) {
	return repeat(func(ctx context.Context, _, n int) error {
		return o.list(ctx, c, 0, o.keys, o.end(n), o.valueBytes)
	}), o.fill(ctx, c)
}

func (o objects) listWithHistory(ctx context.Context, c *clientv3.Client) (task, error) {
	for version := range manyVersions {
		if _, err := o.write(c, version, o.keys).Run(ctx); err != nil {
			return task{}, err
		}
	}
	return o.pagedList(ctx, c)
}

func (o objects) countOnly(ctx context.Context, c *clientv3.Client) (task, error) {
	return repeat(func(ctx context.Context, _, n int) error {
		return o.read(ctx, c, n, 0, 0, clientv3.WithCountOnly())
	}), o.fill(ctx, c)
}

func (o objects) limitOne(ctx context.Context, c *clientv3.Client) (task, error) {
	return repeat(func(ctx context.Context, _, n int) error {
		return o.read(ctx, c, n, 1, o.valueBytes, clientv3.WithLimit(1))
	}), o.fill(ctx, c)
}

func (o objects) keysOnly(ctx context.Context, c *clientv3.Client) (task, error) {
	return repeat(func(ctx context.Context, _, n int) error {
		return o.read(ctx, c, n, o.keys, 0, clientv3.WithKeysOnly())
	}), o.fill(ctx, c)
}

func (o objects) firstCreated(ctx context.Context, c *clientv3.Client) (task, error) {
	if err := o.fill(ctx, c); err != nil {
		return task{}, err
	}
	first, err := c.Get(ctx, o.key(o.order(0)[0]))
	if err := expect(err, 1, first); err != nil {
		return task{}, err
	}
	// All keys of the first transaction have this revision, and any of them may be returned.
	want := first.Kvs[0].CreateRevision
	return repeat(func(ctx context.Context, _, n int) error {
		resp, err := c.Get(ctx, o.prefix, append(clientv3.WithFirstCreate(), clientv3.WithRange(o.end(n)))...)
		if err := expect(err, 1, resp); err != nil {
			return err
		}
		if got := resp.Kvs[0].CreateRevision; got != want || resp.Count != int64(o.keys) {
			return fmt.Errorf("got a key of revision %d and the count %d, want %d and %d", got, resp.Count, want, o.keys)
		}
		return expectValues(resp, o.valueBytes, o.valueBytes)
	}), nil
}

func (o objects) randomGets(ctx context.Context, c *clientv3.Client) (task, error) {
	return repeat(func(ctx context.Context, _, _ int) error {
		return o.get(ctx, c, rand.IntN(o.keys), o.valueBytes)
	}), o.fill(ctx, c)
}

// get reads key number i, and checks that the value's size is between o.valueBytes and maxBytes.
func (o objects) get(ctx context.Context, c *clientv3.Client, i, maxBytes int) error {
	key := o.key(i)
	resp, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	return errors.Join(expectRange(resp, 1, 1, key, key), expectValues(resp, o.valueBytes, maxBytes))
}

func (o objects) overwriteAndCompact(ctx context.Context, c *clientv3.Client) (task, error) {
	var rev int64
	w := o.write(c, 1, min(overwrittenKeys, o.keys))
	w.Finish = func(ctx context.Context) (err error) {
		if rev, err = revision(ctx, c); err == nil {
			_, err = c.Compact(ctx, rev, clientv3.WithCompactPhysical())
		}
		return err
	}
	return task{Work: w, check: func(ctx context.Context) error {
		if _, err := c.Get(ctx, o.key(0), clientv3.WithRev(rev-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			return errors.Join(fmt.Errorf("revision %d was not compacted", rev-1), err)
		}
		return o.read(ctx, c, 0, 0, 0, clientv3.WithCountOnly())
	}}, o.fill(ctx, c)
}

// revision returns the current revision of the store.
func revision(ctx context.Context, c *clientv3.Client) (int64, error) {
	resp, err := c.Get(ctx, "bench/revision")
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}
