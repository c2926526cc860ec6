package kv

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// foundFrom returns a store of the same format as d, with the content of the snapshot "image" on d's disk.
func (d *driver) foundFrom(t *testing.T) *driver {
	disk := vfs.NewMem()
	_, err := vfs.Clone(d.opt.FS, disk, "image", "image")
	must(t, err)
	next := openDriver(t, Options{FS: disk})
	next.setBlobFiles(d.opt.BlobFiles)
	must(t, next.Restore("image", d.index))
	next.index = d.index
	return next
}

func (d *driver) saveImage() {
	must(d, d.opt.FS.MkdirAll("image", 0o755))
	must(d, d.Checkpoint("image"))
}

// expectSize waits a little without writing, and checks that the store is not much larger than want bytes.
func (d *driver) expectSize(want int64) {
	d.Helper()
	time.Sleep(10 * time.Second)
	if total, used := d.Size(); used > want*8/7 || d.Files().Bytes > want*4/3 {
		d.Errorf("%d of %d bytes are in use, want about %d", used, total, want)
	}
}

// purgeWithoutMerge compacts all history and purges it. An open Pebble snapshot postpones the merge until release is called.
func (d *driver) purgeWithoutMerge() (release func()) {
	snapshot := d.engine().Live().DB.NewSnapshot()
	d.compactAllBut(0)
	must(d, d.Purged(d.Context()))
	time.Sleep(5 * time.Second)
	return func() { must(d, snapshot.Close()) }
}

func TestSpaceComesBackAfterACompaction(t *testing.T) {
	// Each function compacts all history, and returns the store that must then shrink.
	histories := map[string]func(*testing.T, *driver) *driver{
		"written": func(_ *testing.T, d *driver) *driver {
			d.compactAllBut(0)
			return d
		},
		"switched to format 2": func(_ *testing.T, d *driver) *driver {
			d.setBlobFiles(true)
			d.compactAllBut(0)
			return d
		},
		"restarted before the compaction": func(_ *testing.T, d *driver) *driver {
			d.reopen(nil)
			d.compactAllBut(0)
			return d
		},
		"restarted after the purge": func(_ *testing.T, d *driver) *driver {
			d.purgeWithoutMerge()()
			d.reopen(nil)
			return d
		},
		"received after the purge": func(t *testing.T, d *driver) *driver {
			defer d.purgeWithoutMerge()()
			d.saveImage()
			return d.foundFrom(t)
		},
		"read during the purge": func(_ *testing.T, d *driver) *driver {
			d.purgeWithoutMerge()()
			return d
		},
		"compacted in small steps": func(_ *testing.T, d *driver) *driver {
			for keep := int64(d.index); keep >= 0; keep -= min(max(keep, 1), int64(d.index)/40) {
				current, _ := d.Revision()
				d.do(&pb.CompactionRequest{Revision: current - keep})
				time.Sleep(2 * time.Second)
			}
			time.Sleep(20 * time.Second) // small compactions share a merge
			return d
		},
		"imported": func(t *testing.T, d *driver) *driver {
			data, err := readExport(d.Export(t.Context(), etcdsnap.Note{}, nil))
			must(t, err)
			file := filepath.Join(t.TempDir(), "db")
			must(t, os.WriteFile(file, data, 0o600))
			imported := importFile(t, file, FoundingOptions{})
			imported.setBlobFiles(d.opt.BlobFiles)
			imported.compactAllBut(0)
			return imported
		},
	}
	for name, history := range histories {
		for _, size := range []int{400, 900, 8000} {
			for _, format2 := range []bool{false, true} {
				if format2 && size < engine.SeparatedValue {
					continue
				}
				t.Run(fmt.Sprintf("%s/%d bytes/format 2 %t", name, size, format2), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						d, keys := openDriver(t, Options{FS: vfs.NewMem()}), 400_000/size
						d.setBlobFiles(format2)
						d.putNumbered(0, keys, size)
						time.Sleep(time.Second) // the index is built
						must(t, d.Reclaim(t.Context()))
						want := d.Used()
						d.putNumbered(0, keys, size)
						must(t, d.Reclaim(t.Context()))
						d = history(t, d)
						d.expectSize(want)
						d.checkNumbered(keys, size)
					})
				})
			}
		}
	}
}

// The number of deleted keys says little about their size, and the average compression ratio little about theirs.
func TestSpaceOfAFewLargeValuesComesBack(t *testing.T) {
	for _, format2 := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := openDriver(t, Options{FS: vfs.NewMem()})
			d.setBlobFiles(format2)
			for i := range 2000 {
				d.do(&pb.PutRequest{Key: fmt.Append(nil, "zeros", i), Value: make([]byte, 10_000)})
			}
			time.Sleep(time.Second)
			must(t, d.Reclaim(t.Context()))
			want := d.Used()
			d.putNumbered(0, 3, 100_000)
			must(t, d.Reclaim(t.Context()))
			d.discardNumbered(0, 3)
			d.expectSize(want)
		})
	}
}

// A merge during a long read must keep the deleted versions, and moves them to the last level with their tombstones.
func TestSpaceComesBackAfterAMergeDuringARead(t *testing.T) {
	for _, format2 := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := openDriver(t, Options{FS: vfs.NewMem()})
			d.setBlobFiles(format2)
			d.putNumbered(0, 200, 600)
			time.Sleep(time.Second)
			must(t, d.Reclaim(t.Context()))
			want := d.Used()
			d.putNumbered(200, 203, 500_000)
			must(t, d.Reclaim(t.Context()))
			snapshot := d.engine().Live().DB.NewSnapshot()
			d.discardNumbered(200, 203)
			must(t, d.Purged(t.Context()))
			must(t, d.mergeAll())
			must(t, snapshot.Close())
			d.expectSize(want)
			if missing := d.checkNumbered(200, 600); len(missing) > 0 {
				t.Errorf("the keys %q are missing", missing)
			}
		})
	}
}

// Similar versions of a key compress well next to each other, but not in different files. The quota must count their real
// size, whatever the backups do.
func TestMeasurementDoesNotHideReadableVersions(t *testing.T) {
	for _, c := range []struct {
		backups string
		size    int
	}{{"never on", 2000}, {"never on", 900}, {"on", 2000}, {"on", 900}, {"off again", 2000}, {"holding history", 2000}} {
		t.Run(fmt.Sprintf("backups %s/%d bytes", c.backups, c.size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := openDriver(t, Options{FS: vfs.NewMem()})
				d.setBlobFiles(true)
				if c.backups != "never on" {
					d.setJournal(journal.Command{On: true})
				}
				if c.backups == "off again" {
					d.setJournal(journal.Command{})
				}
				for i := range 6 {
					if d.putNumbered(0, 100, c.size); i == 0 && c.backups != "on" {
						d.compactAllBut(0)
					}
					time.Sleep(time.Second)
					must(t, d.Prepare())
				}
				wantTotal, wantUsed := d.Size()
				content, err := d.Journal().MeasureContent(t.Context())
				must(t, err)
				if total, used := d.Size(); total < wantTotal*9/10 || min(used, content) < wantUsed*9/10 {
					t.Errorf("%d bytes are measured, and %d of %d are in use; before it were %d of %d", content, used, total, wantUsed, wantTotal)
				}
			})
		})
	}
}

// Requests are admitted while a large store is measured, so the result must stay known for as long as it is true.
func TestMeasurementIsALowerBoundUntilTheNextCompaction(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	d.putNumbered(0, 100, 500)
	content, err := d.Journal().MeasureContent(t.Context())
	must(t, err)
	if d.put("more", ""); content == 0 || d.Journal().MinContent() != content {
		t.Errorf("the lower bound is %d after a measurement of %d bytes", d.Journal().MinContent(), content)
	}
	if d.discardNumbered(0, 100); d.Journal().MinContent() != 0 {
		t.Errorf("the lower bound is %d after a compaction", d.Journal().MinContent())
	}
}

// The tombstones of earlier releases don't record a size.
func TestSpaceComesBackAfterThePurgeOfAnEarlierRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, size = 100, 8000
		d := openDriver(t, Options{FS: vfs.NewMem()})
		d.compactAllBut(0)
		d.putNumbered(0, keys, size)
		time.Sleep(time.Second)
		must(t, d.Reclaim(t.Context()))
		for i := range keys / 2 {
			key := mvcc.AppendSuffix(mvcc.AppendPrefix(nil, numberedKey(i)), mvcc.Revision{Main: int64(i + 2)})
			must(t, d.engine().Live().DB.Delete(key, pebble.NoSync))
		}
		d.reopen(nil)
		d.expectSize(keys / 2 * size)
	})
}

// Kubernetes compacts every five minutes. That must not rewrite a large store each time.
func TestSmallCompactionRewritesNothing(t *testing.T) {
	for _, format2 := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := openDriver(t, Options{FS: vfs.NewMem()})
			d.setBlobFiles(format2)
			d.putNumbered(0, 200, 8000)
			time.Sleep(time.Second)
			must(t, d.Reclaim(t.Context()))
			before := d.Files().Rewrites
			d.putNumbered(0, 5, 8000)
			d.compactAllBut(0)
			time.Sleep(time.Minute)
			if n := d.Files().Rewrites - before; n > 0 {
				t.Errorf("format 2 %t: %d merges", format2, n)
			}
			if _, settled := d.ImageBytes(); !settled {
				t.Errorf("format 2 %t: the store's size has not settled", format2)
			}
		})
	}
}

// A merge rewrites all tables of a small store. The new tables are not in the block cache, so the next commands must
// read from the disk. That must not happen after every small compaction.
func TestFrequentSmallCompactionsShareAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := openDriver(t, Options{FS: vfs.NewMem()})
		flushesInAMinute := func(valueBytes int) int64 {
			before := d.engine().Live().DB.Metrics().Flush.Count
			for range 30 {
				d.putNumbered(0, 10, valueBytes)
				d.compactAllBut(0)
				time.Sleep(2 * time.Second)
			}
			return d.engine().Live().DB.Metrics().Flush.Count - before
		}
		if n := flushesInAMinute(1000); n > 8 {
			t.Errorf("small compactions cause %d flushes in a minute", n)
		}
		time.Sleep(30 * time.Second)
		d.expectSize(15_000)
		if n := flushesInAMinute(200_000); n < 29 {
			t.Errorf("large compactions cause only %d flushes in a minute", n)
		}
	})
}
