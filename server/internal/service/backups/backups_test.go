package backups_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func TestFollowerUploadsAndAnotherTakesOver(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		c.put("a", "1")
		c.set(c.settings())
		st := c.await("a follower that uploads", func(st backups.Status) bool {
			members := c.running().Status()
			leader, _ := members.Member(members.Leader)
			return st.Member != "" && leader.Name != "" && st.Member != leader.Name
		})
		if !strings.Contains(st.LastFull.Checked, "restored and compared") {
			t.Errorf("the backup was checked like this: %s", st.LastFull.Checked)
		}
		c.stop(c.index(st.Member))
		first := c.put("b", "2")
		c.compact()
		c.awaitShipped(c.put("c", "3"))
		if v, err := c.restore(st.Series, first); err != nil || v.Keys != 2 {
			t.Errorf("revision %d: %+v, %v", first, v, err)
		}
		c.awaitOK()
		if job := c.verify(); job.Error != "" || !strings.Contains(job.Result, "found the cluster's hash") {
			t.Errorf("verify: %+v", job)
		}
	})
}

// The changes of an outage are shipped afterwards, although they were compacted and the member has restarted.
func TestOutageOfTheTargetLeavesNoGap(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.Every = "1s"
		series := c.set(s).Series
		bringBack := c.takeTargetAway()
		first := c.put("a", "1")
		last := c.put("a", "2")
		c.compact()
		c.stop(0)
		c.start(0)
		if text := c.awaitReason(reasoncode.BackupFailing); !strings.Contains(text, c.dir) {
			t.Errorf("the reason does not name the target: %s", text)
		}
		c.awaitReason(reasoncode.BackupOverdue)
		if job := c.now(); job.Error == "" {
			t.Errorf("a backup without a target: %+v", job)
		}
		bringBack()
		c.awaitShipped(last)
		c.awaitOK()
		if job := c.now(); job.Error != "" {
			t.Error(job.Error)
		}
		if _, err := c.restore(series, first); err != nil {
			t.Error(err)
		}
	})
}

// Each task that has failed is repeated, also if it is not due for an hour.
func TestFailuresEndWithTheirCause(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		c.set(c.settings())
		bringBack := c.takeTargetAway()
		if job := c.now(); job.Error == "" {
			t.Errorf("a backup without a target: %+v", job)
		}
		bringBack()
		c.awaitOK()
	})
}

func TestSettingsChangeWhileTheTargetIsDown(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		c.set(s)
		c.takeTargetAway()
		c.check(os.WriteFile(c.dir, nil, 0o600))
		s.MaxPending = 2 << 30
		if changed, err := c.client().Set(c.context(), s); err != nil || len(changed.Warnings) != 1 {
			t.Errorf("%+v, %v", changed, err)
		}
	})
}

func TestPendingChangesAreBounded(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.MaxPending = 64 << 10
		before := c.put("a", "")
		series := c.set(s).Series
		c.awaitShipped(before)
		bringBack := c.takeTargetAway()
		var lost int64
		for range 7 {
			lost = c.put("a", incompressible(1<<20))
		}
		c.compact()
		c.await("dropped changes", func(st backups.Status) bool { return st.PendingBytes < 1<<20 })
		if text := c.awaitReason(reasoncode.BackupOverdue); !strings.Contains(text, "were not backed up") {
			t.Errorf("the reason does not mention the gap: %s", text)
		}
		c.awaitFailedShipping() // an attempt that began before the drop still has the changes
		bringBack()
		after := c.put("b", "")
		c.awaitShipped(after)
		if st := c.awaitOK(); len(st.Notes) != 1 || st.LastFull.Revision <= lost {
			t.Errorf("after the gap: %+v, with the full backup %+v", st, st.LastFull)
		}
		for revision, restores := range map[int64]bool{before: true, lost: false, after: true} {
			if _, err := c.restore(series, revision); (err == nil) != restores {
				t.Errorf("revision %d: %v", revision, err)
			}
		}
	})
}

func incompressible(n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return string(b)
}

func TestDamageIsNoticed(t *testing.T) {
	depth.Slow(t)
	flip := func(c *cluster, path string) {
		info, err := os.Stat(path)
		c.check(err)
		b, err := os.ReadFile(path)
		c.check(err)
		b[len(b)/2] ^= 1
		c.check(os.WriteFile(path, b, 0o600))
		c.check(os.Chtimes(path, info.ModTime(), info.ModTime())) // as after damage by the disk
	}
	remove := func(c *cluster, path string) { c.check(os.Remove(path)) }
	for name, tt := range map[string]struct {
		full, stopped bool
		damage        func(*cluster, string)
	}{
		"bit in a full backup":          {true, false, flip},
		"bit in changes":                {false, false, flip},
		"missing full backup":           {true, false, remove},
		"missing changes":               {false, false, remove},
		"bit while stopped":             {true, true, flip},
		"missing changes while stopped": {false, true, remove},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				s := c.settings()
				s.Every = "1s"
				st := c.set(s)
				c.awaitShipped(c.put("a", "1"))
				c.verify()
				_, series := c.series(c.dir, st.Series)
				file := series.Changes[slices.IndexFunc(series.Changes, func(f archive.File) bool { return f.From != f.To })]
				if tt.full {
					file = series.Fulls[len(series.Fulls)-1]
				}
				if tt.stopped {
					c.stop(0)
				}
				tt.damage(c, filepath.Join(c.dir, file.Name))
				if tt.stopped {
					c.start(0)
				}
				t.Log(c.awaitReason(reasoncode.BackupDamaged))
				if job := c.verify(); job.Error == "" {
					t.Errorf("verify: %+v", job)
				}
				_, err := c.client().Dismiss(c.context())
				c.check(err)
				c.awaitOK()
				if job := c.verify(); job.Error != "" {
					t.Errorf("verify after dismiss: %s", job.Error)
				}
			})
		})
	}
}

func TestFileThatIsPutBackEndsTheReport(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		path := filepath.Join(c.dir, c.set(c.settings()).LastFull.Name)
		c.verify() // retention has finished, and no longer reads the file
		c.check(os.Rename(path, path+".bak"))
		if job := c.verify(); !strings.Contains(job.Error, "is missing") {
			t.Errorf("verify: %+v", job)
		}
		c.check(os.Rename(path+".bak", path))
		if job := c.verify(); job.Error != "" {
			t.Error(job.Error)
		}
		c.awaitOK()
	})
}

// `muster backup verify` fails if a backup is overdue, and must not be the cause of that itself.
func TestLongVerificationLeavesNoBackupOverdue(t *testing.T) {
	t.Parallel()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		client := backups.Client{Admin: h.Admin()}
		await := func(what string, ok func(backups.Status) bool) (st backups.Status) {
			eventually.True(t, what, func() bool {
				st, _ = client.Status(t.Context())
				return ok(st)
			})
			return st
		}
		settings := backups.Settings{Config: target.Config{Location: servertest.SharedDir + "/backups"}, Every: "1h"}
		if _, err := client.Set(t.Context(), settings); err != nil {
			t.Fatal(err)
		}
		await("there is a backup", func(st backups.Status) bool { return st.OK })
		h.SetApplyDelay(time.Second) // each step of the uploader is visible
		h.SetDiskHook(func(op crashfs.Op) error {
			if strings.Contains(fmt.Sprint(op), "tmp") { // the restore has begun
				h.SetClockOffset(3 * time.Hour)
			}
			return nil
		})
		n, err := client.Verify(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		st := await("the job ends", func(st backups.Status) bool { return st.VerifyJob.Done >= n })
		if !st.OK || st.VerifyJob.Error != "" || time.Until(st.LastFull.Time) < 2*time.Hour {
			t.Errorf("the status is %+v, with the full backup %+v", st, st.LastFull)
		}
	})
}

// A recent temporary file may belong to changes that are being shipped beside the full backup.
func TestFullBackupDeletesOnlyOldTemporaryFiles(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		client := backups.Client{Admin: c.Found(1, nil)[0].Admin()}
		dir := servertest.SharedDir + "/backups"
		if _, err := client.Set(t.Context(), backups.Settings{Config: target.Config{Location: dir}}); err != nil {
			t.Fatal(err)
		}
		backUp := func() (st backups.Status) {
			n, err := client.Now(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			eventually.True(t, "the backup ends", func() bool {
				st, _ = client.Status(t.Context())
				return st.NowJob.Done >= n
			})
			return st
		}
		name := dir + "/" + backUp().Series + "/.muster-ABCDEFGHIJKLMNOPQRSTUVWXYZ.tmp"
		f, err := c.Shared.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		backUp()
		if _, err := c.Shared.Stat(name); err != nil {
			t.Errorf("the new file: %v", err)
		}
		time.Sleep(11 * time.Minute) // beyond leftoverAge, because the disk's clock is a few nanoseconds ahead
		backUp()
		if _, err := c.Shared.Stat(name); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the old file: %v, want it deleted", err)
		}
	})
}

func TestRetentionDeletesOnlyItsOwnFiles(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.Every, s.Keep, s.Grace = "1s", "1s", "1s"
		st := c.set(s)
		first := filepath.Join(c.dir, st.LastFull.Name)
		foreign := []string{first + ".bak", filepath.Join(c.dir, "notes"), filepath.Join(c.dir, st.Series, "notes")}
		for _, path := range foreign {
			c.check(os.WriteFile(path, nil, 0o600))
		}
		var last int64
		eventually.NoError(t, "the first backup expires", func() error {
			last = c.put("a", "")
			if _, err := os.Stat(first); err == nil {
				return errors.New("its file exists")
			}
			return nil
		})
		for _, path := range foreign {
			if _, err := os.Stat(path); err != nil {
				t.Error(err)
			}
		}
		c.awaitShipped(last)
		if job := c.verify(); job.Error != "" {
			t.Error(job.Error)
		}
	})
}

func TestEncryptedBackupsSayWhatWasChecked(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		key, recipient, err := archive.NewKey()
		c.check(err)
		s := c.settings()
		s.Recipients = []string{recipient}
		if st := c.set(s); !strings.Contains(st.LastFull.Checked, "can't decrypt") {
			t.Errorf("the backup was checked like this: %s", st.LastFull.Checked)
		}
		revision := c.put("a", "1")
		c.awaitShipped(revision)
		if job := c.verify(); job.Error != "" || !strings.Contains(job.Result, "Nothing was restored") {
			t.Errorf("verify: %+v", job)
		}

		// A client with the key reads the files through the cluster.
		keyFile := filepath.Join(t.TempDir(), "key")
		c.check(os.WriteFile(keyFile, key, 0o600))
		keys, err := archive.ReadKeys(keyFile)
		c.check(err)
		c.awaitShipped(c.put("large", incompressible(1<<20)+incompressible(400<<10)))
		remote := c.client().Target(patience)
		series, err := archive.ReadSeries(c.context(), remote, "")
		c.check(err)
		v, err := archive.Verify(c.context(), remote, series, archive.Moment{}, t.TempDir(), archive.ReadOptions{Keys: keys})
		if err != nil || v.Keys != 2 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}

// A member's disk is put back from a copy, so the cluster writes other changes at positions that are on the target.
func TestCopyOfAClusterStartsItsOwnSeries(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		original := c.set(c.settings()).Series
		c.stop(0)
		copied := filepath.Join(t.TempDir(), "copy")
		c.check(os.CopyFS(copied, os.DirFS(c.configs[0].Node.DataDir)))
		c.start(0)
		c.put("a", "")
		revision := c.put("b", "")
		c.awaitShipped(revision)
		c.stop(0)
		c.configs[0].Node.DataDir = copied
		c.start(0)
		c.put("c", "")
		c.put("c", "")
		st := c.await("a new series", func(st backups.Status) bool { return st.OK && st.Series != original })
		c.awaitShipped(revision)
		for series, keys := range map[string]int64{original: 2, st.Series: 1} {
			if v, err := c.restore(series, revision); err != nil || v.Keys != keys {
				t.Errorf("%s: %+v, %v; want %d keys", series, v, err, keys)
			}
		}
	})
}

// The lost members may have shipped changes that the survivor lacks.
func TestReformedClusterStartsItsOwnSeries(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		original := c.set(c.settings()).Series
		c.stop(0)
		_, err := muster.ForceNew(c.configs[0].Node.DataDir, muster.ForceNewOptions{KeepRevisions: true})
		c.check(err)
		c.start(0)
		st := c.await("a new series", func(st backups.Status) bool { return st.OK && st.Series != original })
		revision := c.put("a", "")
		c.awaitShipped(revision)
		if v, err := c.restore(st.Series, revision); err != nil || v.Keys != 1 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}

// The next uploader finds another directory under the same path, as on another machine.
func TestDirectoryThatIsNotShared(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		old := c.set(c.settings())
		c.stop(0)
		c.takeTargetAway()
		c.check(os.MkdirAll(filepath.Join(c.dir, old.Series), 0o700)) // `muster backup set` creates it on every member
		c.start(0)
		revision := c.put("a", "")
		c.awaitShipped(revision)
		c.await("a new full backup", func(st backups.Status) bool { return st.LastFull.Name != old.LastFull.Name })
		c.awaitShipped(c.put("b", ""))
		if v, err := c.restore(old.Series, revision+1); err != nil || v.Keys != 2 {
			t.Errorf("%+v, %v", v, err)
		}
	})
}

func TestConfigurationIsAppliedOnce(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		c.stop(2)
		c.stop(0)
		c.configs[0].Backup = server.Backup{To: c.dir, Every: 2 * time.Hour, SeparateDirectories: true}
		c.start(0)
		c.awaitReason(reasoncode.BackupNotSet) // a member is down, and may run a release without separate directories
		separate := c.settings()
		separate.Separate = true
		if _, err := c.client().Set(c.context(), separate); err == nil {
			t.Error("backups were set without the third member")
		}
		if left, _ := os.ReadDir(c.dir); len(left) > 0 {
			t.Errorf("the refused settings have left %v on the target", left)
		}
		c.start(2)
		if st := c.awaitOK(); !st.Configured || st.Settings.Every != "2h" {
			t.Errorf("%+v", st)
		}
		c.set(c.settings())
		c.stop(0)
		c.start(0)
		c.now()
		if st := c.awaitOK(); st.Configured || st.Settings.Every != backups.DefaultEvery {
			t.Errorf("after a restart: %+v", st)
		}
		c.stop(0)
		c.configs[0].Backup.Every = 3 * time.Hour
		c.start(0)
		c.await("the changed configuration", func(st backups.Status) bool {
			return st.Settings.Every == "3h" && st.Settings.MaxLoss == c.settings().MaxLoss
		})
	})
}

func TestLastChangesAreShipped(t *testing.T) {
	stopUploader := func(c *cluster, uploader int) { c.check(c.servers[uploader].Stop(c.context())) }
	for name, end := range map[string]func(c *cluster, uploader int){
		"at a stop": stopUploader,
		"at a stop without a quorum": func(c *cluster, uploader int) {
			c.stop((uploader + 1) % 3)
			c.stop((uploader + 2) % 3)
			stopUploader(c, uploader)
		},
		"when backups are switched off": func(c *cluster, _ int) {
			_, err := c.client().Off(c.context())
			c.check(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				// An election would change the uploading member.
				c := newCluster(t, 3, func(_ *cluster, cfg *server.Config) { cfg.Node.ElectionTimeout = 5 * time.Second })
				s := c.settings()
				s.MaxLoss = "1h"
				c.set(s)
				st := c.await("shipped changes", func(st backups.Status) bool { return st.Shipped != nil })
				uploader := c.index(st.Member)
				revision := c.put("a", "")
				client := c.clientOf(c.servers[uploader])
				_, err := client.Status(c.context()) // the member has applied the write then
				c.check(err)
				end(c, uploader)
				if _, err := c.restore(st.Series, revision); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestOffAndOnAgain(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		if _, err := c.client().Now(c.context()); err == nil || !strings.Contains(err.Error(), "backups are off") {
			t.Errorf("a backup without settings: %v", err)
		}
		s := c.settings()
		s.Location = filepath.Join(c.configs[0].Node.DataDir, "backups")
		if _, err := c.client().Set(c.context(), s); err == nil || len(c.running().Status().Features) > 0 {
			t.Errorf("a target in the data directory: %v, with the features %v", err, c.running().Status().Features)
		}
		series := c.set(c.settings()).Series
		c.awaitShipped(c.put("a", ""))
		for range 2 {
			_, err := c.client().Off(c.context())
			c.check(err)
		}
		lost := c.put("b", "")
		c.put("c", "")
		s = c.settings()
		s.MaxLoss = backups.MaxLossOff
		c.set(s)
		c.await("a new full backup", func(st backups.Status) bool { return st.LastFull.Revision == lost+1 })
		c.put("d", "")
		c.await("an empty journal", func(st backups.Status) bool { return st.PendingBytes == 0 })
		c.set(c.settings())
		c.await("a new full backup", func(st backups.Status) bool { return st.LastFull.Revision == lost+2 })
		c.awaitShipped(c.put("e", ""))
		for revision, restores := range map[int64]bool{lost - 1: true, lost: false, lost + 1: true, lost + 3: true} {
			if _, err := c.restore(series, revision); (err == nil) != restores {
				t.Errorf("revision %d: %v", revision, err)
			}
		}
		if job := c.verify(); job.Error != "" {
			t.Error(job.Error)
		}
	})
}

func TestOnlyRootReadsBackups(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, func(_ *cluster, cfg *server.Config) { cfg.Auth.BcryptCost = 4 })
		c.set(c.settings())
		c.etcd(func(ctx context.Context, client *clientv3.Client) error {
			_, _ = client.UserAdd(ctx, "root", "secret")
			_, _ = client.UserGrantRole(ctx, "root", "root")
			_, err := client.AuthEnable(ctx)
			return err
		})
		client := c.client()
		for path, want := range map[string]string{
			"list": "", "files": "", "file?name=missing": "",
			"file?name=../secret": admin.CodeInvalid, "files?folder=/etc": admin.CodeInvalid, "file?name=a&offset=-1": admin.CodeInvalid,
		} {
			for user, want := range map[string]string{"": admin.CodeUnauthenticated, "root": want} {
				client.Admin.User, client.Admin.Password = user, "secret"
				_, err := admin.Get[any](c.context(), client.Admin, "/v1/backup/"+path)
				if e, _ := errors.AsType[*admin.Error](err); (err == nil) != (want == "") || e != nil && e.Code != want {
					t.Errorf("%s as %q: %v; want %q", path, user, err, want)
				}
			}
		}
		c.awaitOK() // everybody may see the status
	})
}

func ExampleFormatDuration() {
	for _, d := range []time.Duration{2 * time.Hour, 90 * time.Minute, 10 * time.Second} {
		fmt.Println(units.FormatDuration(d))
	}
	// Output:
	// 2h
	// 1h30m
	// 10s
}
