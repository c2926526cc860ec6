package kv

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/statemachine"
)

// flipBit changes one bit of the given byte of a file. A second call undoes that.
func flipBit(t *testing.T, disk vfs.FS, path string, at int64) {
	t.Helper()
	f, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	must(t, err)
	_, err = f.WriteAt([]byte{b[0] ^ 1<<(at%8)}, at)
	must(t, errors.Join(err, f.Close()))
}

func fileSize(t *testing.T, disk vfs.FS, path string) int64 {
	t.Helper()
	info, err := disk.Stat(path)
	must(t, err)
	return info.Size()
}

// fileDamage lists ways to damage a file of the operating system.
var fileDamage = map[string]func(t *testing.T, path string){
	"changed":   func(t *testing.T, path string) { flipBit(t, vfs.Default, path, fileSize(t, vfs.Default, path)/2) },
	"footer":    func(t *testing.T, path string) { flipBit(t, vfs.Default, path, fileSize(t, vfs.Default, path)-20) },
	"truncated": func(t *testing.T, path string) { must(t, os.Truncate(path, fileSize(t, vfs.Default, path)/2)) },
	"empty":     func(t *testing.T, path string) { must(t, os.Truncate(path, 0)) },
	"missing":   func(t *testing.T, path string) { must(t, os.Remove(path)) },
}

// copyToDisk copies the files of a closed store to a temporary directory.
func (d *driver) copyToDisk(t *testing.T) (dir string) {
	dir = t.TempDir()
	_, err := vfs.Clone(d.opt.FS, vfs.Default, "kv", dir)
	must(t, err)
	return dir
}

// The second blob file is a rewrite of the first, so its index has another column.
func TestVerifyCoversEveryByteOfABlobFile(t *testing.T) {
	depth.NoRace(t)
	disk := vfs.NewMem()
	d := openBlobDriver(t, Options{FS: disk})
	for i := range 10 {
		d.put(string(numberedKey(i)), strings.Repeat("value", 1000))
	}
	for _, dir := range []string{"flushed", "rewritten"} {
		must(t, errors.Join(d.Reclaim(t.Context()), disk.MkdirAll(dir, 0o755), d.Checkpoint(dir)))
		path := filesIn(t, disk, dir, "*.blob")[0]
		for at := range fileSize(t, disk, path) {
			flipBit(t, disk, path, at)
			err := d.VerifyCheckpoint(dir, d.index, []string{"db/" + disk.PathBase(path)}, fullSpeed)
			if !errors.Is(err, statemachine.ErrDamaged) {
				t.Errorf("byte %d of %s: %v", at, path, err)
			}
			flipBit(t, disk, path, at)
		}
		must(t, d.Verify(fullSpeed))
		d.discardNumbered(3, 5)
	}
}

// blobReaders lists operations that read all values of the store in TestEveryReaderReportsADamagedBlobFile.
func blobReaders() map[string]func(*testing.T, *Store) error {
	readers := valueReaders()
	maps.Copy(readers, map[string]func(*testing.T, *Store) error{
		"compaction": func(t *testing.T, s *Store) error {
			must(t, applyNext(t, s, &pb.PutRequest{Key: numberedKey(5), Value: make([]byte, 2000)}))
			return (&driver{TB: t, Store: s}).mergeAll()
		},
		"rewrite": func(t *testing.T, s *Store) error { return s.Reclaim(t.Context()) },
		"put with prev_kv": func(t *testing.T, s *Store) (err error) {
			for i := 1; i < 10 && err == nil; i++ {
				err = applyNext(t, s, &pb.PutRequest{Key: numberedKey(i), PrevKv: true})
			}
			return err
		},
		"delete with prev_kv": func(t *testing.T, s *Store) error {
			return applyNext(t, s, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, PrevKv: true})
		},
		"watch with prev_kv": func(t *testing.T, s *Store) error {
			current, _ := s.Revision()
			(&driver{TB: t, Store: s, index: s.engine().State().Applied}).putNumbered(1, 10, 1)
			return watchAll(t, s, current+1, true)
		},
		"journal": func(t *testing.T, s *Store) error {
			return s.Journal().View(t.Context(), func(ctx context.Context, v journal.View) error {
				return v.Entries(ctx, v.Journal().Start.Seq, v.Journal().End.Seq,
					func(*journal.Entry) error { return nil }, func(etcdsnap.Change) error { return nil })
			})
		},
		"full backup": func(t *testing.T, s *Store) error {
			return s.Journal().ViewForScan(t.Context(), func(ctx context.Context, v journal.View) error {
				_, err := v.Versions(ctx, func(etcdsnap.Change) error { return nil }, nil)
				return err
			})
		},
		"hash": func(t *testing.T, s *Store) error {
			_, err := s.HashKV(t.Context(), 0)
			return err
		},
		"measure": func(t *testing.T, s *Store) error {
			_, err := s.Journal().MeasureContent(t.Context())
			return err
		},
	})
	return readers
}

// Pebble 2.1 panics if it finds such damage itself.
func TestEveryReaderReportsADamagedBlobFile(t *testing.T) {
	depth.NoRace(t)
	d := openBlobDriver(t, Options{FS: vfs.NewMem()})
	d.putNumbered(0, 1, 4000) // becomes garbage
	d.putNumbered(0, 1, 1)
	d.setJournal(journal.Command{On: true})
	d.putNumbered(1, 10, 4000)
	must(t, errors.Join(d.Prepare(), d.compactAndPurge(4), d.mergeAll(), d.Close()))

	run := func(t *testing.T, read func(*testing.T, *Store) error, how, when string) {
		dir, s := d.copyToDisk(t), New(Options{CacheBytes: 1, BlobFiles: true})
		defer s.Close()
		s.engine().BlobDepth = 1
		s.engine().Purge.KeepGarbage = true // otherwise the store may replace the file before the test damages it
		path := filesIn(t, vfs.Default, dir, "*.blob")[0]
		if when == "before Open" {
			fileDamage[how](t, path)
		}
		_, err := s.Open(dir)
		if when == "after a read" {
			(&driver{TB: t, Store: s}).get(all())
		}
		if when != "before Open" {
			fileDamage[how](t, path)
		}
		if err == nil {
			if err = read(t, s); !IsDamage(err) {
				t.Fatalf("got %v, want damage", err)
			}
			err = <-s.Damaged()
		}
		if !errors.Is(err, statemachine.ErrDamaged) || !strings.Contains(err.Error(), filepath.Base(path)) {
			t.Errorf("got %v, want damage in %s", err, path)
		}
	}
	for name, read := range blobReaders() {
		for how := range fileDamage {
			t.Run(name+"/"+how, func(t *testing.T) {
				if how != "changed" && name != "range" {
					depth.Slow(t)
				}
				t.Parallel()
				run(t, read, how, "after Open")
				run(t, read, how, "before Open")
				if how == "truncated" {
					run(t, read, how, "after a read")
				}
			})
		}
	}
}

// salvageNumbered salvages the damaged store in dir, which has the numbered keys below n. It checks that the report
// names exactly the missing keys, and returns their number.
func salvageNumbered(t *testing.T, dir string, n, size int) (lost int, _ engine.Loss) {
	t.Helper()
	stopped, err := InspectStopped(t.Context(), vfs.Default, dir)
	if must(t, err); len(stopped.Damage) == 0 {
		t.Fatal("the store is not damaged")
	}
	to := t.TempDir()
	loss, err := stopped.Copy(t.Context(), to)
	must(t, err)
	d := &driver{TB: t, Store: openFilledStore(t, vfs.Default, to, "", 0)}
	defer d.Close()
	var named []string
	for _, k := range loss.Keys {
		named = append(named, string(k.Key))
	}
	if missing := d.checkNumbered(n, size); !slices.Equal(named, missing) {
		t.Errorf("the report names %v, but the missing keys are %v", named, missing)
	}
	return len(named), loss
}

func TestSalvageNamesTheKeysOfADamagedBlobFile(t *testing.T) {
	depth.NoRace(t)
	const size = 4000
	d := openBlobDriver(t, Options{FS: vfs.NewMem()})
	d.putNumbered(0, 20, size)
	must(t, d.Prepare())
	d.putNumbered(20, 40, size)
	d.putNumbered(25, 35, size)
	must(t, d.Prepare())
	before := d.blobFiles()
	d.compactAllBut(0)
	must(t, errors.Join(d.Reclaim(t.Context()), d.Close()))
	if after := d.blobFiles(); len(after) != 2 || after[0] != before[0] || after[1] == before[1] {
		t.Fatalf("%v became %v, want a rewrite of the second file", before, after)
	}
	for how, damage := range fileDamage {
		for file := range 2 {
			dir := d.copyToDisk(t)
			damage(t, filesIn(t, vfs.Default, dir, "*.blob")[file])
			lost, loss := salvageNumbered(t, dir, 40, size)
			if lost == 0 || lost > 20 || how == "changed" && lost > 5 || len(loss.Ranges) > 0 || loss.Applied {
				t.Errorf("file %d, %s: %d keys are lost: %+v", file, how, lost, loss)
			}
		}
	}
}

// Only the manifest says which blob files a table refers to. Its first record lists all tables that existed when the
// store was opened.
func TestDamagedManifestCostsOnlyTheValuesOfOneRecord(t *testing.T) {
	const size = 2000
	d := openBlobDriver(t, Options{FS: vfs.NewMem()})
	d.putNumbered(0, 40, size)
	must(t, d.Prepare())
	d.discardNumbered(30, 40)
	must(t, d.Reclaim(t.Context()))
	d.reopen(nil)
	// After it opens, a compacted store deletes old versions in the background, and then flushes. Wait for that flush,
	// because each pair of puts below must be flushed together.
	eventually.True(t, "the store has finished its purge", d.engine().Live().IsPurged)
	for i := 30; i < 36; i += 2 {
		d.putNumbered(i, i+2, size)
		must(t, d.Prepare())
	}
	must(t, d.Close())
	for at, want := range map[string]int{"first record": 0, "later record": 2, "missing": 6} {
		dir := d.copyToDisk(t)
		switch path := slices.Max(filesIn(t, vfs.Default, dir, "MANIFEST-*")); at {
		case "first record":
			flipBit(t, vfs.Default, path, 50)
		case "later record":
			flipBit(t, vfs.Default, path, fileSize(t, vfs.Default, path)*3/5)
		default:
			fileDamage[at](t, path)
		}
		if lost, _ := salvageNumbered(t, dir, 36, size); lost != want {
			t.Errorf("%s: %d of 36 keys are lost, want %d", at, lost, want)
		}
	}
}
