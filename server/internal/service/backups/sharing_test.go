package backups_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// host is the file system of one member. The path of the share leads to a local directory unless it is mounted.
type host struct {
	fsys.FS
	share, local      string
	mounted, readOnly atomic.Bool
}

func (h *host) path(name string) string {
	if rest, ok := strings.CutPrefix(name, h.share); ok && !h.mounted.Load() {
		return h.local + rest
	}
	return name
}

func (h *host) Open(name string) (fsys.File, error)    { return h.FS.Open(h.path(name)) }
func (h *host) OpenDir(name string) (fsys.File, error) { return h.FS.OpenDir(h.path(name)) }
func (h *host) Remove(name string) error               { return h.FS.Remove(h.path(name)) }
func (h *host) List(name string) ([]string, error)     { return h.FS.List(h.path(name)) }
func (h *host) Stat(name string) (fs.FileInfo, error)  { return h.FS.Stat(h.path(name)) }
func (h *host) Rename(from, to string) error           { return h.FS.Rename(h.path(from), h.path(to)) }

func (h *host) MkdirAll(name string, perm fs.FileMode) error {
	return h.FS.MkdirAll(h.path(name), perm)
}

func (h *host) Create(name string) (fsys.File, error) {
	if strings.HasPrefix(name, h.share) && h.readOnly.Load() {
		return nil, fs.ErrPermission
	}
	return h.FS.Create(h.path(name))
}

func (h *host) Usage(name string) (fsys.Usage, error) {
	if strings.HasPrefix(name, h.share) && h.mounted.Load() {
		return fsys.Usage{Free: 1 << 40, Total: 1 << 41}, nil
	}
	return fsys.Usage{Free: 1 << 36, Total: 1 << 37}, nil
}

// backupFiles returns the full and incremental backups on the host's own disk.
func (h *host) backupFiles() []string {
	files, _ := filepath.Glob(h.local + "/*/[fc][uh]*/*")
	return files
}

// newHosts starts three members, of which those with the given indexes have mounted the cluster's directory.
func newHosts(t testing.TB, configured bool, mounted ...int) (c *cluster, hosts []*host) {
	c = newCluster(t, 3, func(c *cluster, cfg *server.Config) {
		h := &host{FS: fsys.OS, share: c.dir, local: t.TempDir()}
		h.mounted.Store(slices.Contains(mounted, len(hosts)))
		hosts, private.Options(&cfg.Node).FS = append(hosts, h), h
		c.check(os.MkdirAll(c.dir, 0o700))
		if configured {
			cfg.Backup = server.Backup{To: c.dir, MaxLoss: 200 * time.Millisecond}
		}
	})
	return c, hosts
}

// awaitProblem waits until the only problem has the code, and mentions the text.
func (c *cluster) awaitProblem(code, text string) backups.Status {
	c.t.Helper()
	st := c.await(code, func(st backups.Status) bool {
		return !st.OK && len(st.Problems) == 1 && st.Problems[0].Code == code && strings.Contains(st.Problems[0].Text, text)
	})
	c.awaitReason(code)
	return st
}

// wantOnTheShare writes a key, and checks that the cluster's directory can restore it.
func (c *cluster) wantOnTheShare() {
	c.t.Helper()
	revision := c.put("k", "")
	c.awaitShipped(revision)
	if job := c.verify(); job.Error != "" {
		c.t.Fatal(job.Error)
	}
	_, err := c.restore(c.awaitShipped(revision).Series, revision)
	c.check(err)
}

func TestSetRefusesATargetThatIsNotShared(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, false, 0, 1)
		refused := func(want string) {
			t.Helper()
			for _, s := range c.servers {
				if _, err := c.clientOf(s).Set(c.context(), c.settings()); !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			}
			for _, dir := range []string{c.dir, hosts[2].local} {
				if left, _ := os.ReadDir(dir); len(left) > 0 {
					t.Errorf("the refused settings have left %v", left)
				}
			}
		}
		refused("the files at n1 and n2 are not those at n3")
		hosts[2].mounted.Store(true)
		hosts[2].readOnly.Store(true)
		refused("n3 can't write")
		hosts[2].readOnly.Store(false)
		c.set(c.settings())
	})
}

func TestSeparateDirectoriesAreAcceptedOnRequest(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, true)
		// Without the setting, as after an upgrade, the backups go on even if their member stops.
		first := c.index(c.awaitProblem(reasoncode.BackupNotShared, "").Member)
		c.now()
		c.stop(first)
		c.put("a", "")
		if job := c.now(); job.Error != "" {
			t.Fatal(job.Error)
		}
		c.start(first)
		s := c.settings()
		s.Separate = true
		if st := c.set(s); !strings.Contains(fmt.Sprint(st.Notes), "don't share") {
			t.Errorf("the notes are %q", st.Notes)
		}
		if _, err := c.client().Set(c.context(), c.settings()); !strings.Contains(fmt.Sprint(err), "don't share") {
			t.Errorf("settings without separate directories: %v", err)
		}
		other := (c.index(c.awaitOK().Member) + 1) % 3
		hosts[other].readOnly.Store(true)
		c.awaitProblem(reasoncode.BackupFailing, c.configs[other].Node.Name+" can't")
	})
}

// If only some members have mounted the share, the backups must go there, whichever member uploads first.
func TestForgottenMounts(t *testing.T) {
	for _, mounted := range [][]int{{0}, {1}, {2}, {0, 1}, {1, 2}, {0, 2}} {
		t.Run(fmt.Sprint(mounted), func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c, hosts := newHosts(t, true, mounted...)
				c.awaitProblem(reasoncode.BackupNotShared, "")
				c.wantOnTheShare()
				for i, h := range hosts {
					if files := h.backupFiles(); len(files) > 0 {
						t.Errorf("member %d has written %v to its own disk", i, files)
					}
					h.mounted.Store(true)
				}
				c.awaitOK()
			})
		})
	}
}

func TestBackupsReturnToTheShare(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, _ := newHosts(t, true, 0)
		c.wantOnTheShare()
		c.stop(0)
		c.put("a", "")
		if job := c.now(); job.Error != "" {
			t.Fatal(job.Error)
		}
		c.start(0)
		c.await("the member with the share", func(st backups.Status) bool { return st.Member == "n1" })
		c.wantOnTheShare()
		c.awaitProblem(reasoncode.BackupNotShared, "")
	})
}

func TestLostMountIsAProblem(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, true, 0, 1, 2)
		for _, offset := range []int{1, 0} { // a member that doesn't upload, and then the uploader
			i := (c.index(c.awaitOK().Member) + offset) % 3
			hosts[i].mounted.Store(false)
			c.wantOnTheShare()
			if st := c.statusAfter(0); st.OK {
				t.Error("the status is OK after a verification")
			}
			c.awaitProblem(reasoncode.BackupFailing, c.configs[i].Node.Name+" can't")
			if left, _ := os.ReadDir(hosts[i].local); len(left) > 0 {
				t.Errorf("the member has written %v to its own disk", left)
			}
			hosts[i].mounted.Store(true)
		}
		c.awaitOK()
	})
}

// A member that lacked the mount at first has a folder of the series below the mount point.
func TestLostMountUncoversALocalFolder(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, true, 0, 1, 2)
		st := c.awaitOK()
		h := hosts[c.index(st.Member)]
		c.check(os.Mkdir(filepath.Join(h.local, st.Series), 0o700))
		h.mounted.Store(false)
		revision := c.put("a", "")
		c.awaitProblem(reasoncode.BackupNotShared, "")
		c.wantOnTheShare()
		if _, err := c.restore(st.Series, revision); err != nil {
			t.Error(err)
		}
	})
}

func TestCopyOfTheFolderIsNotTheShare(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, true, 0, 1, 2)
		st := c.awaitOK()
		h, marker := hosts[(c.index(st.Member)+1)%3], filepath.Join(st.Series, "muster-backup.txt")
		c.check(os.Mkdir(filepath.Join(h.local, st.Series), 0o700))
		c.check(os.Link(filepath.Join(c.dir, marker), filepath.Join(h.local, marker)))
		h.mounted.Store(false)
		c.awaitProblem(reasoncode.BackupFailing, "only a copy")
		c.stop(c.index(st.Member))
		c.wantOnTheShare()
	})
}

func TestMemberThatWasDownIsProbed(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c, hosts := newHosts(t, false, 0, 1, 2)
		c.set(c.settings())
		c.stop(2)
		s := c.settings()
		s.Location = filepath.Join(c.dir, "new")
		c.set(s)
		if st := c.statusAfter(20 * time.Second); !st.OK {
			t.Errorf("while a member is down: %+v", st)
		}
		hosts[2].mounted.Store(false)
		c.start(2)
		c.awaitProblem(reasoncode.BackupFailing, "n3 can't")
	})
}

func TestBucketIsProbedRarelyButAfterEachRestart(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		b, s := c.useBucket()
		s.MaxLoss = ""
		other := (c.index(c.set(s).Member) + 1) % 3
		time.Sleep(10 * time.Second)
		var probes atomic.Int32
		b.setFault(func(_ context.Context, kind, name string) error {
			if kind == "put" && strings.Contains(name, "muster-probe-") {
				probes.Add(1)
			}
			return nil
		})
		if time.Sleep(time.Minute); probes.Load() > 0 {
			t.Errorf("%d probes within a minute", probes.Load())
		}
		c.stop(other)
		c.start(other)
		if time.Sleep(20 * time.Second); probes.Load() == 0 {
			t.Error("the restarted member was not probed")
		}
	})
}
