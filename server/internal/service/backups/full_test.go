package backups_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestUnchangedStoreKeepsItsFullBackup(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		c.put("a", "")
		s := c.settings()
		s.Every, s.Keep, s.MaxLoss = "10s", "1m", "10s"
		last := c.set(s).LastFull
		expect := func(when string, newFile bool) {
			t.Helper()
			next := c.await("anything", func(backups.Status) bool { return true }).LastFull
			if (next.Name != last.Name) != newFile || !next.Time.After(last.Time) {
				t.Fatalf("%s, the backup %+v follows %+v", when, next, last)
			}
			last = next
			time.Sleep(time.Second)
		}
		time.Sleep(25 * time.Second)
		expect("on schedule", false)
		c.now()
		expect("on request", false)
		time.Sleep(time.Minute)
		expect("after the first period of the retention", true)
		c.put("b", "")
		c.now()
		expect("after a write", true)

		name := filepath.Join(c.dir, last.Name)
		info, err := os.Stat(name)
		c.check(err)
		c.check(os.WriteFile(name, make([]byte, info.Size()), 0o600))
		c.check(os.Chtimes(name, time.Time{}, info.ModTime()))
		c.now()
		expect("after damage that a listing doesn't show", true)
		time.Sleep(20 * time.Second)
		if st := c.await("anything", func(backups.Status) bool { return true }); len(st.Problems) != 1 || st.LastFull.Name != last.Name {
			t.Errorf("the damage must be reported, and cause only one backup: %+v", st)
		}
	})
}

func TestLastCatalogKnowsTheLastChanges(t *testing.T) {
	t.Parallel()
	for _, off := range []bool{false, true} {
		bubble.Loopback(t, func(t testing.TB) {
			c := newCluster(t, 1, nil)
			name := c.set(c.settings()).Series
			time.Sleep(time.Second)
			c.put("a", "")
			if off {
				_, err := c.client().Off(c.context())
				c.check(err)
			}
			c.check(c.running().Stop(c.context()))
			c.check(os.RemoveAll(filepath.Join(c.dir, name, "changes")))
			if _, s := c.series(c.dir, name); len(s.Missing) == 0 {
				t.Errorf("off=%t: no file is known to be missing", off)
			}
		})
	}
}
