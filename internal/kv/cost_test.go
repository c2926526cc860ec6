package kv

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// The tests in this file check how the cost of requests grows. They count the bytes that a store
// without a cache reads from its tables.

// meteredStore is a store that counts the bytes that it reads.
type meteredStore struct {
	*driver
	read *atomic.Int64
}

type meteredFS struct {
	vfs.FS
	read *atomic.Int64
}

func (fs meteredFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	return meteredFile{f, fs.read}, nil
}

type meteredFile struct {
	vfs.File
	read *atomic.Int64
}

func (f meteredFile) ReadAt(b []byte, off int64) (int, error) {
	f.read.Add(int64(len(b)))
	return f.File.ReadAt(b, off)
}

func numberedKey(i int) []byte { return fmt.Appendf(nil, "k/%08d", i) }

func numberedKeys(r *pb.RangeRequest) *pb.RangeRequest {
	r.Key, r.RangeEnd = []byte("k/"), []byte("k0")
	return r
}

// newMeteredStore returns a store with n numbered keys, whose values can't be compressed.
func newMeteredStore(t *testing.T, n, valueBytes int) meteredStore {
	m := meteredStore{read: new(atomic.Int64)}
	m.driver = openDriver(t, Options{FS: meteredFS{vfs.NewMem(), m.read}, CacheBytes: 1})
	value, random := make([]byte, valueBytes), rand.NewChaCha8([32]byte{})
	for i := 0; i < n; {
		txn := &pb.TxnRequest{}
		for ; i < n && len(txn.Success) < 100; i++ {
			random.Read(value)
			txn.Success = append(txn.Success, putOp(string(numberedKey(i)), string(value)))
		}
		m.do(txn)
	}
	return m
}

// cost returns the bytes that f reads, once all data is in tables that are not being merged.
func (m meteredStore) cost(f func()) int64 {
	m.waitForIndex()
	must(m, m.Reclaim(m.Context()))
	before := m.read.Load()
	f()
	return m.read.Load() - before
}

// repeatedCost returns the cost of a request that was made before.
func (m meteredStore) repeatedCost(r *pb.RangeRequest, count int) int64 {
	m.get(r)
	return m.cost(func() {
		if got := m.get(r).Count; got != int64(count) {
			m.Errorf("%v: count %d, want %d", r, got, count)
		}
	})
}

// fewBlocks is the cost of a few seeks, each of which reads a block of a table and its index.
const fewBlocks = 128 << 10

func TestPagingIsLinear(t *testing.T) {
	depth.NoRace(t)
	list := func(n int) int64 {
		m := newMeteredStore(t, n, 100)
		rev, _ := m.Revision()
		for i := 0; i < n; i += 200 { // no range has the same number of keys as at rev
			m.delete(string(numberedKey(i)))
		}
		return m.cost(func() {
			r := numberedKeys(&pb.RangeRequest{Limit: 500, Revision: rev})
			for left := n; left > 0; left -= 500 {
				page := m.get(r)
				if page.Count != int64(left) || len(page.Kvs) != 500 || page.More != (left > 500) {
					t.Fatalf("%d keys are left, but the page has %d of %d, more %v", left, len(page.Kvs), page.Count, page.More)
				}
				r.Key = append(page.Kvs[499].Key, 0)
			}
		})
	}
	if small, large := list(3000), list(30000); large > 13*small {
		t.Errorf("ten times the keys cost %d bytes instead of %d", large, small)
	}
}

func TestCountingDoesNotReadTheKeysAgain(t *testing.T) {
	depth.NoRace(t)
	const n = 20000
	m := newMeteredStore(t, n, 100)
	for name, r := range map[string]*pb.RangeRequest{
		"count":     {CountOnly: true},
		"first key": {Limit: 1},
		"last key":  {Limit: 1, SortOrder: pb.RangeRequest_DESCEND},
	} {
		m.get(numberedKeys(r))
		m.put("k/new/"+name, "")
		m.delete(string(numberedKey(n / 2)))
		m.put(string(numberedKey(n/2)), "")
		m.delete("k/new/" + name)
		if cost := m.repeatedCost(r, n); cost > fewBlocks {
			t.Errorf("%s: read %d bytes", name, cost)
		}
	}
}

func TestOnlyReturnedValuesAreRead(t *testing.T) {
	depth.NoRace(t)
	const n, size = 60, 256 << 10
	m := newMeteredStore(t, n, size)
	compare := &pb.Compare{Key: []byte("k/"), RangeEnd: []byte("k0"), Target: pb.Compare_MOD, Result: pb.Compare_GREATER}
	list := func(r *pb.RangeRequest) func() { return func() { m.get(numberedKeys(r)) } }
	for _, c := range []struct {
		name    string
		request func()
		values  int64
	}{
		{"count", list(&pb.RangeRequest{CountOnly: true}), 0},
		{"keys only", list(&pb.RangeRequest{KeysOnly: true}), 0},
		{"first key", list(&pb.RangeRequest{Limit: 1}), 1},
		{"last key", list(&pb.RangeRequest{Limit: 1, SortOrder: pb.RangeRequest_DESCEND}), 1},
		{"oldest key", list(&pb.RangeRequest{Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND}), 1},
		{"filter", list(&pb.RangeRequest{MinModRevision: 100}), 0},
		{"size", func() { m.RangeWithin(t.Context(), all(), 0) }, 1},
		{"compare", func() { m.do(&pb.TxnRequest{Compare: []*pb.Compare{compare}}) }, 0},
		{"delete", func() { m.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")}) }, 0},
	} {
		if cost := m.cost(c.request); cost > c.values*size+fewBlocks {
			t.Errorf("%s: read %d bytes, want %d values of %d", c.name, cost, c.values, size)
		}
	}
}

func TestDeletedKeysAreNotReadAgain(t *testing.T) {
	depth.NoRace(t)
	const n = 20000
	m := newMeteredStore(t, n, 100)
	// The keys 5000, 10000 and 15000 remain.
	for from := 0; from < n; from += 5000 {
		m.do(&pb.DeleteRangeRequest{Key: numberedKey(from + min(from, 1)), RangeEnd: numberedKey(from + 5000)})
	}
	oldest := numberedKeys(&pb.RangeRequest{Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND})
	for _, r := range []*pb.RangeRequest{numberedKeys(&pb.RangeRequest{Limit: 1}), oldest, numberedKeys(&pb.RangeRequest{})} {
		if cost := m.repeatedCost(r, 3); cost > fewBlocks {
			t.Errorf("%v: read %d bytes", r, cost)
		}
	}
	lock := &pb.TxnRequest{Success: []*pb.RequestOp{
		putOp(string(numberedKey(7000)), ""), {Request: &pb.RequestOp_RequestRange{RequestRange: oldest}},
	}}
	cost := m.cost(func() {
		owner := m.do(lock).Response.(*pb.TxnResponse).Responses[1].GetResponseRange()
		if owner.Count != 4 || !bytes.Equal(owner.Kvs[0].Key, numberedKey(5000)) {
			t.Errorf("the lock's owner is %v", owner)
		}
	})
	if cost > 2*fewBlocks {
		t.Errorf("a lock read %d bytes", cost)
	}
}

func TestUpdatesOfRecentKeysReadNoTables(t *testing.T) {
	const n = 100
	m := newMeteredStore(t, n, 1<<10)
	m.applier().recent.KeepBytes = recentBytes
	rev, _ := m.Revision()
	for range 3 {
		must(t, m.Prepare())
		m.put("other", "")
	}
	cost := m.cost(func() {
		for i := range n {
			if !m.do(updateTxn(numberedKey(i), nil, rev)).Response.(*pb.TxnResponse).Succeeded {
				t.Errorf("the compare of key %d failed", i)
			}
		}
	})
	if cost > fewBlocks/4 { // the applier reads its durable state once after a flush
		t.Errorf("read %d bytes", cost)
	}
}

func TestKeysWithManyVersionsAreListedFromMemory(t *testing.T) {
	m := newMeteredStore(t, 10, 100)
	for i := range 50 {
		m.put(string(numberedKey(i%10)), "old")
	}
	r := numberedKeys(&pb.RangeRequest{})
	list := func() {
		for range 100 {
			m.get(r)
		}
	}
	first := m.cost(list)
	m.put(string(numberedKey(3)), "new")
	if later := m.cost(list); later > first/2 || string(m.get(r).Kvs[3].Value) != "new" {
		t.Errorf("read %d bytes after %d, and got %v", later, first, m.get(r))
	}
}
