package kv

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// format2Seed is the first seed with which a random test uses store format 2.
const format2Seed = 1000

// seedsOfBothFormats returns n seeds for store format 1, and half as many for format 2.
func seedsOfBothFormats(n int) (seeds []uint64) {
	for i := range uint64(n) {
		if seeds = append(seeds, i); i%2 == 0 {
			seeds = append(seeds, format2Seed+i/2)
		}
	}
	return seeds
}

// setBlobFiles changes Options.BlobFiles without a restart.
func (s *Store) setBlobFiles(on bool) {
	s.opt.BlobFiles = on
	s.engine().Separate.Store(on)
}

func withBlobFiles(s *Store) { s.setBlobFiles(true) }

// clearExpansions overwrites the memory of the decompressed commands, as a later Apply call may.
func (s *Store) clearExpansions() {
	b := s.applier().expanded.block
	clear(b[:cap(b)])
}

// format2Use records which parts of store format 2 a random test has reached.
type format2Use struct{ commands, blobFiles, rewrites bool }

func (u *format2Use) note(s *Store) {
	m := s.engine().Live().Metrics()
	u.commands = u.commands || cap(s.applier().expanded.block) > 0
	u.blobFiles = u.blobFiles || m.BlobFiles.LiveCount > 0
	u.rewrites = u.rewrites || m.Compact.BlobFileRewriteCount > 0
}

func (u *format2Use) check(t *testing.T, seed uint64) {
	t.Helper()
	if want := seed >= format2Seed; u.commands != want || u.blobFiles != want {
		t.Errorf("use of format 2: %+v, want %v", *u, want)
	}
}

// openBlobDriver opens a store with format 2. It puts the key a, and waits for the index, whose build would otherwise
// cause a flush at some later time. The store rewrites its blob files only if they have more garbage than Pebble allows.
func openBlobDriver(t *testing.T, opt Options, adjust ...func(*Store)) *driver {
	keepGarbage := func(s *Store) { s.engine().Purge.KeepGarbage = true }
	d := openDriver(t, opt, append(adjust, withBlobFiles, keepGarbage)...)
	d.put("a", largeText)
	d.waitForIndex()
	must(t, d.Reclaim(t.Context()))
	return d
}

// filesIn returns the sorted paths of the files that match a pattern in the database of a store or a snapshot.
func filesIn(t testing.TB, disk vfs.FS, dir, pattern string) (paths []string) {
	t.Helper()
	db := newTemporary(disk).engine().FindDatabase(dir)
	names, err := disk.List(db)
	must(t, err)
	for _, name := range names {
		if ok, _ := path.Match(pattern, name); ok {
			paths = append(paths, disk.PathJoin(db, name))
		}
	}
	slices.Sort(paths)
	return paths
}

func (d *driver) blobFiles() []string { return filesIn(d, d.opt.FS, d.engine().Dir, "*.blob") }

// numberedValue returns the value for numberedKey(i). It can't be compressed.
func numberedValue(i, size int) []byte {
	value := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value)
	return value
}

// putNumbered puts the numbered keys in [from, to).
func (d *driver) putNumbered(from, to, size int) {
	for i := from; i < to; i++ {
		d.do(&pb.PutRequest{Key: numberedKey(i), Value: numberedValue(i, size)})
	}
}

// checkNumbered checks the values of the numbered keys below n, and returns the keys that are missing.
func (d *driver) checkNumbered(n, size int) (missing []string) {
	d.Helper()
	for i := range n {
		if kvs := d.get(&pb.RangeRequest{Key: numberedKey(i)}).Kvs; len(kvs) == 0 {
			missing = append(missing, string(numberedKey(i)))
		} else if !bytes.Equal(kvs[0].Value, numberedValue(i, size)) {
			d.Fatalf("key %d has a wrong value", i)
		}
	}
	return missing
}

// discardNumbered deletes the numbered keys in [from, to), and compacts all history.
func (d *driver) discardNumbered(from, to int) {
	d.do(&pb.DeleteRangeRequest{Key: numberedKey(from), RangeEnd: numberedKey(to)})
	d.compactAllBut(0)
}

// mergeAll merges all tables. Unlike Reclaim, it leaves some garbage in the blob files.
func (d *driver) mergeAll() error {
	return d.engine().Live().DB.Compact(d.Context(), []byte{0}, []byte{0xff}, false)
}

func (d *driver) rewriteBlobs() error { return d.engine().RewriteBlobs(d.Context(), d.engine().Live()) }

// expectSizes checks the size of the blob files and the sizes that the store reports, to within 5 %.
func (d *driver) expectSizes(onDisk, inUse int64) {
	d.Helper()
	synctest.Wait()
	var blobs int64
	for _, name := range d.blobFiles() {
		info, err := d.opt.FS.Stat(name)
		must(d, err)
		blobs += info.Size()
	}
	total, used := d.Size()
	snapshot, _ := d.ImageBytes()
	got := []int64{blobs, total, snapshot, d.Files().Bytes, d.Stats().DiskBytes, d.Stats().LiveBytes}
	if slices.Min(got) < onDisk || slices.Max(got) > onDisk*21/20 || used < inUse || used > inUse*21/20 {
		d.Errorf("sizes %v with %d bytes in use, want about %d and %d", got, used, onDisk, inUse)
	}
}

func TestSizesIncludeBlobFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 20_000
		d := openBlobDriver(t, Options{FS: vfs.NewMem()})
		d.putNumbered(0, 50, size)
		must(t, d.Prepare())
		d.expectSizes(50*size, 50*size)
		d.discardNumbered(40, 50)
		must(t, errors.Join(d.Purged(t.Context()), d.mergeAll()))
		d.expectSizes(50*size, 40*size)
		d.reopen(nil)
		d.expectSizes(50*size, 40*size)
		must(t, d.Reclaim(t.Context()))
		d.expectSizes(40*size, 40*size)
	})
}

// A member without Options.BlobFiles may get blob files with a snapshot. It reads them and frees their space, but puts
// no further value in one.
func TestStoreWithoutBlobFilesKeepsOnlyThoseOfASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 20_000
		sender := openBlobDriver(t, Options{FS: vfs.NewMem()})
		sender.putNumbered(0, 50, size)
		must(t, errors.Join(sender.opt.FS.MkdirAll("image", 0o755), sender.Checkpoint("image")))
		sender.setBlobFiles(false) // foundFrom copies the setting
		d := sender.foundFrom(t)
		received := d.blobFiles()
		d.putNumbered(50, 100, size)
		must(t, errors.Join(d.Prepare(), d.mergeAll()))
		if synctest.Wait(); len(received) == 0 || !slices.Equal(d.blobFiles(), received) {
			t.Errorf("the blob files are %q, want those of the snapshot, %q", d.blobFiles(), received)
		}
		if missing := d.checkNumbered(100, size); len(missing) > 0 {
			t.Errorf("missing keys: %q", missing)
		}
		d.delete("a")
		d.discardNumbered(0, 50)
		must(t, d.Reclaim(t.Context()))
		if synctest.Wait(); len(d.blobFiles()) > 0 || len(d.checkNumbered(100, size)) != 50 {
			t.Errorf("after the received values are deleted, the blob files are %q", d.blobFiles())
		}
	})
}

// The clock may have been set back, or the file may come from a member whose clock is ahead.
func TestReclaimRewritesABlobFileFromTheFuture(t *testing.T) {
	const size = 20_000
	opt := Options{FS: vfs.NewMem()}
	old := openBlobDriver(t, opt)
	old.putNumbered(0, 50, size)
	must(t, old.Close())
	synctest.Test(t, func(t *testing.T) { // its clock starts in the year 2000
		d := openDriver(t, opt)
		d.index = old.index
		d.discardNumbered(40, 50)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		must(t, d.Reclaim(ctx))
		d.expectSizes(40*size, 40*size)
	})
}

// The node replaces its snapshot once the size has settled. An earlier snapshot would keep the blob files on disk.
func TestIdleStoreFreesBlobFilesBeforeItsSizeSettles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, size = 200, 20_000
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpCreate && writesTable(op) {
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		}))
		d := openBlobDriver(t, Options{FS: disk, FlushBytes: 2 << 20})
		d.putNumbered(0, n, size)
		time.Sleep(time.Second)
		must(t, d.Reclaim(t.Context()))
		for i := 0; i < n; i += 10 {
			d.do(&pb.DeleteRangeRequest{Key: numberedKey(i + 1), RangeEnd: numberedKey(i + 10)})
		}
		d.compactAllBut(0)
		for range 10_000 {
			synctest.Wait()
			if got, settled := d.ImageBytes(); settled {
				if missing := d.checkNumbered(n, size); got > n*size/6 || len(missing) != n*9/10 {
					t.Errorf("the size has settled at %d bytes, for %d values", got, n-len(missing))
				}
				return
			}
			time.Sleep(time.Millisecond)
		}
		t.Error("the size does not settle")
	})
}

// Deleting a few large values writes few tombstones. The store must still free the values' space.
func TestIdleStoreFreesAFewLargeValuesAmongManySmallOnes(t *testing.T) {
	depth.NoRace(t)
	const large, size, small = 30, 200_000, 2000
	for name, discard := range map[string]func(*driver){
		"deleted": func(d *driver) { d.discardNumbered(0, large) },
		"deleted after a compaction": func(d *driver) {
			d.compactAllBut(0)
			must(d, d.Reclaim(d.Context()))
			d.discardNumbered(0, large)
		},
		"overwritten": func(d *driver) {
			d.putNumbered(0, large, 1)
			d.put("b", "")
			d.compactAllBut(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := openBlobDriver(t, Options{FS: vfs.NewMem(), FlushBytes: 2 << 20})
				d.putNumbered(0, large, size)
				d.putNumbered(large, large+small, 200)
				must(t, d.Reclaim(t.Context()))
				discard(d)
				time.Sleep(time.Minute)
				if total, used := d.Size(); total > large*size/4 {
					t.Errorf("the store takes %d bytes, of which %d are in use; want at most %d", total, used, large*size/4)
				}
			})
		})
	}
}

// openLargeStore returns a store that is hashed by way of a checkpoint, and the hash of its keys.
func openLargeStore(t *testing.T, disk vfs.FS) (*driver, KeysHash) {
	d := openBlobDriver(t, Options{FS: disk, CacheBytes: 64 << 20})
	d.putNumbered(0, 16, 300_000)
	want, err := d.HashKV(t.Context(), 0) // from the memtables
	must(t, errors.Join(err, d.Prepare()))
	return d, want
}

func (d *driver) expectHash(want KeysHash) {
	d.Helper()
	if got, err := d.HashKV(d.Context(), want.Revision); err != nil || got.Sum != want.Sum {
		d.Fatalf("hash %v, %v; want %v", got, err, want)
	}
}

func TestHashOfALargeStoreReadsACheckpoint(t *testing.T) {
	depth.NoRace(t)
	disk := vfs.NewMem()
	d, want := openLargeStore(t, disk)
	before := d.Stats().CacheBytes
	if d.expectHash(want); d.Stats().CacheBytes > before+100_000 {
		t.Errorf("the cache has grown from %d to %d bytes", before, d.Stats().CacheBytes)
	}

	must(t, errors.Join(disk.MkdirAll("snapshot", 0o755), d.Checkpoint("snapshot")))
	if info, err := InspectSnapshot(t.Context(), disk, "snapshot"); err != nil || info.Hash != want {
		t.Errorf("hash of the snapshot: %v, %v; want %v", info.Hash, err, want)
	}

	h := new(checksum)
	must(t, readToHash(t.Context(), d.Store, func(db *engine.Database, r pebble.Reader, st *engine.State) error {
		return errors.Join(d.Restore("snapshot", d.index), hashVersions(t.Context(), h, db, r, st.Current, st.Compacted))
	}))
	if h.sum != want.Sum {
		t.Errorf("hash during Restore: %d, want %d", h.sum, want.Sum)
	}
	must(t, d.Close())
	for dir, want := range map[string]int{"kv": 2, "snapshot": 1} {
		if names, _ := disk.List(dir); len(names) != want {
			t.Errorf("leftover files in %s: %v", dir, names)
		}
	}
}

func TestHashOfALargeStoreNeedsNoFreeSpace(t *testing.T) {
	depth.NoRace(t)
	for _, file := range []string{".sst", engine.TempPrefix} {
		t.Run(file, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var no atomic.Uintptr
				defer no.Store(0)
				d, want := openLargeStore(t, failingDisk(&no, func(op errorfs.Op) bool {
					return op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, file)
				}))
				d.put("unflushed", "")
				no.Store(uintptr(syscall.ENOSPC))
				defer time.AfterFunc(time.Minute, func() { no.Store(0) }).Stop()
				for range 10 { // Pebble blocks if several memtables wait for their flush
					d.expectHash(want)
				}
				if no.Load() == 0 {
					t.Error("a hash has waited for free space")
				}
			})
		})
	}
}
