package engine

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

const (
	testFlushBytes = 1 << 20
	testValueBytes = 4 << 10
)

// withEngine calls f in virtual time, with an open engine that has a cache of 16 MiB.
func withEngine(t *testing.T, f func(*Engine, *Database)) {
	synctest.Test(t, func(t *testing.T) {
		e := New(Options{FS: vfs.NewMem(), CacheBytes: 16 << 20, FlushBytes: testFlushBytes, Logger: slog.New(slog.DiscardHandler)})
		must(t, e.FS.MkdirAll("kv", 0o700))
		must(t, e.Open("kv", func(*Database) error { return nil }))
		defer func() { must(t, e.Close()) }()
		f(e, e.Live())
	})
}

func numberedKey(i int) []byte {
	return mvcc.AppendSuffix(mvcc.AppendPrefix(nil, fmt.Appendf(nil, "%08d", i)), mvcc.Revision{Main: 2})
}

// writeValues writes keys with random values, as the applier does. It returns the most memory that the memtables had.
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
		if peak := writeValues(t, d, count/8, 5*time.Millisecond); peak > testFlushBytes*3/4 {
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

func TestCacheFollowsTheRateOfReads(t *testing.T) {
	withEngine(t, func(e *Engine, d *Database) {
		fill(t, e, d)
		random := rand.New(rand.NewPCG(1, 1))
		// read returns the share of reads that missed the cache.
		read := func(perSecond, seconds int) float64 {
			before := e.cache.Metrics().Misses
			for range perSecond * seconds {
				if _, ok, err := Get(d.DB, numberedKey(random.IntN(storedKeys))); !ok {
					t.Fatalf("a key is missing: %v", err)
				}
				time.Sleep(time.Second / time.Duration(perSecond))
			}
			return float64(e.cache.Metrics().Misses-before) / float64(perSecond*seconds)
		}
		time.Sleep(time.Minute)
		if read(5, 120); e.cache.Size() > 2<<20 {
			t.Errorf("few reads: the cache has %d bytes", e.cache.Size())
		}
		read(2000, 2)
		if missed := read(2000, 10); missed > 0.05 {
			t.Errorf("many reads: %.0f %% miss the cache of %d bytes", 100*missed, e.cache.Size())
		}
		if time.Sleep(time.Minute); e.cache.Size() > 1<<20 {
			t.Errorf("no reads: the cache keeps %d bytes", e.cache.Size())
		}
	})
}
