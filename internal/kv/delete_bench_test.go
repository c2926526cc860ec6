package kv

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// BenchmarkDeleteAll deletes 300,000 keys with one command. Per key, it reports the
// bytes allocated in total and the maximum growth of the heap.
func BenchmarkDeleteAll(b *testing.B) {
	const keys = 300_000
	for range b.N {
		b.StopTimer()
		s, index := storeWithKeys(b, keys)
		cmd, err := Encode(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		if err != nil {
			b.Fatal(err)
		}
		peak := measureHeap()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		b.StartTimer()
		if _, err := s.Apply(index+1, []statemachine.Entry{{Index: index + 1, Command: cmd, Wanted: true}}); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/keys, "B-allocated/key")
		b.ReportMetric(float64(peak())/keys, "B-in-use/key")
		if err := s.Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// storeWithKeys returns a store with this many keys, and its applied index.
func storeWithKeys(b *testing.B, keys int) (s *Store, index uint64) {
	b.Helper()
	s = New(Options{})
	if _, err := s.Open(b.TempDir()); err != nil {
		b.Fatal(err)
	}
	for i := 0; i < keys; {
		var batch []statemachine.Entry
		index++
		for range 1000 {
			cmd, err := Encode(&pb.PutRequest{Key: fmt.Appendf(nil, "/bench/%016d", i), Value: make([]byte, 100)})
			if err != nil {
				b.Fatal(err)
			}
			batch, i = append(batch, statemachine.Entry{Index: index, Command: cmd}), i+1
		}
		if _, err := s.Apply(index, batch); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.Prepare(); err != nil {
		b.Fatal(err)
	}
	return s, index
}

// BenchmarkCountBeforeDelete counts 300,000 keys as of the revision before they
// were deleted. Readers do the same while a large delete is executed: each key has
// a newer version.
func BenchmarkCountBeforeDelete(b *testing.B) {
	const keys = 300_000
	s, index := storeWithKeys(b, keys)
	cmd, err := Encode(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err != nil {
		b.Fatal(err)
	}
	if _, err := s.Apply(index+1, []statemachine.Entry{{Index: index + 1, Command: cmd}}); err != nil {
		b.Fatal(err)
	}
	rev, _ := s.Revision()
	for b.Loop() {
		r, err := s.Range(b.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true, Revision: rev - 1})
		if err != nil || r.Count != keys {
			b.Fatal(r, err)
		}
	}
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
}

// measureHeap runs the garbage collector continuously until the returned function
// is called, which returns the maximum growth of the heap.
func measureHeap() func() uint64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	base, most := m.HeapAlloc, uint64(0)
	quit := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			select {
			case <-quit:
				return
			case <-time.After(time.Millisecond):
				runtime.GC()
				runtime.ReadMemStats(&m)
				most = max(most, m.HeapAlloc)
			}
		}
	})
	return func() uint64 {
		close(quit)
		watching.Wait()
		return max(most, base) - base
	}
}
