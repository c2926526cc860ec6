package backups_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// damageSilently changes a byte of a file, but neither its size nor its time.
func (c *cluster) damageSilently(name string) {
	c.t.Helper()
	name = filepath.Join(c.dir, name)
	info, err := os.Stat(name)
	c.check(err)
	content, err := os.ReadFile(name)
	c.check(err)
	content[len(content)/2]++
	c.check(os.WriteFile(name, content, 0o600))
	c.check(os.Chtimes(name, info.ModTime(), info.ModTime()))
}

func TestThePartsOfADamagedMergedFileStay(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		_, s := c.useBucket()
		s.Grace = "20s"
		name := c.set(s).Series
		for i := range 20 {
			c.awaitShipped(c.put(fmt.Sprint(i), ""))
		}
		c.now()
		c.awaitListing("few files", func(l backups.Listing) bool { return l.ChangeFiles < 5 })
		_, series := c.series(c.dir, name)
		c.damageSilently(series.Changes[slices.IndexFunc(series.Changes, func(f archive.File) bool { return f.Merged })].Name)
		time.Sleep(time.Minute)
		_, err := c.restore(name, 19)
		c.check(err)
		c.await("the damage", func(st backups.Status) bool { return !st.OK })
	})
}

func TestDamageOfAnExpiredFileIsReportedWhenItIsKeptAgain(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		_, s := c.useBucket()
		s.Keep = "1s"
		first := c.set(s).LastFull.Name
		c.takeFulls(3)
		c.awaitListing("expired files", func(l backups.Listing) bool { return l.Fulls[0].Expired })
		c.damageSilently(first)
		c.verify()
		s.Keep = "1d"
		_, err := c.client().Set(c.context(), s)
		c.check(err)
		c.await("the damage", func(st backups.Status) bool { return strings.Contains(fmt.Sprint(st.Problems), first) })
	})
}

func TestDamageIsReportedAgainAfterAReturnToTheTarget(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		first := c.set(s).LastFull.Name
		c.takeFulls(1)
		c.damageSilently(first)
		c.verify()
		s.Location = t.TempDir()
		c.set(s)
		_, err := c.client().Set(c.context(), c.settings())
		c.check(err)
		if job := c.verify(); !strings.Contains(job.Error, first) {
			t.Errorf("verify: %+v", job)
		}
	})
}

// Only the catalog tells a restore the names of the holds.
func TestALostCatalogIsWrittenAgain(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		name := c.set(c.settings()).Series
		for hold, lose := range map[string]func(string){
			"deleted": func(file string) { c.check(os.Remove(filepath.Join(c.dir, file))) },
			"damaged": c.damageSilently,
		} {
			time.Sleep(20 * time.Second)
			_, err := c.client().Hold(c.context(), archive.Hold{Name: hold})
			c.check(err)
			time.Sleep(20 * time.Second)
			_, series := c.series(c.dir, name)
			lose(series.Catalogs[0].NameIn(name))
			if hold == "damaged" {
				c.verify()
			}
			time.Sleep(20 * time.Second)
			_, series = c.series(c.dir, name)
			if _, ok := series.Hold(hold); !ok {
				t.Errorf("the %s catalog was not replaced", hold)
			}
		}
	})
}

func TestAHoldThatNoCatalogHasOutlivesANewNameOfTheTarget(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		s.Keep, s.Grace = "1s", "0s"
		first := c.set(s).LastFull.Name
		b.setFault(func(_ context.Context, kind, name string) error {
			if kind == "put" && strings.Contains(name, "/catalog/") {
				return os.ErrPermission
			}
			return nil
		})
		_, err := c.client().Hold(c.context(), archive.Hold{Name: "empty"})
		c.check(err)
		c.put("later", "")
		s.Location = c.dir
		c.set(s)
		c.awaitDeleted(c.takeFulls(4)[0])
		if !c.exists(first) {
			t.Error("the held backup was deleted")
		}
	})
}

func TestVerifyFailsWhileAHoldCannotBeRestored(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		first := c.set(s).LastFull.Name
		_, err := c.client().Hold(c.context(), archive.Hold{Name: "precious"})
		c.check(err)
		c.takeFulls(1)
		c.check(os.Remove(filepath.Join(c.dir, first)))
		c.verify()
		c.stop(0)
		time.Sleep(48 * time.Hour) // other reports of missing files end after the first period of the retention
		c.start(0)
		c.now()
		if job := c.verify(); job.Error == "" {
			t.Errorf("verify: %+v", job)
		}
		_, err = c.client().Release(c.context(), "precious")
		c.check(err)
		c.awaitOK()
	})
}
