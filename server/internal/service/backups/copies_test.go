package backups_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// copyDisk returns a copy of the data directory of a stopped member.
func (c *cluster) copyDisk(i int) string {
	copied := filepath.Join(c.t.TempDir(), "copy")
	c.check(os.CopyFS(copied, os.DirFS(c.configs[i].Node.DataDir)))
	return copied
}

func (c *cluster) awaitOtherSeries(than string) {
	c.t.Helper()
	c.await("a new series", func(st backups.Status) bool { return st.OK && st.Series != than && len(st.Notes) == 1 })
}

func (c *cluster) wantSeries(want string) {
	c.t.Helper()
	c.now()
	if job, st := c.verify(), c.awaitOK(); job.Error != "" || st.Series != want {
		c.t.Errorf("the series is %s, with the error %q; want %s", st.Series, job.Error, want)
	}
}

func TestACopyThatStartsFirstLeavesTheSeriesToTheOriginal(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		series, original := c.set(c.settings()).Series, c.configs[0].Node.DataDir
		c.stop(0)
		c.configs[0].Node.DataDir = c.copyDisk(0)
		c.start(0)
		c.put("copy", "")
		c.awaitOtherSeries(series)
		c.stop(0)
		c.configs[0].Node.DataDir = original + ".renamed"
		c.check(os.Rename(original, original+".renamed"))
		c.start(0)
		c.wantSeries(series)
	})
}

func TestMembersThatMoveOneByOneKeepTheirSeries(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		series := c.set(c.settings()).Series
		for i := range 3 {
			c.stop(i)
			c.configs[i].Node.DataDir = c.copyDisk(i)
			c.start(i)
			time.Sleep(20 * time.Second)
		}
		c.wantSeries(series)
	})
}

// A clone has the same path as the original, and neither has written a key.
func TestAnIdleCloneStartsItsOwnSeries(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		series, dir := c.set(c.settings()).Series, c.configs[0].Node.DataDir
		c.stop(0)
		clone := c.copyDisk(0)
		c.start(0)
		c.wantSeries(series)
		c.stop(0)
		c.check(os.RemoveAll(dir))
		c.check(os.Rename(clone, dir))
		c.start(0)
		c.awaitOtherSeries(series)
	})
}

func TestARunningClusterMakesItsCloneLeaveToo(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		name := c.set(c.settings()).Series
		c.verify()
		dir, before := c.series(c.dir, name)
		clone := archive.CatalogID{Generation: before.Catalogs[0].Generation + 10, Writer: archive.NewWriter()}
		c.check(archive.WriteCatalog(c.context(), dir, name, clone, before.Catalog))
		c.awaitOtherSeries(name)
		_, after := c.series(c.dir, name)
		if last := after.Catalogs[0].Writer; last == clone.Writer || last == before.Catalogs[0].Writer {
			t.Errorf("the clone knows the writer of the newest of the catalogs %+v", after.Catalogs)
		}
	})
}

// Another machine may mount the same target in another place.
func TestACopyWithAnotherNameForTheTargetStartsItsOwnSeries(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		_, s := c.useBucket()
		series := c.set(s).Series
		c.stop(0)
		c.configs[0].Node.DataDir, c.configs[0].Backup.To = c.copyDisk(0), c.dir
		c.start(0)
		c.awaitOtherSeries(series)
	})
}
