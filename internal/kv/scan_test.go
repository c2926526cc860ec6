package kv

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/race"
)

// blobReadsFS records how blob files are read.
type blobReadsFS struct {
	vfs.FS
	mu sync.Mutex
	blobReads
}

type blobReads struct {
	last         string // the file of the last read
	switches     int    // reads of another file than last
	bytes        int64
	random       bool    // a file was opened without the kernel's read-ahead
	prefetchEnds []int64 // offsets
}

func (fs *blobReadsFS) note(f func(*blobReads)) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f(&fs.blobReads)
}

// during returns the reads of f.
func (fs *blobReadsFS) during(f func()) (reads blobReads) {
	synctest.Wait()
	fs.note(func(r *blobReads) { *r = blobReads{} })
	f()
	fs.note(func(r *blobReads) { reads = *r })
	return reads
}

func (fs *blobReadsFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	fs.note(func(r *blobReads) { r.random = r.random || slices.Contains(opts, vfs.RandomReadsOption) })
	return recordedBlob{f, name, fs}, nil
}

type recordedBlob struct {
	vfs.File
	name string
	fs   *blobReadsFS
}

func (f recordedBlob) ReadAt(b []byte, off int64) (int, error) {
	f.fs.note(func(r *blobReads) {
		if r.bytes += int64(len(b)); r.last != f.name {
			r.last, r.switches = f.name, r.switches+1
		}
	})
	return f.File.ReadAt(b, off)
}

func (f recordedBlob) Prefetch(off, n int64) error {
	f.fs.note(func(r *blobReads) { r.prefetchEnds = append(r.prefetchEnds, off+n) })
	return nil
}

// Neighbouring keys have their values in different blob files, and the cache is too small to help.
func TestScansOfManyBlobFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files, keys = 12, 3000
		fs := &blobReadsFS{FS: vfs.NewMem()}
		d := openDriver(t, Options{FS: fs, CacheBytes: 1}, withBlobFiles, func(s *Store) { s.engine().NoMerging = true })
		format1 := openDriver(t, Options{FS: vfs.NewMem()})
		for _, d := range []*driver{d, format1} {
			for file := range files {
				for i := file; i < keys; i += files {
					size := 2000
					if i%7 == 0 {
						size = 100 // stays in the table
					}
					d.do(&pb.PutRequest{Key: numberedKey(i), Value: numberedValue(i, size)})
				}
				d.delete(string(numberedKey(file)))
				must(t, d.Prepare())
			}
		}
		want := format1.hashKV(0)
		backUp := func(ctx context.Context, v journal.View) error {
			_, err := v.Versions(ctx, func(etcdsnap.Change) error { return nil }, nil)
			return err
		}
		for name, scan := range map[string]func(){
			"list":   func() { d.get(all()) },
			"backup": func() { must(t, Journal{d.Store}.ViewForScan(t.Context(), backUp)) },
			"hash": func() {
				if got := d.hashKV(0); got != want {
					t.Errorf("the hash is %+v, but %+v in format 1", got, want)
				}
			},
		} {
			r := fs.during(scan)
			if size := int64(d.engine().Live().Metrics().BlobFiles.LiveSize); r.bytes < size/2 || r.bytes > size*11/10 {
				t.Errorf("the %s has read %d bytes of %d", name, r.bytes, size)
			}
			// A hash reads each file from its start to its end, so the kernel reads ahead without being asked.
			unaligned := slices.ContainsFunc(r.prefetchEnds, func(end int64) bool { return end%(128<<10) != 0 })
			if r.random || unaligned || name != "hash" && len(r.prefetchEnds) == 0 {
				t.Errorf("the %s lacks read-ahead: %+v", name, r)
			}
			if name == "hash" && r.switches > 2*files {
				t.Errorf("the hash has moved to another blob file %d times", r.switches)
			}
		}
	})
}

// A new buffer for each block would cost a third of a hash's CPU time.
func TestHashReusesItsBuffers(t *testing.T) {
	if race.Enabled {
		t.Skip("under the race detector, a sync.Pool drops buffers at random")
	}
	synctest.Test(t, func(t *testing.T) {
		const keys, size = 1000, 20_000
		d := openDriver(t, Options{FS: vfs.NewMem(), CacheBytes: 1}, withBlobFiles, func(s *Store) { s.engine().NoMerging = true })
		for i := range keys {
			d.do(&pb.PutRequest{Key: numberedKey(i), Value: numberedValue(i, size)})
		}
		must(t, d.Prepare())
		synctest.Wait()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		d.hashKV(0)
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > keys*size/4 {
			t.Errorf("hashing %d bytes has allocated %d", keys*size, n)
		}
	})
}
