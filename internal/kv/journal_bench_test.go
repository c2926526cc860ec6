package kv

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/statemachine"
)

// BenchmarkJournalEntries reads the changes of 100,000 puts of 256 bytes to random keys, a few seconds of a
// busy cluster. The member that has shipped the previous changes has them cached. After a switch to
// another member, they are read from disk.
func BenchmarkJournalEntries(b *testing.B) {
	const puts = 100_000
	d := &driver{TB: b, Store: New(Options{})}
	_, err := d.Open(b.TempDir())
	must(b, err)
	defer d.Close()
	ship := func(b *testing.B) {
		must(b, d.Journal().View(b.Context(), func(ctx context.Context, v journal.View) error {
			return v.Entries(ctx, v.Journal().Start.Seq, v.Journal().End.Seq,
				func(*journal.Entry) error { return nil }, func(etcdsnap.Change) error { return nil })
		}))
	}
	random := rand.NewChaCha8([32]byte{})
	value, entries := make([]byte, 256), make([]statemachine.Entry, benchBatch)
	for _, source := range []string{"disk", "cache"} {
		d.setJournal(journal.Command{On: true, Trim: d.Journal().State().End.Seq})
		for range puts / benchBatch {
			d.index++
			for i := range entries {
				_, _ = random.Read(value)
				put := &pb.PutRequest{Key: fmt.Appendf(nil, "/bench/%016x", random.Uint64()), Value: value}
				entries[i] = statemachine.Entry{Index: d.index, Command: d.Journal().Stamp(encode(b, put), 1)}
			}
			_, err := d.Apply(d.index, entries)
			must(b, err)
		}
		must(b, d.Prepare())
		b.Run(source, func(b *testing.B) {
			cpu := cpuTime(b)
			for b.Loop() {
				ship(b)
			}
			b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N*puts), "cpu-ns/change")
		})
	}
}

// BenchmarkLoad loads b.N values of 256 bytes. Nine in ten are in the full backup, in random order of
// their revisions, and the others are changes of random keys.
func BenchmarkLoad(b *testing.B) {
	cpu := cpuTime(b)
	b.SetBytes(256)
	must(b, Load(b.Context(), filepath.Join(b.TempDir(), "loaded"), false, func(l journal.Loader) error {
		const prime = 1_000_000_007
		random, n := rand.NewChaCha8([32]byte{}), int64(b.N-b.N/10)
		kv := &mvccpb.KeyValue{Value: make([]byte, 256), Version: 1}
		change := func(key, revision int64) etcdsnap.Change {
			_, _ = random.Read(kv.Value)
			kv.Key, kv.CreateRevision, kv.ModRevision = fmt.Appendf(kv.Key[:0], "/bench/%016x", key), revision, revision
			return etcdsnap.Change{KeyValue: kv}
		}
		must(b, l.Begin(etcdsnap.State{Revision: n + 1, Compacted: -1}))
		for i := range n {
			if err := l.Version(change(2*i, 2+i*prime%n)); err != nil {
				return err
			}
		}
		e := journal.Entry{Revision: n + 1}
		for i := range int64(b.N) - n {
			e.Revision++
			e.Position = e.Next(0, e.Revision)
			if err := cmp.Or(l.Entry(&e), l.Change(change(2*(i*prime%n)+1, e.Revision))); err != nil {
				return err
			}
		}
		return nil
	}))
	b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N), "cpu-ns/op")
}
