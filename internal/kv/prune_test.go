package kv

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// churn overwrites one key and moves a queue forward n times, with values that can't be compressed.
func (d *driver) churn(n, size int) {
	for range n {
		value := make([]byte, size)
		rand.Read(value)
		d.do(&pb.PutRequest{Key: []byte("same"), Value: value[:size/2]})
		d.do(&pb.DeleteRangeRequest{Key: []byte("queue/"), RangeEnd: []byte("queue0")})
		d.do(&pb.PutRequest{Key: fmt.Append(nil, "queue/", d.index), Value: value[size/2:]})
	}
}

func (d *driver) compactAllBut(keep int64) {
	current, _ := d.Revision()
	d.do(&pb.CompactionRequest{Revision: current - keep})
}

// expectImage checks that the snapshot in dir has the content of d in at most limit bytes, and that its history
// can be purged.
func (d *driver) expectImage(fs vfs.FS, dir string, opt FoundingOptions, limit int64) {
	d.Helper()
	disk := vfs.NewMem()
	_, err := vfs.Clone(fs, disk, dir, "image")
	must(d, err)
	index, err := PrepareFounding(disk, "image", opt)
	must(d, err)
	must(d, ReadSnapshot(disk, "image", func(s *Store) error {
		if size := max(s.Files().Bytes, s.Used()); size > limit {
			d.Errorf("the restored store has %d bytes, want at most %d", size, limit)
		}
		return nil
	}))
	restored := openDriver(d.TB, smallOptions(disk))
	must(d, restored.Restore("image", index))
	got, err := restored.HashKV(d.Context(), 0)
	must(d, err)
	if want, err := d.HashKV(d.Context(), 0); err != nil || got != want {
		d.Errorf("the restored store has the hash %v, want %v (%v)", got, want, err)
	}
	restored.index = index
	restored.put("last", "")
	must(d, restored.compactAndPurge(got.Revision+1))
	if left := versions(d.TB, restored.Store); len(left) != 3 {
		d.Errorf("%d versions are left of 3 keys", len(left))
	}
}

func TestLoadNeedsNoRoomForCompactedHistory(t *testing.T) {
	depth.Slow(t)
	for _, noHistory := range []bool{false, true} {
		d := newDriver(t)
		d.setJournal(journal.Command{On: true})
		if d.churn(3, 10_000); noHistory {
			d.churn(100, 10_000)
		}
		b := takeFullBackup(t, d.Store)
		for range 40 {
			if d.churn(5, 10_000); !noHistory {
				d.compactAllBut(4)
			}
		}
		b.entries = readEntries(t, d.Store, b.seq)
		disk := crashfs.New()
		if noHistory {
			d.compactAllBut(0)
		}
		// The changes are sorted in one file. The total size would depend on how soon Pebble deletes old tables.
		disk.SetHook(func(op crashfs.Op) error {
			if op.Offset > 200_000 {
				return fmt.Errorf("a file has grown to %d bytes: %v", op.Offset, op)
			}
			return nil
		})
		must(t, loadWith(fsys.NewContext(t.Context(), disk), "/loaded", noHistory, bulk.Scratch{FileBytes: 64 << 10}, b.fill))
		d.expectImage(disk.Pebble(), "/loaded", FoundingOptions{}, 40_000)
	}
}

func TestMarkCompactedRemovesTheHistoryOfASnapshot(t *testing.T) {
	depth.Slow(t)
	d := newDriver(t)
	d.churn(100, 200_000)
	file, plain, compacted := exportFile(t, d.Store), t.TempDir(), t.TempDir()
	d.compactAllBut(0)
	must(t, Import(t.Context(), file, plain, false, nil))
	d.expectImage(vfs.Default, plain, FoundingOptions{MarkCompacted: true}, 250_000)
	must(t, Import(t.Context(), file, compacted, true, nil))
	d.expectImage(vfs.Default, compacted, FoundingOptions{}, 250_000)
}

// Each step of Prune leaves virtual tables, whose share of a blob file Pebble can only estimate.
func TestPruneInSmallStepsKeepsTheValuesOfBlobFiles(t *testing.T) {
	d := openBlobDriver(t, Options{FS: vfs.NewMem()})
	for range 3 {
		d.putNumbered(0, 40, 2000)
		must(t, d.Prepare())
	}
	current, _ := d.Revision()
	must(t, d.Close())
	before, e := d.blobFiles(), newTemporary(d.opt.FS).engine()
	e.NoMerging = true
	must(t, e.WithDatabase("kv", engine.FirstDB, func(db *engine.Database) error {
		return e.Prune(t.Context(), db, current, 10_000)
	}))
	if after := d.blobFiles(); len(before) == 0 || len(after) > 0 {
		t.Errorf("of the blob files %v, %v are left", before, after)
	}
	d.reopen(nil)
	if missing := d.checkNumbered(40, 2000); len(missing) > 0 {
		t.Errorf("lost keys: %v", missing)
	}
}

// The measurement must not depend on how well the history compresses, nor on when it leaves the tables.
func TestUsedLeavesOutExactlyTheHeldHistory(t *testing.T) {
	depth.NoRace(t)
	checkHeldHistory(t, newDriver(t))
	d := openDriver(t, smallOptions(vfs.NewMem()), withBlobFiles)
	if checkHeldHistory(t, d); len(d.blobFiles()) == 0 {
		t.Error("the store has no blob files")
	}
}

func checkHeldHistory(t *testing.T, d *driver) {
	d.setJournal(journal.Command{On: true})
	for range 20 {
		d.do(&pb.PutRequest{Key: []byte("same"), Value: make([]byte, 100_000)})
	}
	d.churn(10, 100_000)
	d.compactAllBut(0)
	expect := func(used, held int64) {
		t.Helper()
		if u, h := d.Used(), d.Journal().Held(); u < used || u > used*5/4 || h < held || h > held*5/4 {
			t.Errorf("%d bytes are used and %d held, want about %d and %d", u, h, used, held)
		}
	}
	_, err := d.Journal().MeasureContent(t.Context())
	must(t, err)
	expect(100_000, 900_000)
	d.churn(1, 100_000)
	must(t, d.Prepare())
	expect(200_000, 890_000)
	d.setJournal(journal.Command{On: true, Trim: d.Journal().State().End.Seq})
	must(t, d.Reclaim(t.Context()))
	expect(200_000, 0)
}
