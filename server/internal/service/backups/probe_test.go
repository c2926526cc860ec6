package backups_test

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// interceptedFS calls a function before it opens, renames or removes a file of the target.
type interceptedFS struct {
	fsys.FS
	intercept func(operation, name string) error
}

func (f interceptedFS) before(operation, name string) error {
	if !strings.Contains(filepath.ToSlash(name), "/backups/") {
		return nil
	}
	return f.intercept(operation, name)
}

func (f interceptedFS) Open(name string) (fsys.File, error) {
	if err := f.before("open", name); err != nil {
		return nil, err
	}
	return f.FS.Open(name)
}

func (f interceptedFS) Rename(from, to string) error {
	if err := f.before("write", to); err != nil {
		return err
	}
	return f.FS.Rename(from, to)
}

func (f interceptedFS) Remove(name string) error {
	if err := f.before("remove", name); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

// intercepted returns a change for newCluster that gives each server an interceptedFS.
func intercepted(intercept func(operation, name string) error) func(*cluster, *server.Config) {
	return func(_ *cluster, cfg *server.Config) {
		private.Options(&cfg.Node).FS = &interceptedFS{fsys.OS, intercept}
	}
}

func TestJobsEndIfTheTargetHangs(t *testing.T) {
	depth.Slow(t)
	for _, tc := range []struct {
		members int
		hangs   string // the operation; empty: all
		suffix  string // of the files
		limit   time.Duration
	}{
		{1, "", "", 80 * time.Second},
		{3, "", "", 80 * time.Second},
		{3, "open", ".full", 4 * time.Minute},
	} {
		bubble.Loopback(t, func(t testing.TB) {
			var hung atomic.Bool
			c := newCluster(t, tc.members, intercepted(func(operation, name string) error {
				if hung.Load() && strings.HasPrefix(operation, tc.hangs) && strings.HasSuffix(name, tc.suffix) {
					<-t.Context().Done()
					return t.Context().Err()
				}
				return nil
			}))
			c.set(backups.Settings{Config: c.settings().Config, MaxLoss: "1m"})
			hung.Store(true)
			c.put("k", "v")
			for _, request := range []func(context.Context) (uint64, error){c.client().Verify, c.client().Now} {
				_, err := request(c.context())
				c.check(err)
				time.Sleep(tc.limit)
				st, err := c.client().Status(c.context())
				c.check(err)
				for _, job := range []backups.Job{st.VerifyJob, st.NowJob} {
					if job.Done < job.Requested || job.Done > 0 && !strings.Contains(job.Error, "no response") {
						t.Fatalf("%+v: the status is %+v", tc, st)
					}
				}
			}
		})
	}
}

func TestTargetThatLocksItsFilesPassesEveryProbe(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, intercepted(func(operation, name string) error {
			if _, err := fsys.OS.Stat(name); err == nil && operation != "open" {
				return fs.ErrPermission
			}
			return nil
		}))
		for range 2 {
			changed, err := c.client().Set(c.context(), c.settings())
			if err != nil || len(changed.Warnings) != 1 || !strings.Contains(changed.Warnings[0], "can't be deleted") {
				t.Errorf("got %q, %v", changed.Warnings, err)
			}
		}
	})
}

func TestSetRefusesATargetThatCannotBeRead(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, intercepted(func(operation, name string) error {
			if operation == "open" && !strings.HasSuffix(name, ".txt") {
				return fs.ErrPermission
			}
			return nil
		}))
		if _, err := c.client().Set(c.context(), c.settings()); !strings.Contains(fmt.Sprint(err), "reading fails") {
			t.Errorf("got %v", err)
		}
	})
}

func TestSetRefusesANewTargetThatIsASeries(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		settings := c.settings()
		series := c.set(settings).Series
		nested := settings
		nested.Location = filepath.Join(c.dir, series)
		if _, err := c.client().Set(c.context(), nested); !strings.Contains(fmt.Sprint(err), "folder of a series") {
			t.Errorf("got %v", err)
		}

		// A cluster that has such a target already may keep it.
		dir, err := target.Open(c.context(), settings.Config, target.Options{})
		c.check(err)
		defer dir.Close()
		_, err = archive.Mark(c.context(), dir, "")
		c.check(err)
		_, err = c.client().Off(c.context())
		c.check(err)
		changed, err := c.client().Set(c.context(), settings)
		if err != nil || !strings.Contains(fmt.Sprint(changed.Warnings), "folder of a series") {
			t.Errorf("got %q, %v", changed.Warnings, err)
		}
	})
}
