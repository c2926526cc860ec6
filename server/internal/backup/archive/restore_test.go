package archive

import (
	"crypto/sha256"
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
)

func TestVerifyReadsTheRestoredStoreAndRemovesIt(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.put("/a/1", "1")
	c.put("/b/1", "1")
	f := c.full()
	c.put("/a/2", "1")
	c.put("/b/2", "1")
	c.ship()

	got := must(Verify(t.Context(), c, c.series(), Moment{}, t.TempDir(), ReadOptions{}))
	if want := must(c.store.HashKV(t.Context(), 0)); got.Hash != want || got.Keys != 4 {
		t.Errorf("got %+v; want 4 keys and the hash %+v", got, want)
	}
	for at, keys := range map[Moment]int64{{}: 2, {Seq: f.To.Seq}: 1} {
		if got := must(Verify(t.Context(), c, c.series(), at, t.TempDir(), ReadOptions{Prefix: []byte("/a/")})); got.Keys != keys {
			t.Errorf("%+v has %d keys with the prefix, want %d", at, got.Keys, keys)
		}
	}

	// A file that fits the disk is refused if it does not fit beside the reserve.
	usage, s := must(fsys.OS.Usage(t.TempDir())), c.series()
	s.Fulls[0].Size = int64(usage.Free - min(usage.Total/10, 1<<30, usage.Free)/4)
	if _, err := Verify(t.Context(), c, s, Moment{}, t.TempDir(), ReadOptions{}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}

	b := c.read(f)
	b[len(b)-sha256.Size-1] ^= 1
	c.write(f.Name, resealed(b))
	_, err := Verify(t.Context(), c, c.series(), Moment{Seq: f.To.Seq}, t.TempDir(), ReadOptions{})
	wantError(t, err, "damaged backup", "the restored keys have the hash")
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
		founding := kv.FoundingOptions{BumpRevision: kv.JumpLimit / 2, MarkCompacted: markCompacted}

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
