package backups_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// The reports have no names of files, because the member has restarted or because there are too many.
func TestChangesThatArePutBackEndTheReport(t *testing.T) {
	depth.NoRace(t)
	for name, tt := range map[string]struct {
		files   int
		restart bool
	}{"restart": {1, true}, "many": {18, false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				s := c.settings()
				s.MaxLoss = "100ms"
				st := c.set(s)
				for range tt.files {
					c.awaitShipped(c.put("a", ""))
				}
				if tt.restart {
					c.stop(0)
				} else {
					c.verify()
				}
				_, series := c.series(c.dir, st.Series)
				rename := func(from, to string) {
					for _, f := range series.Changes {
						if path := filepath.Join(c.dir, f.Name); f.From != f.To {
							c.check(os.Rename(path+from, path+to))
						}
					}
				}
				rename("", ".bak")
				if tt.restart {
					c.start(0)
				}
				if job := c.verify(); !strings.Contains(job.Error, "missing") {
					t.Fatalf("verify without the files: %+v", job)
				}
				rename(".bak", "")
				if job := c.verify(); job.Error != "" {
					t.Errorf("verify with the files: %s", job.Error)
				}
			})
		})
	}
}

// The remains of an upload may be what fills the target.
func TestInterruptedUploadsAreRemovedWhileBackupsFail(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		series := filepath.Join(c.dir, c.set(c.settings()).Series)
		c.verify() // retention has finished
		leftover := filepath.Join(series, ".muster-"+strings.Repeat("A", 26)+".tmp")
		c.check(os.WriteFile(leftover, nil, 0o600))
		c.check(os.Chtimes(leftover, time.Time{}, time.Now().Add(-time.Hour)))
		c.check(os.RemoveAll(filepath.Join(series, "full")))
		c.check(os.WriteFile(filepath.Join(series, "full"), nil, 0o600))
		if job := c.now(); job.Error == "" {
			t.Fatalf("a backup without its folder: %+v", job)
		}
		if _, err := os.Stat(leftover); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the remains are still there: %v", err)
		}
	})
}

// Otherwise another member would create an empty directory, and the loss of all backups would go unnoticed.
func TestConfiguredDirectoryIsNotCreatedAgain(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, func(c *cluster, cfg *server.Config) {
			cfg.Backup = server.Backup{To: c.dir, MaxLoss: 200 * time.Millisecond}
		})
		uploader := c.index(c.awaitOK().Member)
		c.takeTargetAway()
		c.stop(uploader)
		c.awaitReason(reasoncode.BackupFailing)
		if job := c.now(); job.Error == "" {
			t.Errorf("a backup without a target: %+v", job)
		}
	})
}

// While its disk is not mounted, a mount point is an empty directory on the disk below.
func TestNothingIsWrittenToAnEmptyMountPoint(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		series := c.set(s).Series
		mount := c.takeTargetAway()
		c.check(os.Mkdir(c.dir, 0o700))
		revision := c.put("a", "")
		c.put("b", "")
		c.awaitReason(reasoncode.BackupFailing)
		s.Every = "2h"
		changed, err := c.client().Set(c.context(), s)
		if err != nil || len(changed.Warnings) != 1 {
			t.Errorf("a change of the settings: %+v, %v", changed, err)
		}
		if job := c.now(); !strings.Contains(job.Error, "mount its disk") {
			t.Errorf("a backup without the disk: %+v", job)
		}
		c.check(os.Remove(c.dir)) // fails unless the directory is empty
		mount()
		c.awaitShipped(revision)
		c.awaitOK()
		if _, err := c.restore(series, revision); err != nil {
			t.Error(err)
		}
	})
}

// An empty directory may be a mount point, so only the operator can say that the files are gone.
func TestBackupsContinueInAnEmptiedDirectoryOnceItHasTheFolder(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.Every = "1s"
		series := c.set(s).Series
		c.check(os.Rename(filepath.Join(c.dir, series), c.dir+".deleted"))
		revision := c.put("a", "")
		c.awaitReason(reasoncode.BackupFailing)
		c.check(os.Mkdir(filepath.Join(c.dir, series), 0o700))
		c.awaitReason(reasoncode.BackupDamaged)
		c.await("a new full backup", func(st backups.Status) bool { return st.LastFull != nil && st.LastFull.Revision == revision })
		c.stop(0) // so that retention deletes no file during the restore
		if _, err := c.restore(series, revision); err != nil {
			t.Error(err)
		}
	})
}

func TestRequestedBackupLeavesNoGapBeforeIt(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.MaxLoss = "1h"
		st := c.set(s)
		c.put("a", "")
		c.now()
		if _, series := c.series(c.dir, st.Series); len(series.Windows()) != 1 {
			t.Errorf("windows: %+v", series.Windows())
		}
	})
}

func TestVerifyReportsAnUnreadableTargetRatherThanEarlierDamage(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		_, series := c.series(c.dir, c.set(c.settings()).Series)
		c.verify() // retention has finished, and no longer reads the file
		c.check(os.Truncate(filepath.Join(c.dir, series.Fulls[0].Name), 10))
		if job := c.verify(); !strings.Contains(job.Error, "too short") {
			t.Fatalf("verify with a damaged file: %+v", job)
		}
		c.takeTargetAway()
		if job := c.verify(); job.Error == "" || strings.Contains(job.Error, "too short") {
			t.Errorf("verify without a target: %+v", job)
		}
	})
}
