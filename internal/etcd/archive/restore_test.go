package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
)

func TestRestoresOfOneStateCanFoundAClusterTogether(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.work(5)
	c.ship()
	want := c.put("a", "1")
	newer := c.full()
	c.put("a", "2")
	c.ship()
	backupID := func(s *Series, at Moment, opt RestoreOptions) string {
		t.Helper()
		out, _, err := Restore(t.Context(), c, s, at, t.TempDir(), opt)
		if err != nil {
			t.Fatal(err)
		}
		return out.Backup
	}
	all, at := c.series(), Moment{Revision: want.Revision}
	older := all.Without(func(name string) bool { return name == newer.Name })
	ids := []string{
		backupID(all, at, RestoreOptions{}),
		backupID(all, Moment{}, RestoreOptions{}),
		backupID(all, at, RestoreOptions{BumpRevision: all.Bump()}),
		backupID(all, at, RestoreOptions{MarkCompacted: true}),
	}
	if id := backupID(older, Moment{Time: want.Time}, RestoreOptions{}); id != ids[0] {
		t.Errorf("the same state from another full backup has the ID %s, not %s", id, ids[0])
	}
	if slices.Sort(ids); len(slices.Compact(ids)) != 4 {
		t.Errorf("different states have the same ID: %q", ids)
	}
}

func TestRestoreStartsAgainIfItEndsEarlierThanPredicted(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	want := c.put("a", "1")
	c.put("a", "2")
	c.view(func(v journal.View) { // the file's Time is before its entries
		c.trim(must(WriteChanges(t.Context(), c, v, ChangesOptions{WriteOptions: c.opt, Until: epoch, Now: c.tick()})))
	})
	for range 2 {
		c.now = epoch
		c.put("a", "slow clock")
		c.ship()
	}
	c.now = epoch.Add(time.Hour)
	c.ship()
	s := c.series()
	at := Moment{Time: want.Time.Add(time.Second)}
	x := must(prepare(t.Context(), c, s, at, ReadOptions{}))
	if must(x.predict(t.Context())).Position == want.Position {
		t.Fatal("the prediction is right, so this test shows nothing")
	}
	byTime, got, err := Restore(t.Context(), c, s, at, t.TempDir(), RestoreOptions{})
	bySeq, _, _ := Restore(t.Context(), c, s, Moment{Seq: want.Position.Seq}, t.TempDir(), RestoreOptions{})
	if err != nil || got.Position != want.Position || byTime.Backup != bySeq.Backup {
		t.Errorf("got %+v with the ID %s, %v; want %+v with the ID %s", got, byTime.Backup, err, want, bySeq.Backup)
	}
}

func TestAFailedRestoreLeavesNothingAndCanBeRepeated(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.work(10)
	f := c.full()
	dir := filepath.Join(t.TempDir(), "data")
	restore := func(ctx context.Context, s *Series, progress func(int)) error {
		_, _, err := Restore(ctx, c, s, Moment{}, dir, RestoreOptions{ReadOptions: ReadOptions{Progress: progress}})
		return err
	}
	fails := func(err, want error) {
		t.Helper()
		if _, statErr := os.Stat(dir); !errors.Is(err, want) || !errors.Is(statErr, fs.ErrNotExist) {
			t.Errorf("got %v, and %v for the directory; want %v and no directory", err, statErr, want)
		}
	}
	ctx, interrupt := context.WithCancel(t.Context())
	fails(restore(ctx, c.series(), func(int) { interrupt() }), context.Canceled)

	huge := c.series()
	huge.Fulls[0].Size = 1 << 60
	fails(restore(t.Context(), huge, func(int) { t.Error("the restore has begun") }), syscall.ENOSPC)

	c.damage(f)
	fails(restore(t.Context(), c.series(), nil), ErrDamaged)
	c.damage(f) // flips the bit back

	var percents []int
	if err := restore(t.Context(), c.series(), func(p int) { percents = append(percents, p) }); err != nil {
		t.Fatal(err)
	}
	if !slices.IsSorted(percents) || percents[len(percents)-1] != 100 {
		t.Errorf("the progress was %v", percents)
	}
	if err := restore(t.Context(), c.series(), nil); !errors.Is(err, muster.ErrData) {
		t.Errorf("a restore over a node: got %v, want ErrData", err)
	}
}

func TestVerifyReadsTheRestoredStoreAndRemovesIt(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.put("/a/1", "1")
	c.put("/b/1", "1")
	f := c.full()
	c.put("/a/2", "1")
	c.put("/b/2", "1")
	c.ship()
	scratch := t.TempDir()

	got := must(Verify(t.Context(), c, c.series(), Moment{}, scratch, ReadOptions{}))
	if want := must(c.store.HashKV(t.Context(), 0)); got.Hash != want || got.Keys != 4 {
		t.Errorf("got %+v; want 4 keys and the hash %+v", got, want)
	}
	for at, keys := range map[Moment]int64{{}: 2, {Seq: f.To.Seq}: 1} {
		if got := must(Verify(t.Context(), c, c.series(), at, scratch, ReadOptions{Prefix: []byte("/a/")})); got.Keys != keys {
			t.Errorf("%+v has %d keys with the prefix, want %d", at, got.Keys, keys)
		}
	}

	// A file that fits the disk is refused if it does not fit beside the reserve.
	usage, s := must(fsys.OS.Usage(scratch)), c.series()
	s.Fulls[0].Size = int64(usage.Free - min(usage.Total/10, 1<<30, usage.Free)/4)
	if _, err := Verify(t.Context(), c, s, Moment{}, scratch, ReadOptions{}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}

	b := c.read(f)
	b[len(b)-sha256.Size-1] ^= 1
	c.write(f.Name, resealed(b))
	_, err := Verify(t.Context(), c, c.series(), Moment{Seq: f.To.Seq}, scratch, ReadOptions{})
	wantError(t, err, "damaged backup", "the restored keys have the hash")

	if left := must(os.ReadDir(scratch)); len(left) > 0 {
		t.Errorf("Verify has left %v", left)
	}
}

// A bump leaves a hole in the revisions of the new cluster, whose own backups must cope with it.
func TestARestoredClusterCanBeBackedUpAndRestored(t *testing.T) {
	for _, markCompacted := range []bool{false, true} {
		old := newCluster(t, newFolder(t), 1)
		old.work(20)
		old.full()
		old.work(20)
		old.ship()
		image := t.TempDir()
		must(Extract(t.Context(), old, old.series(), Moment{}, image, ReadOptions{}))
		founding := kv.FoundingOptions{BumpRevision: old.series().Bump(), MarkCompacted: markCompacted}

		c := newCluster(t, newFolder(t), 2)
		c.index, c.history = must(kv.PrepareFounding(vfs.Default, image, founding)), nil
		must(0, c.store.Restore(image, c.index))
		c.command(journal.Command{Seed: 2})
		c.full()
		c.work(20)
		c.ship()
		for i := 0; i < len(c.history); i += 4 {
			c.restores(Moment{Seq: c.history[i].Position.Seq}, c.history[i])
		}
	}
}
