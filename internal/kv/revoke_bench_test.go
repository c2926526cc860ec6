package kv

import (
	"fmt"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// BenchmarkRevokeMany revokes leases with 1000 keys each in one Apply call, and
// reports the maximum growth of the heap.
func BenchmarkRevokeMany(b *testing.B) {
	const keys = 1000
	for _, leases := range []int{50, 200, 800} {
		b.Run(fmt.Sprintf("leases=%d", leases), func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				s, index := storeWithLeases(b, leases, keys)
				index++
				var batch []statemachine.Entry
				for id := range leases {
					cmd, err := Encode(&pb.LeaseRevokeRequest{ID: int64(7 * (id + 1))})
					if err != nil {
						b.Fatal(err)
					}
					batch = append(batch, statemachine.Entry{Index: index, Command: cmd, Wanted: true})
				}
				peak := measureHeap()
				b.StartTimer()
				if _, err := s.Apply(index, batch); err != nil {
					b.Fatal(err)
				}
				b.StopTimer()
				b.ReportMetric(float64(peak())/(1<<20), "MiB-in-use")
				count := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}
				if got, err := s.Range(b.Context(), count); err != nil || got.Count != 0 {
					b.Fatal(got, err)
				}
				if err := s.Close(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*leases*keys), "ns/key")
		})
	}
}

// storeWithLeases returns a store with this many leases and keys per lease, and its
// applied index.
func storeWithLeases(b *testing.B, leases, keys int) (s *Store, index uint64) {
	b.Helper()
	s = New(Options{})
	if _, err := s.Open(b.TempDir()); err != nil {
		b.Fatal(err)
	}
	for id := range leases {
		index++
		lease := int64(7 * (id + 1))
		cmd, err := Encode(&pb.LeaseGrantRequest{ID: lease, TTL: 60})
		if err != nil {
			b.Fatal(err)
		}
		batch := []statemachine.Entry{{Index: index, Command: cmd}}
		for i := range keys {
			cmd, err := Encode(&pb.PutRequest{
				Key: fmt.Appendf(nil, "/bench/%016d/%d", i, lease), Lease: lease, Value: make([]byte, 100),
			})
			if err != nil {
				b.Fatal(err)
			}
			batch = append(batch, statemachine.Entry{Index: index, Command: cmd})
		}
		if _, err := s.Apply(index, batch); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.Prepare(); err != nil {
		b.Fatal(err)
	}
	runtime.GC()
	return s, index
}

// BenchmarkRevokeSmall revokes leases with one key each, in batches as the server does when they expire.
func BenchmarkRevokeSmall(b *testing.B) {
	s, index := storeWithLeases(b, b.N, 1)
	b.Cleanup(func() { must(b, s.Close()) })
	b.ReportAllocs()
	b.ResetTimer()
	var batch []statemachine.Entry
	for id := 1; id <= b.N; id++ {
		cmd, err := Encode(&pb.LeaseRevokeRequest{ID: int64(7 * id)})
		must(b, err)
		if batch = append(batch, statemachine.Entry{Index: index + 1, Command: cmd}); len(batch) == 160 || id == b.N {
			index++
			_, err = s.Apply(index, batch)
			must(b, err)
			batch = nil
		}
	}
}
