package kv

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// randomBatchLimits makes the next Apply calls randomly use partial batches, and
// change more keys than recent caches.
func (s *Store) randomBatchLimits(rnd *rand.Rand) {
	a := s.applier()
	a.recent.Limit = rnd.IntN(20)
	a.limits = defaultBatchLimits()
	if rnd.IntN(3) > 0 {
		a.limits.firstBatch, a.limits.laterBatches = rnd.IntN(200), rnd.IntN(200)
	}
	if rnd.IntN(3) > 0 {
		a.limits.detachedKeys = rnd.IntN(3)
	}
}

func (w *world) randomBatchLimits() { w.s.randomBatchLimits(w.rnd) }

var errCrash = errors.New("cut")

// crashDuringApply simulates a power loss during an Apply call, after one of its
// partial batches, which may be partly on disk. The test then continues as if the
// call had not started.
func (w *world) crashDuringApply() {
	w.t.Helper()
	w.index++
	l := logged{through: w.index}
	for range 1 + w.rnd.IntN(8) {
		req := w.requests().write()
		w.model.apply(req)
		l.entries = append(l.entries, statemachine.Entry{Index: w.index, Command: encode(w.t, req)})
	}
	w.log = append(w.log, l)
	s, after := w.s, w.disk
	batches := w.rnd.IntN(2)
	w.randomBatchLimits()
	s.applier().limits.firstBatch, s.applier().limits.laterBatches = w.rnd.IntN(50), w.rnd.IntN(50)
	s.applier().limits.afterBatch = func(int) error {
		if batches--; batches >= 0 {
			return nil
		}
		if w.rnd.IntN(4) > 0 {
			must(w.t, s.engine().Flush(s.engine().Live()))
		}
		after = w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: pick(w.rnd, 0, 50, 100), RNG: w.rnd})
		return errCrash
	}
	_, err := s.Apply(l.through, l.entries)
	s.applier().limits.afterBatch = nil
	if err == nil {
		return // there were fewer batches
	}
	if !errors.Is(err, errCrash) {
		w.t.Fatalf("Apply: %v", err)
	}
	if err := s.Close(); !errors.Is(err, errCrash) {
		w.t.Fatalf("Close: %v", err)
	}
	w.interrupted++
	w.disk = after
	w.open()
}

// newDriverWithKeys returns a store with 300 keys below k/, written in three
// revisions, some with a lease, and with other keys before and after them.
func newDriverWithKeys(t *testing.T, disk vfs.FS) *driver {
	t.Helper()
	d := &driver{TB: t, Store: New(smallOptions(disk))}
	must(t, disk.MkdirAll("kv", 0o755))
	must(t, engine.SyncDir(disk, ""))
	_, err := d.Open("kv")
	must(t, err)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	d.do(&pb.LeaseGrantRequest{ID: 8, TTL: 60})
	d.put("a", "first")
	for i := range 3 {
		txn := &pb.TxnRequest{}
		for j := range 100 {
			op := putOp(fmt.Sprintf("k/%d%02d", i, j), strings.Repeat("v", 20))
			op.GetRequestPut().Lease = pick(newRand(uint64(i*100+j)), 0, 7, int64(8))
			txn.Success = append(txn.Success, op)
		}
		d.do(txn)
	}
	d.do(&pb.PutRequest{Key: []byte("z"), Value: []byte("last"), Lease: 7})
	return d
}

// describe returns a text with everything that can be read from a store.
func describe(t *testing.T, s *Store) string {
	t.Helper()
	ctx := t.Context()
	hash, rev, err := s.Hash(ctx)
	must(t, err)
	keys, err := s.HashKV(ctx, 0)
	must(t, err)
	resp, err := s.Range(ctx, all())
	must(t, err)
	on7, err := s.leaseKeys(7)
	must(t, err)
	on8, err := s.leaseKeys(8)
	must(t, err)
	streamed := int64(0)
	must(t, s.RangeStream(ctx, all(), 100, func(part *pb.RangeResponse) error {
		streamed += int64(len(part.Kvs))
		return nil
	}))
	if streamed != resp.Count {
		t.Errorf("%d keys streamed, but count is %d", streamed, resp.Count)
	}
	return fmt.Sprintf("%d %08x %08x %s %q %q %+v", rev, hash, keys.Sum, show(resp.Kvs), on7, on8, s.Leases())
}

// Each of these commands changes many keys below k/.
var large = []struct {
	name string
	do   func(d *driver) Reply
}{
	{"delete", func(d *driver) Reply {
		return d.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0"), PrevKv: true})
	}},
	{"delete without an end", func(d *driver) Reply { return d.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte{0}}) }},
	{"revoke", func(d *driver) Reply { return d.do(&pb.LeaseRevokeRequest{ID: 7}) }},
	{"txn", func(d *driver) Reply {
		put := putOp("k/000", "again")
		put.GetRequestPut().Lease = 8
		return d.do(&pb.TxnRequest{Success: []*pb.RequestOp{
			putOp("new", "1"), deleteOp("k/050", "k/150"), deleteOp("k/200", ""),
			txnOp(&pb.TxnRequest{
				Success: []*pb.RequestOp{deleteOp("k/100", "l"), {Request: &pb.RequestOp_RequestRange{RequestRange: all()}}},
			}),
			deleteOp("k/010", "k/060"), put, putOp("k/1", "2"),
		}})
	}},
}

// usePartialBatches sets limits at which a change of 300 keys needs about thirty
// partial batches.
func (d *driver) usePartialBatches(step func(bytes int) error) {
	d.applier().recent.Limit = 50
	d.applier().limits = batchLimits{
		responseBytes: d.applier().limits.responseBytes,
		firstBatch:    1000, laterBatches: 500, detachedKeys: 20, previousBytes: 1 << 20, uncheckedKeys: 32, afterBatch: step,
	}
}

// TestPartialBatches checks that readers see the old state until a command with
// partial batches is complete, and then the same state as without partial batches.
// No batch may exceed the limit, and watches must receive all events in one
// revision, in order.
func TestPartialBatches(t *testing.T) {
	depth.Slow(t)
	for _, tt := range large {
		t.Run(tt.name, func(t *testing.T) {
			d, other := newDriverWithKeys(t, vfs.NewMem()), newDriverWithKeys(t, vfs.NewMem())
			defer d.Close()
			defer other.Close()
			watches := d.NewWatches()
			defer watches.Close()
			rev, err := watches.Add(1, WatchSpec{Key: []byte("k/"), End: []byte("l"), PrevKV: true})
			must(t, err)
			must(t, d.Store.Prepare())
			before, batches := describe(t, d.Store), 0
			d.usePartialBatches(func(bytes int) error {
				if batches++; bytes > 1000+100+engine.StateLen {
					t.Errorf("partial batch of %d bytes", bytes)
				}
				if got := describe(t, d.Store); got != before {
					t.Errorf("after partial batch %d:\n%s, before\n%s", batches, got, before)
				}
				b, more, err := watches.Poll()
				if b != nil || more || err != nil {
					t.Errorf("after partial batch %d a watch received %v %v %v", batches, b, more, err)
				}
				return nil
			})
			got, want := tt.do(d), tt.do(other)
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("reply %v, want %v", got, want)
			}
			if batches < 5 {
				t.Errorf("%d partial batches", batches)
			}
			d.same(other)
			if got, want := readEvents(t, d.Store), readEvents(t, other.Store); !slices.Equal(got, want) {
				t.Errorf("events %q, want %q", got, want)
			}
			var received []string
			for more := true; more; {
				var b *WatchBatch
				b, more, err = watches.Poll()
				must(t, err)
				for _, e := range b.Events {
					if e.Kv.ModRevision != rev+1 || e.PrevKv == nil && e.Type == 1 {
						t.Fatalf("event %v, revision %d", e, rev+1)
					}
					received = append(received, string(e.Kv.Key))
				}
			}
			var logged []string
			for _, e := range readEvents(t, other.Store) {
				if _, key, ok := strings.Cut(e, " delete "); ok && strings.HasPrefix(key, "k/") {
					logged = append(logged, key)
				} else if _, key, ok := strings.Cut(e, fmt.Sprintf("%d.", rev+1)); ok && strings.Contains(key, " put k/") {
					logged = append(logged, key[strings.Index(key, "k/"):])
				}
			}
			if !slices.Equal(received, logged) {
				t.Errorf("received %q, want %q", received, logged)
			}
			d.put("k/001", "later")
			d.put("k/299", "later")
			other.put("k/001", "later")
			other.put("k/299", "later")
			d.same(other)
		})
	}
}

// same compares everything that can be read, and all stored versions.
func (d *driver) same(other *driver) {
	d.Helper()
	t := d.TB.(*testing.T)
	if got, want := describe(t, d.Store), describe(t, other.Store); got != want {
		d.Fatalf("got  %s\nwant %s", got, want)
	}
	if got, want := versions(d, d.Store), versions(d, other.Store); !slices.Equal(got, want) {
		d.Errorf("versions %q, want %q", got, want)
	}
}

// TestCrashBetweenPartialBatches simulates a crash after each partial batch. After
// a restart, the member must have the state before the command. After applying the
// command again it must have the same state as a member that did not crash, also
// after several restarts.
func TestCrashBetweenPartialBatches(t *testing.T) {
	depth.NoRace(t)
	for _, tt := range large {
		t.Run(tt.name, func(t *testing.T) {
			if tt.name != "txn" {
				depth.Slow(t)
			}
			other := newDriverWithKeys(t, vfs.NewMem())
			defer other.Close()
			before := describe(t, other.Store)
			tt.do(other)
			mem := vfs.NewCrashableMem()
			d := newDriverWithKeys(t, mem)
			defer d.Close()
			index := d.index
			var crashes []*vfs.MemFS
			d.usePartialBatches(func(int) error {
				must(t, d.engine().Flush(d.engine().Live()))
				crashes = append(crashes, mem.CrashClone(vfs.CrashCloneCfg{}))
				return nil
			})
			tt.do(d)
			for i, disk := range crashes {
				for range 2 {
					after := &driver{TB: t, Store: New(smallOptions(disk)), index: index}
					applied, err := after.Open("kv")
					must(t, err)
					if got := describe(t, after.Store); applied != index || got != before {
						t.Fatalf("crash %d: applied index %d, want %d:\n%s, before\n%s", i, applied, index, got, before)
					}
					if got := readEvents(t, after.Store); len(got) != 302 {
						t.Errorf("crash %d: %d events", i, len(got))
					}
					if i%2 == 0 {
						after.usePartialBatches(nil)
					}
					disk = disk.CrashClone(vfs.CrashCloneCfg{}) // the disk after the first restart
					tt.do(after)
					after.same(other)
					must(t, after.Close())
				}
			}
			if len(crashes) < 5 {
				t.Errorf("%d crashes", len(crashes))
			}
		})
	}
}

// TestBackupBetweenPartialBatches checks that a backup taken during a large command
// does not contain any of its changes, also after further writes to the restored
// store.
func TestBackupBetweenPartialBatches(t *testing.T) {
	d := newDriverWithKeys(t, vfs.NewMem())
	defer d.Close()
	before, hash := describe(t, d.Store), d.hashKV(0)
	var file []byte
	d.usePartialBatches(func(int) error {
		if file == nil {
			file, _ = saveBackup(t, d.Store)
		}
		return nil
	})
	d.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")})
	disk := vfs.NewMem()
	must(t, disk.MkdirAll("image", 0o755))
	_, err := snapshotv1.Extract(bytes.NewReader(file), disk, "image")
	must(t, err)
	info, err := InspectSnapshot(t.Context(), disk, "image")
	must(t, err)
	if info.Keys != 302 || info.Versions != 302 || info.Hash != hash {
		t.Errorf("backup: %+v", info)
	}
	founded := restoreBackup(t, file, FoundingOptions{})
	if got := describe(t, founded.Store); got != before {
		t.Errorf("new cluster starts with %s, want %s", got, before)
	}
	founded.put("b", "other")
	if got := founded.get(all()); got.Count != 303 || len(versions(t, founded.Store)) != 303 {
		t.Errorf("after a put: %d keys and versions %q", got.Count, versions(t, founded.Store))
	}
	must(t, disk.MkdirAll("member", 0o755))
	joined := New(smallOptions(disk))
	_, err = joined.Open("member")
	must(t, err)
	defer joined.Close()
	must(t, joined.Restore("image", d.index-1))
	if got := describe(t, joined); got != before || len(versions(t, joined)) != 302 {
		t.Errorf("restored %s and %q, want %s", got, versions(t, joined), before)
	}
}

// TestReadsDuringLargeDelete checks that the old state can be read while a large
// delete is executed.
func TestReadsDuringLargeDelete(t *testing.T) {
	d := newDriverWithKeys(t, vfs.NewMem())
	defer d.Close()
	at, goOn := make(chan struct{}), make(chan struct{})
	d.usePartialBatches(func(int) error {
		at <- struct{}{}
		<-goOn
		return nil
	})
	done := make(chan Reply)
	go func() {
		done <- d.do(&pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k0")})
	}()
	for batches := 0; ; batches++ {
		select {
		case <-at:
			resp := d.get(all())
			one := d.get(&pb.RangeRequest{Key: []byte("k/000")})
			if resp.Count != 302 || one.Count != 1 || one.Header.Revision != resp.Header.Revision {
				t.Errorf("after partial batch %d: %d keys, %v", batches, resp.Count, one)
			}
			goOn <- struct{}{}
		case r := <-done:
			if deleted := r.Response.(*pb.DeleteRangeResponse).Deleted; deleted != 300 || batches < 8 {
				t.Errorf("%d deleted in %d partial batches", deleted, batches)
			}
			if resp := d.get(all()); resp.Count != 2 {
				t.Errorf("%d keys remain", resp.Count)
			}
			return
		}
	}
}

// TestPreviousTooLarge checks that a delete is refused on all members if the
// previous values are too large to be returned.
func TestPreviousTooLarge(t *testing.T) {
	d := newDriverWithKeys(t, vfs.NewMem())
	defer d.Close()
	before := describe(t, d.Store)
	d.usePartialBatches(nil)
	d.applier().limits.previousBytes = 100 * (5 + 20 + engine.KeyOverhead)
	del := func(end string, prev bool) *pb.DeleteRangeRequest {
		return &pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte(end), PrevKv: prev}
	}
	op := func(r *pb.DeleteRangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
	}
	for _, req := range []*pb.TxnRequest{
		{Success: []*pb.RequestOp{op(del("k/100\x00", true))}},
		{
			Success: []*pb.RequestOp{
				putOp("b", ""), op(del("k/050", true)), txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{op(del("k/051", true))}}),
			},
		},
	} {
		for _, wanted := range []bool{true, false} {
			d.index++
			res, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: encode(t, req), Wanted: wanted}})
			must(t, err)
			if wanted && !errors.Is(res[0].(Reply).Err, ErrPreviousTooLarge) {
				t.Errorf("%v: %v, want %v", req, res[0], ErrPreviousTooLarge)
			}
		}
	}
	if r := d.do(del("k/100\x00", true)); !errors.Is(r.Err, ErrPreviousTooLarge) {
		t.Errorf("%v, want %v", r, ErrPreviousTooLarge)
	}
	if got := describe(t, d.Store); got != before {
		t.Errorf("state after a refused delete %s, want %s", got, before)
	}
	if r := d.do(del("k/100", true)).Response.(*pb.DeleteRangeResponse); r.Deleted != 100 || len(r.PrevKvs) != 100 {
		t.Errorf("%d deleted, %d returned", r.Deleted, len(r.PrevKvs))
	}
	if r := d.do(del("l", false)).Response.(*pb.DeleteRangeResponse); r.Deleted != 200 {
		t.Errorf("%d deleted", r.Deleted)
	}
}

// TestRefusedBeforeFirstPartialBatch checks that a transaction whose operations
// conflict is refused before it writes anything.
func TestRefusedBeforeFirstPartialBatch(t *testing.T) {
	d := newDriverWithKeys(t, vfs.NewMem())
	defer d.Close()
	before := describe(t, d.Store)
	d.usePartialBatches(func(int) error {
		t.Error("a partial batch was written")
		return nil
	})
	ignoring := func(key string) *pb.RequestOp {
		op := putOp(key, "")
		op.GetRequestPut().IgnoreValue = true
		return op
	}
	for _, ops := range [][]*pb.RequestOp{
		{deleteOp("k/", "\x00"), ignoring("k/100")},
		{
			txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("a", "\x00")}}),
			txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{ignoring("z")}}),
		},
		{
			putOp("k/100", ""), deleteOp("k/", "\x00"),
			txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("k/200", ""), ignoring("k/100")}}),
		},
	} {
		if r := d.do(&pb.TxnRequest{Success: ops}); !errors.Is(r.Err, ErrKeyNotFound) {
			t.Errorf("%v: %v", ops, r)
		}
	}
	if got := describe(t, d.Store); got != before {
		t.Errorf("state after refused transactions %s, want %s", got, before)
	}
	d.usePartialBatches(nil)
	if r := d.do(&pb.TxnRequest{Success: []*pb.RequestOp{
		deleteOp("k/", "\x00"), putOp("k/100", "back"), txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{ignoring("a")}}),
	}}); r.Err != nil {
		t.Errorf("refused: %v", r.Err)
	}
	if got := show(d.get(all()).Kvs); got != "a=first@2.7.2 k/100=back@7.7.1" {
		t.Errorf("remaining keys: %s", got)
	}
}

// TestIgnoreValueInPartialBatches checks that the values that ignore_value copies
// count towards the size of a batch.
func TestIgnoreValueInPartialBatches(t *testing.T) {
	d := newDriver(t)
	d.put("k", strings.Repeat("v", 5000))
	batches := 0
	d.usePartialBatches(func(bytes int) error {
		if batches++; bytes > 6000 {
			t.Errorf("partial batch of %d bytes", bytes)
		}
		return nil
	})
	var batch []statemachine.Entry
	for range 20 {
		d.index++
		batch = append(batch, statemachine.Entry{Index: d.index, Command: encode(t, &pb.PutRequest{Key: []byte("k"), IgnoreValue: true})})
	}
	_, err := d.Apply(d.index, batch)
	must(t, err)
	if kv := d.get(&pb.RangeRequest{Key: []byte("k")}).Kvs[0]; kv.Version != 21 ||
		kv.ModRevision != 22 || len(kv.Value) != 5000 || batches < 19 {
		t.Errorf("version %d at %d, %d bytes, in %d partial batches", kv.Version, kv.ModRevision, len(kv.Value), batches)
	}
}

// TestManyRevokesInPartialBatches checks that revoking many leases in one Apply
// call uses bounded memory for attachments, and that leases that are granted again
// meanwhile keep their new keys.
func TestManyRevokesInPartialBatches(t *testing.T) {
	depth.NoRace(t)
	const leases, keys = 50, 40
	fill := func(d *driver) {
		for id := range leases {
			d.do(&pb.LeaseGrantRequest{ID: int64(id + 1), TTL: 60})
			for i := range keys {
				d.do(&pb.PutRequest{Key: fmt.Appendf(nil, "k/%02d/%02d", i, id), Lease: int64(id + 1)})
			}
		}
	}
	d, other := newDriver(t), newDriver(t)
	fill(d)
	fill(other)
	most := 0
	d.usePartialBatches(func(int) error {
		most = max(most, len(d.applier().unversioned.values))
		return nil
	})
	var reqs []proto.Message
	for id := range leases {
		reqs = append(reqs, &pb.LeaseRevokeRequest{ID: int64(id + 1)})
		if id%10 == 0 {
			reqs = append(reqs, &pb.LeaseGrantRequest{ID: int64(id + 1), TTL: 60},
				&pb.PutRequest{Key: []byte("k/again"), Lease: int64(id + 1)})
		}
	}
	d.index++
	var batch []statemachine.Entry
	for _, req := range reqs {
		batch = append(batch, statemachine.Entry{Index: d.index, Command: encode(t, req)})
		other.do(req)
	}
	_, err := d.Apply(d.index, batch)
	must(t, err)
	if limit := d.applier().limits.detachedKeys + 2*len(reqs); most == 0 || most > limit {
		t.Errorf("%d records in memory, want at most %d", most, limit)
	}
	d.same(other)
	for id := range int64(leases) {
		mine, err := d.leaseKeys(id + 1)
		must(t, err)
		want := 0
		if id == 40 {
			want = 1
		}
		if len(mine) != want {
			t.Errorf("lease %d has keys %q, want %d", id+1, mine, want)
		}
	}
}
