package backups_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestARecoveredClusterWritesNoPlainTextUnlessTold(t *testing.T) {
	depth.Slow(t)
	for _, how := range []string{
		"backups", "earlier backups", "native", "converted", "twice", "re-formed", "re-formed and moved",
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, func(c *cluster, cfg *server.Config) { cfg.Backup.To = c.dir })
				name, cfg := c.awaitOK().Series, &c.configs[0]
				c.awaitShipped(c.put("plain", ""))
				c.stop(0)
				stale := c.copyDisk(0)
				c.start(0)
				private, recipient, err := archive.NewKey()
				c.check(err)
				s := c.settings()
				s.Recipients = []string{recipient}
				c.set(s)
				c.put("secret", "")
				c.now()
				c.stop(0)
				restoreFrom := func(from restore.Source) {
					cfg.Node.DataDir = t.TempDir()
					r, err := restore.Run(c.context(), from, cfg.Node.DataDir, restore.Options{Name: "n1"})
					if err != nil || !r.KeyRequired {
						t.Fatalf("%+v, %v", r, err)
					}
				}
				var from restore.Backups
				from.Target, from.Series = c.series(c.dir, name)
				switch how {
				case "backups":
					file := filepath.Join(t.TempDir(), "key")
					c.check(os.WriteFile(file, private, 0o600))
					from.Read.Keys, err = archive.ReadKeys(file)
					c.check(err)
					restoreFrom(from)
				case "earlier backups":
					from.At.Revision = 1
					restoreFrom(from)
				case "twice":
					restoreFrom(restore.Member{Dir: cfg.Node.DataDir})
					restoreFrom(restore.Member{Dir: cfg.Node.DataDir})
				case "native", "converted":
					opt := snapshot.SalvageOptions{Format: snapshot.Native}
					_, err = snapshot.StreamSalvaged(c.context(), cfg.Node.DataDir, t.TempDir(), opt, func(file io.Reader) error {
						if how == "converted" {
							var converted bytes.Buffer
							c.check(snapshot.WithStore(c.context(), file, snapshot.Options{}, func(s *kv.Store, note snapshot.Note) error {
								return snapshot.Save(c.context(), &converted, s, snapshot.SaveOptions{Note: note})
							}))
							file = &converted
						}
						restoreFrom(restore.Snapshot{File: file})
						return nil
					})
					c.check(err)
				default:
					cfg.Node.DataDir = stale
					_, err = muster.ForceNew(stale, muster.ForceNewOptions{KeepRevisions: true})
					c.check(err)
				}
				if how != "re-formed" {
					c.dir = t.TempDir()
				}
				cfg.Backup.To = c.dir
				before, _ := filepath.Glob(c.dir + "/*/[fc][uh]*/*")
				c.start(0)
				c.awaitAdviceOnKeys()
				c.put("a", "")
				c.now()
				_, err = c.client().Off(c.context())
				c.check(err)
				c.stop(0)
				c.start(0)
				s = c.settings()
				if _, err = c.client().Set(c.context(), s); err == nil || !strings.Contains(err.Error(), "--encrypt-to none") {
					t.Errorf("settings without a key: %v", err)
				}
				if after, _ := filepath.Glob(c.dir + "/*/[fc][uh]*/*"); len(after) != len(before) {
					t.Errorf("the files %q have become %q", before, after)
				}
				s.Recipients = []string{backups.None}
				c.set(s)
			})
		})
	}
}

// withEncryptedBackups returns a directory to which another cluster has written encrypted backups. If ended is set, that
// cluster has then gone on in plain text.
func withEncryptedBackups(t testing.TB, ended bool) string {
	c := newCluster(t, 1, nil)
	_, recipient, err := archive.NewKey()
	c.check(err)
	s := c.settings()
	s.Recipients = []string{recipient}
	c.set(s)
	if ended {
		s.Recipients = []string{backups.None}
		c.set(s)
		c.put("a", "")
		c.now()
	}
	c.stop(0)
	return c.dir
}

// wantSeriesWithFiles checks how many series in the cluster's directory have backup files.
func (c *cluster) wantSeriesWithFiles(want int) {
	c.t.Helper()
	files, _ := filepath.Glob(c.dir + "/*/[fc][uh]*/*")
	series := map[string]bool{}
	for _, f := range files {
		series[filepath.Dir(filepath.Dir(f))] = true
	}
	if len(series) != want {
		c.t.Errorf("the series %v have files, want %d", series, want)
	}
}

func (c *cluster) awaitAdviceOnKeys() {
	c.t.Helper()
	c.await("the advice to choose a key", func(st backups.Status) bool {
		return len(st.Problems) == 1 && strings.Contains(st.Problems[0].Next, "`muster backup set --encrypt-to none`")
	})
}

// wantNoPlainText checks that a request for s is refused with the advice that ends the refusal.
func (c *cluster) wantNoPlainText(s backups.Settings, cause string) {
	c.t.Helper()
	_, err := c.client().Set(c.context(), s)
	if err == nil || !strings.Contains(err.Error(), cause) || !strings.Contains(err.Error(), "--encrypt-to none") {
		c.t.Errorf("settings without a key: %v, want %q", err, cause)
	}
}

// A cluster that is restored from a snapshot of etcd knows as little about earlier encryption as a new one.
func TestNoPlainTextBesideEncrypted(t *testing.T) {
	for name, test := range map[string]func(t testing.TB){
		"by request": func(t testing.TB) {
			dir, c := withEncryptedBackups(t, true), newCluster(t, 1, nil)
			s := c.settings()
			s.Recipients = []string{backups.None}
			c.set(s) // this order is for another target
			c.dir = dir
			c.wantNoPlainText(c.settings(), "has encrypted backups")
			c.wantSeriesWithFiles(1)
			s.Location = dir
			c.set(s)
			c.wantSeriesWithFiles(2)
		},
		"by configuration": func(t testing.TB) {
			dir := withEncryptedBackups(t, false)
			c := newCluster(t, 3, func(c *cluster, cfg *server.Config) { c.dir, cfg.Backup.To, cfg.Node.Cluster = dir, dir, "another" })
			c.awaitAdviceOnKeys()
			c.put("a", "")
			c.stop(0)
			c.start(0)
			c.now()
			c.wantSeriesWithFiles(1)
			_, err := c.client().Change(c.context(), backups.Change{Only: []string{"encrypt_to"}})
			c.check(err)
			c.awaitOK()
			c.wantSeriesWithFiles(2)
		},
		"with the order in the configuration": func(t testing.TB) {
			c := newCluster(t, 1, func(c *cluster, cfg *server.Config) {
				cfg.Backup.To, cfg.Backup.EncryptTo = c.dir, []string{backups.None}
			})
			c.awaitOK()
			c.stop(0)
			c.dir = withEncryptedBackups(t, false)
			c.configs[0].Backup.To = c.dir
			c.start(0)
			c.await("backups on the new target", func(st backups.Status) bool { return st.OK && st.Settings.Location == c.dir })
			c.wantSeriesWithFiles(2)
		},
		"on a copy of the disk from before the encryption": func(t testing.TB) {
			c := newCluster(t, 1, nil)
			s := c.settings()
			s.Recipients = []string{backups.None}
			c.set(s)
			c.stop(0)
			stale := c.copyDisk(0)
			c.start(0)
			_, recipient, err := archive.NewKey()
			c.check(err)
			s.Recipients = []string{recipient}
			c.set(s)
			c.put("secret", "")
			c.now()
			c.stop(0)
			c.configs[0].Node.DataDir = stale
			c.start(0)
			c.awaitAdviceOnKeys()
			c.wantSeriesWithFiles(1)
		},
		"unless the cluster wrote plain text there before a recovery": func(t testing.TB) {
			c := newCluster(t, 1, func(c *cluster, cfg *server.Config) { cfg.Backup.To = c.dir })
			before := c.awaitOK().Series
			c.stop(0)
			c.check(os.CopyFS(c.dir, os.DirFS(withEncryptedBackups(t, false))))
			_, err := muster.ForceNew(c.configs[0].Node.DataDir, muster.ForceNewOptions{KeepRevisions: true})
			c.check(err)
			c.start(0)
			c.await("backups in a new series", func(st backups.Status) bool { return st.OK && st.Series != before })
			c.wantSeriesWithFiles(3)
		},
		"in a bucket that can't be read": func(t testing.TB) {
			c := newCluster(t, 1, nil)
			c.dir = withEncryptedBackups(t, false)
			old, _ := os.ReadDir(c.dir)
			b, s := c.useBucket()
			b.setFault(func(_ context.Context, _, name string) error {
				if strings.HasPrefix(name, old[0].Name()) {
					return os.ErrPermission
				}
				return nil
			})
			c.wantNoPlainText(s, "it is unknown whether")
			c.stop(0)
			c.configs[0].Backup.To = s.Location
			c.start(0)
			if text := c.awaitReason(reasoncode.BackupFailing); !strings.Contains(text, "--encrypt-to none") {
				t.Error(text)
			}
			b.setFault(nil)
			c.awaitAdviceOnKeys()
			c.wantSeriesWithFiles(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, test)
		})
	}
}

func TestARequestedBackupWaitsForTheChangesOfAnOutage(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		series := c.set(s).Series
		b.setFault(func(context.Context, string, string) error { return errors.New("down") })
		during := c.put("a", "")
		c.put("b", "")
		c.awaitReason(reasoncode.BackupFailing)
		b.setFault(func(ctx context.Context, kind, name string) error {
			if kind == "put" && strings.HasSuffix(name, ".changes") {
				return wait.Sleep(ctx, 10*time.Second)
			}
			return nil
		})
		job := c.now()
		if _, err := c.restore(series, during); err != nil {
			t.Errorf("after %+v: %v", job, err)
		}
	})
}

func TestLossOfTheOnlyEncryptedFileStillRequiresAKey(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.MaxLoss = backups.MaxLossOff
		c.set(s)
		time.Sleep(time.Second)
		_, recipient, err := archive.NewKey()
		c.check(err)
		s.Recipients = []string{recipient}
		c.set(s)
		c.now()
		time.Sleep(time.Second)
		st := c.awaitOK()
		c.stop(0)
		for _, lose := range []func(string) error{func(name string) error { return os.WriteFile(name, nil, 0o600) }, os.Remove} {
			c.check(lose(filepath.Join(c.dir, st.LastFull.Name)))
			var from restore.Backups
			from.Target, from.Series = c.series(c.dir, st.Series)
			expect := func(want bool) {
				t.Helper()
				if r, err := restore.Run(c.context(), from, t.TempDir(), restore.Options{Name: "n1"}); err != nil || r.KeyRequired != want {
					t.Errorf("%+v, %v", r, err)
				}
			}
			expect(true)
			from.Series.Catalog.Encrypted = false // as release 0.4.0 writes it
			expect(false)
			from.Read.Keys = new(archive.Keys)
			expect(true)
		}
	})
}
