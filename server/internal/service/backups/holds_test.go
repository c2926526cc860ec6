package backups_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// Each file arrives in a maintenance pass of its own, and has expired long before the hold is complete.
func TestAHoldOutlivesASlowCopyToANewTarget(t *testing.T) {
	depth.Slow(t)
	for _, backward := range []bool{false, true} {
		t.Run(fmt.Sprint("backward=", backward), func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				s, old := c.settings(), c.dir
				series := c.set(s).Series
				revision := c.put("held", "")
				c.takeFulls(1)
				point, err := c.restore(series, revision)
				c.check(err)
				_, err = c.client().Hold(c.context(), archive.Hold{Name: "h", Position: point.Position.Seq})
				c.check(err)
				dir, files := c.series(old, series)
				latest := archive.CatalogID{Generation: 500, Writer: files.Catalogs[0].Writer} // as after a long use
				c.dir = t.TempDir()
				s.Location, s.Keep, s.Grace = c.dir, "1s", "0s"
				c.change(s)
				c.takeFulls(3)
				c.awaitReason(reasoncode.BackupDamaged)
				c.check(archive.WriteCatalog(c.context(), dir, series, latest, files.Catalog))
				all, err := dir.List(c.context(), series)
				c.check(err)
				if backward {
					slices.Reverse(all)
				}
				for _, f := range all {
					to := filepath.Join(c.dir, f.Name)
					c.check(os.MkdirAll(filepath.Dir(to), 0o700))
					c.check(os.Rename(filepath.Join(old, f.Name), to))
					c.verify()
					time.Sleep(time.Second)
				}
				if st := c.awaitOK(); st.Series != series || len(st.Holds) != 1 {
					t.Errorf("%+v", st)
				}
				_, err = c.restore(series, revision)
				c.check(err)
			})
		})
	}
}

func TestALostHoldIsReported(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		st := c.set(c.settings())
		_, err := c.client().Hold(c.context(), archive.Hold{Name: "precious"})
		c.check(err)
		c.takeFulls(1)
		_, err = c.client().Off(c.context())
		c.check(err)
		time.Sleep(time.Second)
		c.check(os.Remove(filepath.Join(c.dir, st.LastFull.Name)))
		c.check(os.RemoveAll(filepath.Join(c.dir, st.Series, "catalog")))
		c.change(c.settings())
		c.awaitReason(reasoncode.BackupDamaged)
		_, err = c.client().Dismiss(c.context())
		c.check(err)
		if job := c.verify(); !strings.Contains(job.Error, "precious") {
			t.Errorf("verify: %+v", job)
		}
		_, err = c.client().Release(c.context(), "precious")
		c.check(err)
		c.awaitOK()
	})
}

func TestASeriesIsNotBegunAgainBelowAnEmptyMountPoint(t *testing.T) {
	depth.Slow(t)
	for name, meanwhile := range map[string]func(*cluster){
		"off": func(c *cluster) {
			_, err := c.client().Off(c.context())
			c.check(err)
		},
		"another target": func(c *cluster) {
			s := c.settings()
			s.Location = c.t.TempDir()
			c.set(s)
		},
		"re-formed": func(c *cluster) {
			c.stop(0)
			_, err := muster.ForceNew(c.configs[0].Node.DataDir, muster.ForceNewOptions{KeepRevisions: true})
			c.check(err)
			c.start(0)
		},
		"new member": func(c *cluster) {
			cfg := c.configs[0]
			n := &cfg.Node
			n.Name, n.DataDir, n.Single, n.Seeds = "n2", c.t.TempDir(), false, []string{n.PeerListen}
			cfg.Listen, n.PeerListen = bubble.FreeAddr(c.t), bubble.FreeAddr(c.t)
			c.configs, c.servers = append(c.configs, cfg), append(c.servers, nil)
			c.start(1)
			c.check(c.servers[1].Ready(c.context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				series := c.set(c.settings()).Series
				c.takeTargetAway()
				c.check(os.Mkdir(c.dir, 0o700))
				meanwhile(c)
				changed, err := c.client().Set(c.context(), c.settings())
				time.Sleep(10 * time.Second)
				if files, _ := os.ReadDir(c.dir); len(files) > 0 || !strings.Contains(fmt.Sprint(changed, err), "mount its disk") {
					t.Fatalf("the directory has %v after %+v, %v", files, changed, err)
				}
				c.check(os.Mkdir(filepath.Join(c.dir, series), 0o700)) // the files are lost for good
				c.change(c.settings())
				if job := c.now(); job.Error != "" {
					t.Error(job.Error)
				}
			})
		})
	}
}
