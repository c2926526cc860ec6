package engine

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// writeRandomly changes a database with blob files in rounds, and calls check after each round. The last round
// leaves virtual tables. Long keys make the manifest grow quickly.
func writeRandomly(t testing.TB, fs vfs.FS, rounds, keyLen int, check func(*Engine, *Database)) {
	e := smallEngine(fs)
	e.Separate.Store(true)
	rnd := rand.New(rand.NewPCG(1, 2))
	key := func(i int) []byte { return mvcc.AppendPrefix(nil, fmt.Appendf(nil, "%0*d", keyLen, i)) }
	write := func(d *Database, keys []int) {
		d.Index.Phase.Store(IndexComplete)
		for _, i := range keys {
			err := d.DB.Set(mvcc.AppendSuffix(key(i), mvcc.Revision{Main: 2}), make([]byte, SeparatedValue), pebble.NoSync)
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := e.Flush(d); err != nil {
			t.Fatal(err)
		}
	}
	err := e.WithDatabase("kv", FirstDB, func(d *Database) error {
		for range rounds {
			write(d, rnd.Perm(30)[:8])
			check(e, d)
		}
		return nil
	})
	e.NoMerging = true // as for Engine.Prune
	err = errors.Join(err, e.WithDatabase("kv", FirstDB, func(d *Database) error {
		write(d, rnd.Perm(30))
		defer check(e, d)
		return d.DB.Excise(t.Context(), pebble.KeyRange{Start: key(10), End: key(20)})
	}))
	if err != nil {
		t.Fatal(err)
	}
}

func TestManifestAgreesWithPebble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		manifests, virtual, rewritten := map[string]bool{}, false, false
		writeRandomly(t, vfs.NewMem(), 40, 4000, func(e *Engine, d *Database) {
			synctest.Wait()
			m, err := e.ReadManifest(e.Path(d.name))
			must(t, errors.Join(err, e.checkBlobSizes(e.Path(d.name), m)))
			levels, err := d.DB.SSTables()
			must(t, err)
			var values, referenced uint64
			for level, tables := range levels {
				for _, w := range tables {
					g := m.tables[uint64(w.FileNum)]
					got := fmt.Sprint(g.level, g.file, g.size, g.SmallestSeqNum, g.LargestSeqNum, g.Smallest, g.Largest)
					want := fmt.Sprint(level, uint64(w.BackingSSTNum), w.Size, w.SmallestSeqNum, w.LargestSeqNum, w.Smallest, w.Largest)
					if virtual = virtual || w.Virtual; got != want {
						t.Fatalf("table %v: got %.60s, want %.60s", w.FileNum, got, want)
					}
					for _, r := range g.references {
						referenced += r.valueBytes
					}
				}
			}
			for id, b := range m.blobs {
				values, rewritten = values+b.valueBytes, rewritten || b.file != id
			}
			b := d.Metrics().BlobFiles
			got := fmt.Sprint(len(m.tables), len(m.blobs), values, referenced)
			if want := fmt.Sprint(len(slices.Concat(levels...)), b.LiveCount, b.ValueSize, b.ReferencedValueSize); got != want {
				t.Fatalf("tables, blob files, bytes of values and of references: got %s, want %s", got, want)
			}
			desc, err := pebble.Peek(e.Path(d.name), e.FS)
			must(t, err)
			manifests[desc.ManifestFilename] = true
		})
		if len(manifests) < 3 || !virtual || !rewritten {
			t.Errorf("%d manifests; virtual tables: %v; rewritten blob files: %v", len(manifests), virtual, rewritten)
		}
	})
}

// encodeManifest returns a manifest with the given records, and the offset of each record's end.
func encodeManifest(t *testing.T, edits ...[]byte) (manifest []byte, ends []int64) {
	var b bytes.Buffer
	w := record.NewWriter(&b)
	for _, edit := range edits {
		end, err := w.WriteRecord(edit)
		must(t, err)
		ends = append(ends, end)
	}
	must(t, w.Close())
	return b.Bytes(), ends
}

// Pebble divides a record into chunks at each multiple of 32 KiB.
func TestDamageCostsOneRecordOfAManifest(t *testing.T) {
	var edits [][]byte
	for id, padding := range []int{2, 16_367, 10, 40_000, 10, 20_000} { // the second record nearly fills its block
		edits = append(edits, append(bytes.Repeat([]byte{tagLogNumber, 0}, padding), tagNewBlobFile, byte(id), 1, 1, 1, 1))
	}
	b, ends := encodeManifest(t, edits...)
	for i, end := range ends {
		b[end-1] ^= 1
		m, err := parseManifest(b)
		if _, ok := m.blobs[uint64(i)]; ok || len(m.blobs) != len(ends)-1 || (err == nil) != (i == len(ends)-1) {
			t.Errorf("damage in record %d leaves the records %v; error: %v", i, slices.Sorted(maps.Keys(m.blobs)), err)
		}
		b[end-1] ^= 1
		if m, err := parseManifest(b[:end-1]); i > 0 && (err != nil || len(m.blobs) != i) {
			t.Errorf("a crash in record %d leaves %d records; error: %v", i, len(m.blobs), err)
		}
	}
}

// FuzzParseManifest checks that no manifest and no record causes a panic, and that a list of files is the same after
// it is written and read again.
func FuzzParseManifest(f *testing.F) {
	writeRandomly(f, vfs.NewMem(), 5, 2, func(e *Engine, d *Database) {
		desc, err := pebble.Peek(e.Path(d.name), e.FS)
		if err != nil {
			f.Fatal(err)
		}
		b, _ := readFile(e.FS, desc.ManifestFilename)
		f.Add(b)
		var edit bytes.Buffer
		for r := record.NewReader(bytes.NewReader(b), 0); readRecord(r, &edit); {
			f.Add(bytes.Clone(edit.Bytes()))
			f.Add(bytes.Clone(edit.Bytes()[:edit.Len()/2]))
		}
	})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = parseManifest(b)
		b, _ = encodeManifest(t, b)
		m, err := parseManifest(b)
		cannotWrite := func(t tableInfo) bool { return t.file != t.number || t.references == nil && t.referenceDepth > 0 }
		if err != nil || slices.ContainsFunc(m.sortedTables(), cannotWrite) {
			return
		}
		e := New(Options{FS: vfs.NewMem()})
		must(t, m.write(e.FS, "", 1))
		if again, err := e.ReadManifest(""); err != nil || fmt.Sprint(again) != fmt.Sprint(m) {
			t.Errorf("got %v, %v; want %v", again, err, m)
		}
	})
}
