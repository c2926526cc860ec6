package kv

import (
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// BenchmarkWatchHistory measures how long range watches, each in its own group,
// need to receive their events when they start at the first of 200,000 changes: a
// thousand watches that select a thousandth each, and twenty that select
// everything. The deletes are written by one command that deletes all keys, which
// every watch must read from disk.
func BenchmarkWatchHistory(b *testing.B) {
	const changes, dirs = 200_000, 1000
	s := New(Options{})
	if _, err := s.Open(b.TempDir()); err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	index := uint64(0)
	for i := 0; i < changes; {
		var batch []statemachine.Entry
		index++
		for range 100 {
			cmd, err := Encode(&pb.PutRequest{Key: fmt.Appendf(nil, "/bench/%03d/%06d", i%dirs, i), Value: make([]byte, 100)})
			if err != nil {
				b.Fatal(err)
			}
			batch, i = append(batch, statemachine.Entry{Index: index, Command: cmd}), i+1
		}
		if _, err := s.Apply(index, batch); err != nil {
			b.Fatal(err)
		}
	}
	cmd, err := Encode(&pb.DeleteRangeRequest{Key: []byte("/bench/"), RangeEnd: []byte("/bench0")})
	if err != nil {
		b.Fatal(err)
	}
	if _, err := s.Apply(index+1, []statemachine.Entry{{Index: index + 1, Command: cmd}}); err != nil {
		b.Fatal(err)
	}
	puts := int64(changes + 1)
	parts := func(i int) (from, to string) { return fmt.Sprintf("/bench/%03d/", i), fmt.Sprintf("/bench/%03d0", i) }
	all := func(int) (from, to string) { return "/bench/", "/bench0" }
	for _, c := range []struct {
		name  string
		n     int
		span  func(i int) (from, to string)
		from  int64
		total int
	}{
		{"puts/one", 1, all, 2, 2 * changes},
		{"puts/parts", dirs, parts, 2, 2 * changes},
		{"puts/whole", 20, all, 2, 40 * changes},
		{"deletes/parts", dirs, parts, puts + 1, changes},
		{"deletes/whole", 20, all, puts + 1, 20 * changes},
	} {
		b.Run(c.name, func(b *testing.B) {
			cpu := cpuTime(b)
			for b.Loop() {
				var readers sync.WaitGroup
				received := make([]int, c.n)
				for i := range c.n {
					readers.Go(func() { received[i] = readEventsOf(b, s, c.span, i, c.from, c.total/c.n) })
				}
				readers.Wait()
			}
			b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N)/1e6, "cpu-ms/op")
		})
	}
}

// readEventsOf reads this many events of a watch.
func readEventsOf(b *testing.B, s *Store, span func(int) (string, string), i int, from int64, events int) (received int) {
	g := s.NewWatches()
	defer g.Close()
	key, end := span(i)
	if _, err := g.Add(1, WatchSpec{Key: []byte(key), End: []byte(end), From: from}); err != nil {
		b.Error(err)
		return 0
	}
	for received < events {
		w, err := g.Next(b.Context())
		if err != nil {
			b.Error(err)
			return received
		}
		received += len(w.Events)
	}
	return received
}
