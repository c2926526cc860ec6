package kv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/watch"
)

// The tests in this file write all keys in each revision, with the revision as the
// value. In every seventh revision the keys are deleted and created again.
const concurrentKeys = 8

// concurrentReader reads the store while it is written to, and checks the results.
type concurrentReader struct {
	*Store
	*rand.Rand
	hashes *sync.Map // checksums by revision and compacted revision
}

// anyRevision returns a random revision that was readable a moment ago.
func (b concurrentReader) anyRevision() int64 {
	cur, compacted := b.Revision()
	low := max(compacted, 2)
	return low + b.Int64N(cur-low+1)
}

// isCompacted reports whether err was caused by a compaction after the request was
// sent.
func (b concurrentReader) isCompacted(err error, rev int64) bool {
	_, compacted := b.Revision()
	return errors.Is(err, ErrCompacted) && rev < compacted
}

func (b concurrentReader) check(kvs []*mvccpb.KeyValue, rev int64) error {
	if len(kvs) != concurrentKeys {
		return fmt.Errorf("revision %d has %d keys: %s", rev, len(kvs), show(kvs))
	}
	for _, kv := range kvs {
		if string(kv.Value) != fmt.Sprint(rev) || kv.ModRevision != rev || kv.Version != rev%7+1 && rev > 7 {
			return fmt.Errorf("at revision %d: %s, version %d", rev, show([]*mvccpb.KeyValue{kv}), kv.Version)
		}
	}
	return nil
}

func (b concurrentReader) readOnce(ctx context.Context) error {
	rev := b.anyRevision()
	asked := all()
	asked.Revision = pick(b.Rand, rev, rev, 0)
	switch b.IntN(5) {
	case 0:
		h, err := b.HashKV(ctx, asked.Revision)
		// A hash sees a compaction shortly before Revision returns it.
		if err != nil && !(errors.Is(err, ErrCompacted) && asked.Revision < h.Compacted) {
			return fmt.Errorf("hash of revision %d, compacted at %d: %w", asked.Revision, h.Compacted, err)
		}
		of := [2]int64{h.Revision, h.Compacted}
		if was, there := b.hashes.LoadOrStore(of, h.Sum); err == nil && there && was != h.Sum {
			return fmt.Errorf("hash of revision %d, compacted at %d, is %08x, but was %08x", h.Revision, h.Compacted, h.Sum, was)
		}
		return nil
	case 1:
		r := b.streamReply(asked, 1+b.IntN(100))
		if r.Err != nil {
			if b.isCompacted(r.Err, asked.Revision) {
				return nil
			}
			return fmt.Errorf("stream at revision %d: %w", asked.Revision, r.Err)
		}
		resp := r.Response.(*pb.RangeResponse)
		if asked.Revision == 0 {
			asked.Revision = resp.Header.Revision
		}
		return b.check(resp.Kvs, asked.Revision)
	case 2:
		return b.watch(ctx, rev)
	}
	resp, err := b.Range(ctx, asked)
	if err != nil {
		if b.isCompacted(err, asked.Revision) {
			return nil
		}
		return fmt.Errorf("range at revision %d: %w", asked.Revision, err)
	}
	if asked.Revision == 0 {
		asked.Revision = resp.Header.Revision
	}
	return b.check(resp.Kvs, asked.Revision)
}

// watch checks the events from a revision on, for a limited time.
func (b concurrentReader) watch(ctx context.Context, from int64) error {
	g := b.NewWatches()
	defer g.Close()
	spec := WatchSpec{Key: []byte{0}, End: []byte{0}, From: from, PrevKV: b.IntN(2) == 0, NoDelete: true}
	each := int64(concurrentKeys)
	if b.IntN(3) == 0 {
		spec.Key, spec.End, each = []byte("3"), nil, 1
	}
	if _, err := g.Add(1, spec); err != nil {
		return err
	}
	for n := int64(0); n < 20*each; {
		batch, _, err := g.Poll()
		if err != nil || ctx.Err() != nil {
			return err
		}
		if batch == nil {
			if cur, _ := b.Revision(); from+n/each > cur {
				return nil
			}
			continue
		}
		if batch.Compacted != 0 {
			if from+n/each >= batch.Compacted {
				return fmt.Errorf("compacted revision %d, but a watch at revision %d was canceled", batch.Compacted, from+n/each)
			}
			return nil
		}
		for _, e := range batch.Events {
			rev := from + n/each
			n++
			prev := e.PrevKv == nil || e.PrevKv.ModRevision == rev-1 && string(e.PrevKv.Value) == fmt.Sprint(rev-1)
			if e.Kv.ModRevision != rev || string(e.Kv.Value) != fmt.Sprint(rev) || !prev {
				return fmt.Errorf("watch from revision %d received %v, want revision %d", from, e, rev)
			}
		}
	}
	return nil
}

// TestReadersDuringWrites checks that reads, hashes and watches of any revision
// return correct results or ErrCompacted while the store is written to, flushed,
// compacted, purged and restored, and while large commands are written in partial
// batches.
func TestReadersDuringWrites(t *testing.T) {
	d := newDriver(t)
	d.engine().Purge.Window, d.engine().Purge.Batch, d.engine().Purge.MinPause = 2000, 200, 0
	d.hub().Limits.Tail, d.hub().Limits.Due, d.hub().Limits.Split = 8<<10, 4, 4*watch.EventBytes
	rnd := newRand(9)
	write := func(rev int64) {
		d.randomBatchLimits(rnd)
		txn := &pb.TxnRequest{}
		for key := range concurrentKeys {
			txn.Success = append(txn.Success, putOp(fmt.Sprint(key), fmt.Sprint(rev)))
		}
		if rev%7 == 0 { // Check would refuse to delete and put a key
			txn.Success = append([]*pb.RequestOp{deleteOp("\x00", "\x00")}, txn.Success...)
		}
		must(t, d.do(txn).Err)
	}
	write(2)
	ctx, stop := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	var hashes sync.Map
	for n := range uint64(4) {
		readers.Go(func() {
			b := concurrentReader{d.Store, newRand(n), &hashes}
			for ctx.Err() == nil {
				if err := b.readOnce(ctx); err != nil && ctx.Err() == nil {
					t.Errorf("reader %d: %v", n, err)
					return
				}
			}
		})
	}
	for rev := int64(3); rev < 600 && !t.Failed(); rev++ {
		write(rev)
		switch rnd.IntN(40) {
		case 0:
			must(t, d.Prepare())
		case 1, 2, 3:
			d.do(&pb.CompactionRequest{Revision: rev - rnd.Int64N(30)})
		case 4:
			must(t, d.Purged(ctx))
		case 5:
			dir := fmt.Sprint("image-", rev)
			must(t, d.opt.FS.MkdirAll(dir, 0o755))
			must(t, d.Checkpoint(dir))
			must(t, d.Restore(dir, d.index))
		}
	}
	stop()
	readers.Wait()
	d.checkInvariants(t)
}
