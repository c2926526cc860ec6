package kv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// store returns a store whose purger writes small batches, each only after
// purgeBatches allows it.
func (w *world) store() *Store {
	s := New(smallOptions(w.disk))
	s.engine().Purge = engine.PurgeLimits{Window: 1 + w.rnd.IntN(4000), Batch: 1 + w.rnd.IntN(400),
		BeforeBatch: func(quit <-chan struct{}) error {
			select {
			case <-w.purgeBatches:
				return nil
			case <-quit:
				return context.Canceled
			}
		}}
	rnd := rand.New(rand.NewPCG(w.index, 0))
	s.engine().Purge.IndexStep = rnd.IntN(4000)
	s.applier().summaryLimits = mvcc.SummaryLimits{
		Bytes: 500 + rnd.IntN(5000), Segment: 2 + rnd.IntN(12), Least: 1 + rnd.IntN(3), Listed: 2 + rnd.IntN(8), Sparse: 1,
	}
	s.engine().BlobDepth = pick(rnd, 0, 0, 2)
	return s
}

// purge lets the purger write some batches, and sometimes all of them.
func (w *world) purge() {
	w.t.Helper()
	for range w.rnd.IntN(20) {
		w.purgeBatches <- struct{}{}
	}
	if w.rnd.IntN(4) == 0 {
		w.purgeAll()
	} else if w.format2 && w.rnd.IntN(2) == 0 {
		w.reclaim()
	}
}

func (w *world) reclaim() {
	w.t.Helper()
	w.purgeAll()
	must(w.t, w.s.Reclaim(w.t.Context()))
	w.used.note(w.s)
}

func (w *world) purgeAll() {
	w.t.Helper()
	free := make(chan struct{})
	var feeding sync.WaitGroup
	feeding.Go(func() {
		for {
			select {
			case w.purgeBatches <- struct{}{}:
			case <-free:
				return
			}
		}
	})
	must(w.t, w.s.Purged(context.Background()))
	close(free)
	feeding.Wait()
	for len(w.purgeBatches) > 0 {
		<-w.purgeBatches
	}
}

// versions returns all versions in the database as key@revision, with a trailing -
// for tombstones.
func versions(t testing.TB, s *Store) (out []string) {
	t.Helper()
	lower, upper := mvcc.VersionBounds()
	it, err := s.engine().Live().DB.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	must(t, err)
	defer it.Close()
	for it.First(); it.Valid(); it.Next() {
		user, _, rev, _ := mvcc.SplitVersion(it.Key(), nil)
		out = append(out, describeVersion(string(user), rev.Main, len(it.Value()) == 0))
	}
	must(t, it.Error())
	slices.Sort(out)
	return out
}

func describeVersion(key string, main int64, deleted bool) string {
	if deleted {
		return fmt.Sprintf("%q@%d-", key, main)
	}
	return fmt.Sprintf("%q@%d", key, main)
}

// versionsAfterPurge returns the versions that a complete purge must keep: all
// versions at or after the compacted revision, and the newest version before it,
// unless that is a tombstone or was replaced by the compacted revision itself.
func (m *model) versionsAfterPurge() (out []string) {
	for key, versions := range m.hist {
		for i, v := range versions {
			last := i+1 == len(versions) || versions[i+1].main > m.compacted
			if v.main >= m.compacted || last && !v.deleted {
				out = append(out, describeVersion(key, v.main, v.deleted))
			}
		}
	}
	slices.Sort(out)
	return out
}

// checkPurged waits for the purge and compares the remaining versions with the
// model. Reads must return the same results as before.
func (w *world) checkPurged() {
	w.t.Helper()
	before, rev, err := w.s.Hash(context.Background())
	must(w.t, err)
	w.purgeAll()
	if got, want := versions(w.t, w.s), w.model.versionsAfterPurge(); !slices.Equal(got, want) {
		w.t.Errorf("compacted at %d, remaining versions\n%v, want\n%v", w.model.compacted, got, want)
	}
	after, rev2, err := w.s.Hash(context.Background())
	if err != nil || before != after || rev != rev2 {
		w.t.Errorf("hash %08x at %d, %08x at %d when purged (%v)", before, rev, after, rev2, err)
	}
	w.checkEvents()
	for range 300 {
		w.read()
	}
}

// TestPurgeKeepsWhatEtcdKeeps checks that all changes of the compacted revision are
// kept until the next compaction, for watches that start there.
func TestPurgeKeepsWhatEtcdKeeps(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")    // 2
	d.put("b", "1")    // 3
	d.put("a", "2")    // 4
	d.delete("b")      // 5
	d.put("c", "1")    // 6
	d.delete("c")      // 7
	d.put("a", "3")    // 8
	d.put("never", "") // 9
	for _, c := range []struct {
		at   int64
		want string
	}{
		{4, `["a"@4 "a"@8 "b"@3 "b"@5- "c"@6 "c"@7- "never"@9]`},
		{7, `["a"@4 "a"@8 "c"@7- "never"@9]`},
		{8, `["a"@8 "never"@9]`},
		{9, `["a"@8 "never"@9]`},
	} {
		d.do(&pb.CompactionRequest{Revision: c.at})
		must(t, d.Purged(context.Background()))
		if got := fmt.Sprint(versions(t, d.Store)); got != c.want {
			t.Errorf("compacted at %d: %s, want %s", c.at, got, c.want)
		}
	}
	if got := d.events(); got != "9.0 put never" {
		t.Errorf("event log: %s", got)
	}
}

// TestPurgeKeepsCompactedRevisionWhole does the same for a command that is larger
// than an event log record and than a purge window.
func TestPurgeKeepsCompactedRevisionWhole(t *testing.T) {
	depth.NoRace(t)
	d := newDriver(t)
	d.engine().Purge.Window, d.engine().Purge.MinPause = 10<<10, 0
	const keys = 2000
	for i := range keys {
		d.put(fmt.Sprintf("%0100d", i), "")
	}
	d.do(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	d.put("last", "")
	for mark, want := range []int{keys + 1, 1} {
		d.do(&pb.CompactionRequest{Revision: int64(keys + 2 + mark)})
		must(t, d.Purged(context.Background()))
		if events := readEvents(t, d.Store); len(events) != want {
			t.Errorf("%d changes in the event log, want %d", len(events), want)
		}
		if left := versions(t, d.Store); len(left) != want {
			t.Errorf("%d versions remain, want %d", len(left), want)
		}
	}
}

// TestPurgeSkipsSearchForNewKeys checks that the purger does not search for a
// previous version of a newly created key: an older version that the test adds to
// the database must remain.
func TestPurgeSkipsSearchForNewKeys(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1") // 2
	d.put("b", "1") // 3
	d.put("b", "2") // 4
	must(t, d.compactAndPurge(4))
	d.put("b", "3") // 5
	plant := func(key string) {
		t.Helper()
		at := mvcc.AppendSuffix(mvcc.AppendPrefix(nil, []byte(key)), mvcc.Revision{Main: 1})
		must(t, d.engine().Live().DB.Set(at, []byte("\x00\x01\x00old"), pebble.NoSync))
	}
	plant("c")
	d.put("c", "1") // 6: creates c, because the applier does not see the added version
	must(t, d.compactAndPurge(6))
	if got, want := fmt.Sprint(versions(t, d.Store)), `["a"@2 "b"@5 "c"@1 "c"@6]`; got != want {
		t.Errorf("remaining versions %s, want %s", got, want)
	}
}

// compactAndPurge compacts at revision rev and waits for the purge.
func (d *driver) compactAndPurge(rev int64) error {
	d.Helper()
	d.do(&pb.CompactionRequest{Revision: rev})
	return d.Purged(context.Background())
}

// TestPurgeWaitsForReaders checks that a reader that started before a compaction
// still sees the old versions, and that a reader that has opened all its iterators
// does not delay the purge.
func TestPurgeWaitsForReaders(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	var early int64
	must(t, readView(d.Store, func(v *engine.View) error {
		d.put("a", "2")
		d.do(&pb.CompactionRequest{Revision: 3})
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		defer cancel()
		if err := d.Purged(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the purge did not wait for a reader: %v", err)
		}
		it, ok, err := v.Lookup([]byte("a"), v.Rev, mvcc.WithValues)
		if early = it.Main; !ok || err != nil {
			t.Errorf("the reader found nothing: %v", err)
		}
		v.Handle.DoneOpening()
		return d.Purged(context.Background())
	}))
	if got := fmt.Sprint(versions(t, d.Store)); early != 2 || got != `["a"@3]` {
		t.Errorf("read revision %d, want 2; remaining versions %s", early, got)
	}
}

// TestPurgeContinuesAfterRestart checks that Open continues a purge that was
// interrupted by Close.
func TestPurgeContinuesAfterRestart(t *testing.T) {
	disk := vfs.NewMem()
	s := openFilledStore(t, disk, "kv", "v", 400)
	batches := 0
	stuck := make(chan struct{})
	s.engine().Purge = engine.PurgeLimits{Window: 500, Batch: 100, BeforeBatch: func(quit <-chan struct{}) error {
		if batches++; batches < 20 {
			return nil
		}
		close(stuck)
		<-quit
		return context.Canceled
	}}
	d := &driver{TB: t, Store: s, index: 400}
	d.do(&pb.CompactionRequest{Revision: 400})
	<-stuck
	must(t, s.Close())
	again, looked := New(smallOptions(disk)), make(chan struct{})
	again.engine().Purge = engine.PurgeLimits{Window: 500, Batch: 100, BeforeBatch: func(<-chan struct{}) error { <-looked; return nil }}
	_, err := again.Open("kv")
	must(t, err)
	if n := len(versions(t, again)); n <= 11 || n >= 400 {
		t.Errorf("%d versions remain after an interrupted purge", n)
	}
	close(looked)
	must(t, again.Purged(context.Background()))
	if n := len(versions(t, again)); n != 11 {
		t.Errorf("%d versions remain, want the newest of ten keys and one after the compacted revision", n)
	}
	must(t, again.Close())
}

// TestPurgeFailureStopsStore checks that the store stops if a purge batch can't be
// written.
func TestPurgeFailureStopsStore(t *testing.T) {
	d := newDriver(t)
	broken := errors.New("broken")
	d.engine().Purge.BeforeBatch = func(<-chan struct{}) error { return broken }
	d.put("a", "1")
	d.put("a", "2")
	d.do(&pb.CompactionRequest{Revision: 3})
	if err := d.Purged(context.Background()); !errors.Is(err, broken) {
		t.Errorf("Purged: %v, want %v", err, broken)
	}
	if _, err := d.Apply(d.index+1, nil); !errors.Is(err, broken) {
		t.Errorf("Apply: %v, want %v", err, broken)
	}
}

// TestCrashDuringPurge simulates a crash at every write of a purge, with frequent
// flushes. After each, the newest versions of all keys must be correct for the next
// command, and the purge must complete normally.
func TestCrashDuringPurge(t *testing.T) {
	depth.Slow(t)
	mem := vfs.NewCrashableMem()
	var mu sync.Mutex
	var after []*vfs.MemFS
	var armed atomic.Bool
	rnd := newRand(11)
	disk := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			after = append(after, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: pick(rnd, 0, 50, 100), RNG: rnd}))
		}
		return nil
	}))
	s := openFilledStore(t, disk, "kv", "v", 100)
	d := &driver{TB: t, Store: s, index: 100}
	for i := range 5 {
		d.delete(fmt.Sprint(i))
	}
	durable := make(chan struct{}) // closed when the initial state is durable
	s.engine().Purge = engine.PurgeLimits{Window: 3200, Batch: 40, BeforeBatch: func(<-chan struct{}) error {
		<-durable
		return s.engine().Flush(s.engine().Live())
	}}
	d.put("9", "last")
	d.do(&pb.CompactionRequest{Revision: 107})
	must(t, s.Prepare())
	armed.Store(true)
	close(durable)
	must(t, s.Purged(context.Background()))
	want := fmt.Sprint(versions(t, s))
	must(t, s.Close())
	if len(after) < 100 {
		t.Fatalf("only %d crashes", len(after))
	}
	for i, disk := range after {
		s := New(smallOptions(disk))
		applied, err := s.Open("kv")
		must(t, err)
		if applied != d.index {
			t.Fatalf("crash %d: applied %d, want %d", i, applied, d.index)
		}
		d := &driver{TB: t, Store: s, index: applied}
		d.expect(all(), "5=v@7.97.10 6=v@8.98.10 7=v@9.99.10 8=v@10.100.10 9=last@11.107.11", false, 5)
		must(t, s.Purged(context.Background()))
		if got := fmt.Sprint(versions(t, s)); got != want {
			t.Fatalf("crash %d: remaining versions %s, want %s", i, got, want)
		}
		d.put("3", "") // deleted
		d.put("7", "")
		if got := show(d.get(all()).Kvs); got != "3=@108.108.1 5=v@7.97.10 6=v@8.98.10 7=@9.109.11 8=v@10.100.10 9=last@11.107.11" {
			t.Fatalf("crash %d: wrong versions after puts: %s", i, got)
		}
		must(t, s.Close())
	}
}

// TestPurgeAfterStart checks that the purger does not wait because of the many
// small memtables that exist after a start.
func TestPurgeAfterStart(t *testing.T) {
	disk := vfs.NewMem()
	must(t, openFilledStore(t, disk, "kv", "v", 10).Close())
	s := New(Options{FS: disk, FlushBytes: 64 << 20})
	_, err := s.Open("kv")
	must(t, err)
	d := &driver{TB: t, Store: s, index: 10}
	for range 3 { // each fills a memtable of the initial size
		d.put(strings.Repeat("k", 512<<10), "") // a large value would cause a flush, for the index
	}
	if n := s.engine().Live().DB.Metrics().MemTable.Count; n < 3 {
		t.Skipf("%d memtables", n)
	}
	d.do(&pb.CompactionRequest{Revision: 13})
	must(t, s.Purged(t.Context()))
	must(t, s.Close())
}
