package engine

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

const (
	testFlushBytes = 1 << 20
	testValueBytes = 4 << 10
)

// withEngine calls f in virtual time, with an open engine that has a cache of 16 MiB.
func withEngine(t *testing.T, f func(*Engine, *Database)) {
	withEngineOptions(t, Options{FS: vfs.NewMem()}, f)
}

func withEngineOptions(t *testing.T, o Options, f func(*Engine, *Database)) {
	synctest.Test(t, func(t *testing.T) {
		o.CacheBytes, o.FlushBytes, o.Logger = 16<<20, testFlushBytes, slog.New(slog.DiscardHandler)
		e := New(o)
		must(t, e.FS.MkdirAll("kv", 0o700))
		must(t, e.Open("kv", func(*Database) error { return nil }))
		defer func() { must(t, e.Close()) }()
		f(e, e.Live())
	})
}

func numberedKey(i int) []byte {
	return mvcc.AppendSuffix(mvcc.AppendPrefix(nil, fmt.Appendf(nil, "%08d", i)), mvcc.Revision{Main: 2})
}

// writeValues writes keys with random values, as the applier does. It returns the peak memory use of the memtables.
func writeValues(t *testing.T, d *Database, count int, pause time.Duration) (peak uint64) {
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, testValueBytes)
	for i := range count {
		_, _ = random.Read(value)
		b := d.DB.NewBatch()
		must(t, b.Set(numberedKey(i), value, nil))
		d.LockWrites()
		d.NoteWrite(int64(b.Len()))
		must(t, d.Write(b))
		d.UnlockWrites()
		time.Sleep(pause)
		peak = max(peak, memTableMemory(d))
	}
	return peak
}

// storedKeys is the number of keys that fill writes.
const storedKeys = 8 * testFlushBytes / testValueBytes

// fill makes the store large enough for delayed flushes.
func fill(t *testing.T, e *Engine, d *Database) {
	writeValues(t, d, storedKeys, 0)
	must(t, e.Flush(d))
}

func memTableMemory(d *Database) uint64 {
	m := d.DB.Metrics().MemTable
	return m.Size + m.ZombieSize
}

func TestMemTablesFollowTheRateOfWrites(t *testing.T) {
	const count = storedKeys
	withEngine(t, func(e *Engine, d *Database) {
		if peak := writeValues(t, d, count/16, 5*time.Millisecond); peak > testFlushBytes/2 {
			t.Errorf("heavy writes to a small store: memtables of %d bytes", peak)
		}
		fill(t, e, d)
		start, before := time.Now(), d.load.flushes.Load()
		peak := writeValues(t, d, count, 5*time.Millisecond)
		if took := time.Since(start); took != count*5*time.Millisecond {
			t.Errorf("the writes have waited, and took %v", took)
		}
		if flushes := d.load.flushes.Load() - before; flushes > 10 || peak > 3*testFlushBytes {
			t.Errorf("heavy writes: %d flushes of eight times the flush size, and memtables of %d bytes", flushes, peak)
		}
		time.Sleep(2 * maxFlushDelay)
		if left := memTableMemory(d); left > testFlushBytes/2 {
			t.Errorf("the memtables keep %d bytes after the writes", left)
		}
		if peak := writeValues(t, d, count/8, 250*time.Millisecond); peak > testFlushBytes/2 {
			t.Errorf("light writes: memtables of %d bytes", peak)
		}
	})
}

// Pebble keeps a large batch in its queue of memtables, and leaves a reference to it after the flush.
func TestFlushedBatchesBecomeGarbage(t *testing.T) {
	// Up to two flushes after fill run without a delay. So very few batches might not make the queue long enough to
	// count as a burst.
	for _, count := range []int{5, 8, 11} {
		withEngine(t, func(e *Engine, d *Database) {
			fill(t, e, d)
			var batches []weak.Pointer[byte]
			for i := range count {
				b := d.DB.NewBatch()
				must(t, b.Set(numberedKey(i), make([]byte, testFlushBytes/memTablesPerFlush/2), nil))
				batches = append(batches, weak.Make(&b.Repr()[0]))
				d.LockWrites()
				d.NoteWrite(int64(b.Len()))
				must(t, d.Write(b))
				d.UnlockWrites()
				time.Sleep(20 * time.Millisecond)
			}
			time.Sleep(2 * maxFlushDelay)
			runtime.GC()
			if kept := slices.DeleteFunc(batches, func(p weak.Pointer[byte]) bool { return p.Value() == nil }); len(kept) > 0 {
				t.Errorf("%d of %d batches are still in memory", len(kept), count)
			}
		})
	}
}

// Writes stall after a fixed number of flushes that are not merged, however small those are.
func TestFlushesGrowWhileMergesAreBehind(t *testing.T) {
	withEngineOptions(t, Options{FS: vfs.NewMem(), NoMerging: true}, func(e *Engine, d *Database) {
		fill(t, e, d)
		for range 2 * mergeDepth {
			writeValues(t, d, 1, 0)
			must(t, e.Flush(d))
		}
		start, before := time.Now(), d.load.flushes.Load()
		writeValues(t, d, 2*storedKeys, time.Millisecond)
		if flushes, took := d.load.flushes.Load()-before, time.Since(start); flushes > 10 || took != 2*storedKeys*time.Millisecond {
			t.Errorf("writing 16 times the flush size took %d flushes and %v", flushes, took)
		}
	})
}

// Snapshots and the purge of history wait for flushes.
func TestAwaitedFlushIsNotDelayed(t *testing.T) {
	withEngine(t, func(e *Engine, d *Database) {
		fill(t, e, d)
		if writeValues(t, d, storedKeys/5, time.Millisecond); memTableMemory(d) < testFlushBytes {
			t.Fatalf("no flush is delayed: the memtables have %d bytes", memTableMemory(d))
		}
		start := time.Now()
		must(t, e.FlushPaced(d))
		if took := time.Since(start); took > 0 {
			t.Errorf("the flush took %v", took)
		}
	})
}

// readKeys reads random keys that fill has written, and returns the average number of cache misses per read.
func readKeys(t *testing.T, e *Engine, perSecond, seconds int) float64 {
	random, before := rand.New(rand.NewPCG(uint64(perSecond), uint64(seconds))), e.cache.Metrics().Misses
	for range perSecond * seconds {
		if _, ok, err := Get(e.Live().DB, numberedKey(random.IntN(storedKeys))); !ok {
			t.Fatalf("a key is missing: %v", err)
		}
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	return float64(e.cache.Metrics().Misses-before) / float64(perSecond*seconds)
}

func TestSlowDiskGetsALargeCache(t *testing.T) {
	var slow atomic.Bool
	disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && slow.Load() {
			time.Sleep(5 * time.Millisecond)
		}
		return nil
	}))
	withEngineOptions(t, Options{FS: disk}, func(e *Engine, d *Database) {
		fill(t, e, d)
		time.Sleep(time.Minute)
		slow.Store(true)
		defer slow.Store(false)
		readKeys(t, e, 20, 120)
		if missed := readKeys(t, e, 20, 60); missed > 0.1 {
			t.Errorf("%.0f %% of the reads miss the cache of %d bytes", 100*missed, e.cache.Size())
		}
	})
}

// Pebble keeps a large batch outside the memtables until it is flushed.
func TestLargeBatchesLeaveRoomInTheCache(t *testing.T) {
	withEngine(t, func(e *Engine, d *Database) {
		fill(t, e, d)
		time.Sleep(time.Minute)
		for i := range 7 {
			b := d.DB.NewBatch()
			must(t, b.Set(numberedKey(storedKeys+i), make([]byte, testFlushBytes/6), nil))
			d.LockWrites()
			d.NoteWrite(int64(b.Len()))
			must(t, d.Write(b))
			d.UnlockWrites()
			time.Sleep(20 * time.Millisecond)
		}
		before := e.cache.Metrics().Misses
		for range 20 {
			_, _, err := Get(d.DB, numberedKey(7))
			must(t, err)
		}
		if misses := e.cache.Metrics().Misses - before; misses > 10 {
			t.Errorf("20 reads of one key have missed the cache %d times", misses)
		}
	})
}

func TestCacheFollowsTheRateOfReads(t *testing.T) {
	withEngine(t, func(e *Engine, d *Database) {
		fill(t, e, d)
		time.Sleep(time.Minute)
		if readKeys(t, e, 5, 120); e.cache.Size() > 2<<20 {
			t.Errorf("few reads: the cache has %d bytes", e.cache.Size())
		}
		readKeys(t, e, 2000, 2)
		if missed := readKeys(t, e, 2000, 10); missed > 0.05 {
			t.Errorf("many reads: %.0f %% miss the cache of %d bytes", 100*missed, e.cache.Size())
		}
		if time.Sleep(time.Minute); e.cache.Size() > 1<<20 {
			t.Errorf("no reads: the cache keeps %d bytes", e.cache.Size())
		}
	})
}
