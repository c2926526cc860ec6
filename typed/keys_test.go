package typed

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"
)

func numberedKey(n int) (key keyHash) {
	binary.BigEndian.PutUint64(key[:], uint64(n))
	return key
}

func TestKeyTableBehavesLikeAList(t *testing.T) {
	const maxBytes = 20_000
	random := rand.New(rand.NewPCG(1, 0))
	var table keyTable
	const start = 1<<32 - 10*chunkLen // the index keeps only the low bits of a position
	table.records.first, table.records.end, table.outcomeEnds.first, table.outcomeEnds.end = start, start, start, start
	var outcomes [][]byte
	oldest, oldestOutcome, size := 0, 0, 0
	for n := range 100_000 {
		stored := bytes.Repeat([]byte{byte(n)}, random.IntN(8)+random.IntN(1000)/999*3000)
		maxKeys := 6000
		if random.IntN(10_000) == 0 {
			maxKeys = random.IntN(3)
		}
		table.add(keyRecord{key: numberedKey(n), seq: uint64(n)}, stored, maxKeys, maxBytes)
		outcomes, size, oldest = append(outcomes, stored), size+len(stored), max(oldest, n+1-maxKeys)
		for ; size > maxBytes || oldestOutcome < oldest; oldestOutcome++ {
			size, outcomes[oldestOutcome] = size-len(outcomes[oldestOutcome]), nil
		}
		i := max(0, n-random.IntN(7000))
		record, got, ok := table.find(numberedKey(i))
		if ok != (i >= oldest) || ok && (record.seq != uint64(i) || !bytes.Equal(got, outcomes[i])) {
			t.Fatalf("key %d after key %d: got %v, %v, %v; the oldest is %d", i, n, record, got, ok, oldest)
		}
	}
}

func TestAgingEntryIsNeverApplied(t *testing.T) {
	m := newCounts(t, Options{KeyWindow: time.Hour})
	want(t, m, withKey(1, 0), 1, nil)
	e := *m.agingEntry(int64(time.Hour))
	for range 20 { // also after its key has expired
		e.time += int64(time.Hour)
		run(m, e)
	}
	if m.contents.seq != 1 || m.keyCount() != 0 || m.isPaused() {
		t.Errorf("%d commands and %d keys; paused: %v", m.contents.seq, m.keyCount(), m.isPaused())
	}
}

func TestSnapshotKeepsWindowsApartFromFailures(t *testing.T) {
	for _, awaitsReport := range []bool{false, true} {
		m, loaded := newCounts(t, Options{AppVersion: 2}), newCounts(t, Options{AppVersion: 2})
		for i, own := range []time.Duration{time.Hour, 3 * time.Hour, 2 * time.Hour} {
			e := withKey(byte(i), 0)
			e.program, e.awaitsReport, e.command = 2, awaitsReport && i > 0, named("unknown")
			e.setKeyWindow(own, 3*time.Hour)
			run(m, e)
		}
		if err := loaded.Load(bytes.NewReader(saved(t, m))); err != nil {
			t.Fatal(err)
		}
		if got := loaded.contents.keys.windows; !slices.Equal(got, keyWindows{{3 * time.Hour, 2}, {2 * time.Hour, 3}}) {
			t.Errorf("got the windows %v", got)
		}
		if got, want := loaded.reports.save(), m.reports.save(); !bytes.Equal(got, want) {
			t.Errorf("got the failures %v, want %v", got, want)
		}
	}
}

func heapBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// applyKeys applies commands with the keys in [first, end), at 100 a second. It returns the longest time that one took.
func applyKeys(m *machine[counts, count, int], first, end int) (longest time.Duration) {
	for n := first; n < end; n++ {
		e := envelope{kind: kindKey, key: numberedKey(n), time: int64(n) * 1e7, command: []byte(`{"Name":"a"}`)}
		e.setKeyWindow(m.opt.KeyWindow, m.opt.KeyWindow)
		began := time.Now()
		m.Apply(e.encode())
		longest = max(longest, time.Since(began))
	}
	return longest
}

func TestKeysTakeLittleMemoryAndFreeIt(t *testing.T) {
	const keys = 100_000
	before := heapBytes()
	m := newCounts(t, Options{KeyWindow: keys * 8 * time.Millisecond})
	applyKeys(m, 0, 2*keys)
	if perKey := (heapBytes() - before) / m.keyCount(); perKey > 75 || m.keyCount() != keys+1 {
		t.Errorf("%d keys take %d bytes each", m.keyCount(), perKey)
	}
	for e := m.agingEntry(int64(time.Hour)); m.keyCount() > 0; e.time += int64(time.Hour) {
		run(m, *e)
	}
	if left := heapBytes() - before; left > 1<<20 {
		t.Errorf("an empty table takes %d bytes", left)
	}
	runtime.KeepAlive(m)
}

func TestDefaultLimitCarries100KeysASecond(t *testing.T) {
	opt := newCounts(t, Options{}).opt
	if _, maxAge := keyAges(opt.KeyWindow); opt.MaxKeys <= 100*int(maxAge/1e9) {
		t.Errorf("%d keys are too few for %v", opt.MaxKeys, time.Duration(maxAge))
	}
}

// BenchmarkFullKeyTable measures a table that has received 100 keys a second for longer than the default window.
func BenchmarkFullKeyTable(b *testing.B) {
	before, m := heapBytes(), newCounts(b, Options{})
	longest := applyKeys(m, 0, 15_000_000)
	keys, memory := float64(m.keyCount()), heapBytes()-before
	file, err := os.Create(filepath.Join(b.TempDir(), "snapshot"))
	if err != nil {
		b.Fatal(err)
	}
	defer file.Close()
	measure := func(name string, do func() error) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := time.Now()
		if err := do(); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(time.Since(began).Seconds()*1000, name+"-ms")
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/1e6, name+"-MB")
	}
	measure("hash", func() error { _, err := m.Hash(); return err })
	measure("save", func() error { return m.Save(file) })
	size, _ := file.Seek(0, io.SeekCurrent)
	measure("load", func() error { return m.Load(io.NewSectionReader(file, 0, size)) })
	b.ReportMetric(keys, "keys")
	b.ReportMetric(float64(memory)/keys, "heap-B/key")
	b.ReportMetric(float64(size)/keys, "snapshot-B/key")
	b.ReportMetric(longest.Seconds()*1000, "longest-apply-ms")
}
