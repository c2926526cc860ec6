package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/largestore"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	meanLargeValue = 15_000
	largeWriters   = 8
)

// largeObjects returns a set of keys with values of 10 to 20 KB.
func largeObjects(prefix string, keys int) objects {
	return objects{prefix: prefix, keys: keys, valueBytes: 10_000, extraBytes: 10_000}
}

// fill writes two versions of each object. The updates beside it go to other keys, which exist from the start. CPU time
// and memory include up to two minutes of background work after the last write.
func (l *largeStore) fill(ctx context.Context, sample *measure.Sample) (err error) {
	if l.fillErr != nil {
		return l.fillErr
	}
	defer func() { l.fillErr = err }()
	ctx, cancel := context.WithCancel(ctx) // ends the watch
	defer cancel()
	nodes := largeObjects("/registry/minions/", min(l.objects.keys/10, 1000))
	if err := nodes.fill(ctx, l.conns[0]); err != nil {
		return err
	}
	u, err := l.prepare(ctx, nodes)
	if err != nil {
		return err
	}
	err = l.observe(ctx, sample, largestore.Prefix+largestore.Fill, func() (measure.Window, error) {
		w, err := during(ctx, largeRate, u.update, func() error { return l.writeVersions(ctx) })
		l.settle(ctx, 2*time.Minute)
		return w, err
	})
	if err != nil {
		return err
	}
	if err := u.verify(ctx); err != nil {
		return err
	}
	if err := l.objects.read(ctx, l.conns[0], 0, 0, 0, clientv3.WithCountOnly()); err != nil {
		return err
	}
	l.liveBytes = int64(l.objects.keys+nodes.keys) * meanLargeValue
	l.historyBytes = int64(l.objects.keys+sample.Ops) * meanLargeValue
	l.filled, err = revision(ctx, l.conns[0])
	return err
}

// writeVersions writes both versions of all objects in one random order. Every file of the store then holds history
// beside current values, so a compaction can't free the space by deleting whole files.
func (l *largeStore) writeVersions(ctx context.Context) error {
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // leaves the CPU to the member
	conn, err := dialWithoutRetries(l.first)
	if err != nil {
		return err
	}
	defer conn.Close()
	kv, o, begin := pb.NewKVClient(conn), l.objects, time.Now()
	var written atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for writer := range largeWriters {
		g.Go(func() error {
			for _, batch := range fillBatches(o.keys, writer, l.srv.system.largeBatch) {
				if err := l.writeBatch(ctx, kv, batch); err != nil {
					return err
				}
				const report = 200_000 // values
				if n := written.Add(int64(len(batch))); n%report < int64(len(batch)) {
					fmt.Fprintf(os.Stderr, "filled %d MB in %.0f s\n", n*meanLargeValue/megabyte, time.Since(begin).Seconds())
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// objectVersion identifies a value of an object. The first version is 0.
type objectVersion struct{ key, version int }

// fillBatches returns the transactions of one writer, with up to size puts each. Each key belongs to one writer, so that
// its versions arrive in order.
func fillBatches(keys, writer, size int) (batches [][]objectVersion) {
	var order []int
	for i := writer; i < keys; i += largeWriters {
		order = append(order, i, i)
	}
	rand.New(rand.NewPCG(uint64(writer), 0)).Shuffle(len(order), func(a, b int) { order[a], order[b] = order[b], order[a] })
	versions := make([]uint8, keys)
	for _, i := range order {
		last := len(batches) - 1
		// A transaction must not put a key twice.
		if last < 0 || len(batches[last]) == size || slices.Contains(batches[last], objectVersion{i, 0}) {
			batches, last = append(batches, nil), last+1
		}
		batches[last] = append(batches[last], objectVersion{i, int(versions[i])})
		versions[i]++
	}
	return batches
}

// writeBatch puts the values in one transaction. It retries, because an overloaded member may refuse a request. The
// transaction's compare ensures that only one attempt is applied.
func (l *largeStore) writeBatch(ctx context.Context, kv pb.KVClient, batch []objectVersion) error {
	txn := &pb.TxnRequest{Compare: []*pb.Compare{{
		Key:         []byte(l.objects.key(batch[0].key)),
		Target:      pb.Compare_VERSION,
		TargetUnion: &pb.Compare_Version{Version: int64(batch[0].version)},
	}}}
	for _, v := range batch {
		put := &pb.PutRequest{Key: []byte(l.objects.key(v.key)), Value: l.objects.rawValue(v.key, v.version)}
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return testproc.Await(ctx, func() error {
		_, err := kv.Txn(ctx, txn)
		return err
	}, &l.first.Process)
}
