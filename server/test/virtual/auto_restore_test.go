package virtual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/founding"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func withBackups(h *servertest.Host) {
	h.Config.Node.Cluster, h.Config.Backup = "prod", server.Backup{To: sharedBackups, MaxLoss: time.Second}
}

func withAutoRestore(h *servertest.Host) {
	withBackups(h)
	h.Config.Backup.AutoRestore = true
}

func addFounders(c *servertest.Cluster, n int, prepare func(*servertest.Host)) []*servertest.Host {
	hosts := c.AddFounders(n)
	for _, h := range hosts {
		prepare(h)
	}
	return hosts
}

func startEmpty(t *testing.T, h *servertest.Host, ignoreBackups bool) error {
	_, err := h.Admin().Post(t.Context(), "/v1/backup/start-empty", founding.StartEmpty{IgnoreBackups: ignoreBackups})
	return err
}

// foundByOrder founds a cluster whose nodes restore by themselves, and backs up three keys.
func foundByOrder(t *testing.T, c *servertest.Cluster, n int, prepare func(*servertest.Host)) []*servertest.Host {
	hosts := addFounders(c, n, prepare)
	start(t, hosts...)
	staysOut(t, "founding_needs_order", "no backups", hosts...)
	check(t, startEmpty(t, hosts[0], false))
	c.WaitReady(hosts...)
	putAndShip(t, hosts[0], "first")
	return hosts
}

// putAndShip writes three keys, waits until they are on the target, and returns the revision.
func putAndShip(t *testing.T, h *servertest.Host, prefix string) int64 {
	t.Helper()
	putMany(t, h, prefix, 3, 10)
	revision := revisionAt(t, h)
	eventually.NoError(t, "the keys are backed up", func() error {
		st, err := backups.Client{Admin: h.Admin()}.Status(t.Context())
		if err == nil && (st.LastFull == nil || st.Shipped == nil || st.Shipped.Revision < revision) {
			return fmt.Errorf("the status is %+v", st)
		}
		return err
	})
	return revision
}

func revisionAt(t *testing.T, h *servertest.Host) int64 {
	resp, err := pb.NewKVClient(h.Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("x")})
	check(t, err)
	return resp.Header.Revision
}

func wipe(hosts ...*servertest.Host) {
	for _, h := range hosts {
		h.ReplaceDisk(crashfs.NewTimed())
	}
}

func awaitReason(t *testing.T, h *servertest.Host, code, text string) {
	t.Helper()
	eventually.NoError(t, h.Name+" reports "+code, func() error {
		var why []event.Reason
		if s := h.Server(); s != nil {
			why = s.Why()
		}
		if !slices.ContainsFunc(why, func(r event.Reason) bool { return r.Code == code && strings.Contains(r.Text, text) }) {
			return fmt.Errorf("the reasons are %v, and the error is %w; want %q", why, h.Err(), text)
		}
		return nil
	})
}

// staysOut checks that the nodes found no cluster for a minute, and say why.
func staysOut(t *testing.T, code, text string, hosts ...*servertest.Host) {
	t.Helper()
	time.Sleep(time.Minute)
	for _, h := range hosts {
		if awaitReason(t, h, code, text); !h.Server().Status().ClusterID.IsZero() {
			t.Fatalf("%s is in a cluster", h.Name)
		}
	}
}

func awaitKeys(t *testing.T, want int64, hosts ...*servertest.Host) {
	t.Helper()
	for _, h := range hosts {
		var got int64
		kv := pb.NewKVClient(h.Conn())
		eventually.NoError(t, h.Name+" serves", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			resp, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
			got = resp.GetCount()
			return err
		})
		if got != want {
			t.Fatalf("%s serves %d keys, want %d", h.Name, got, want)
		}
	}
}

func openShared(t *testing.T, h *servertest.Host) (context.Context, target.Target, archive.Lineage) {
	ctx := h.Context()
	dir, err := target.Open(ctx, target.Config{Location: sharedBackups}, target.Options{FS: fsys.FromContext(ctx)})
	check(t, err)
	t.Cleanup(dir.Close)
	all, err := archive.FindLineage(ctx, dir, "prod")
	check(t, err)
	return ctx, dir, all
}

// restoreByHand starts a new node with backups from the named series, and returns it when it has backups of its own.
func restoreByHand(t *testing.T, c *servertest.Cluster, series string) *servertest.Host {
	h := addFounders(c, 1, withBackups)[0]
	ctx, dir, all := openShared(t, h)
	s := all[slices.IndexFunc(all, func(s *archive.Series) bool { return s.Name == series })]
	_, err := restore.Run(ctx, restore.Backups{Target: dir, Series: s}, servertest.DataDir, restore.Options{Name: h.Name, Cluster: "prod"})
	check(t, err)
	start(t, h)
	c.WaitReady(h)
	putAndShip(t, h, "by hand "+h.Name)
	return h
}

func TestNoEmptyClusterBesideItsBackups(t *testing.T) {
	for _, n := range []int{1, 3} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			hosts := c.Found(n, withBackups)
			putAndShip(t, hosts[0], "old")
			wipe(hosts...)
			start(t, hosts...)
			staysOut(t, "backups_exist", "prod-", hosts...)
			if err := startEmpty(t, hosts[0], false); err == nil || !strings.Contains(err.Error(), "--ignore-backups") {
				t.Fatalf("an order that doesn't mention the backups: %v", err)
			}
			check(t, startEmpty(t, hosts[0], true))
			awaitKeys(t, 0, hosts...)
			putAndShip(t, hosts[0], "new")

			// The order counts only once, and the new series replaces the old one.
			wipe(hosts...)
			start(t, hosts...)
			staysOut(t, "backups_exist", "prod-", hosts...)
			for _, h := range hosts {
				h.Kill()
				withAutoRestore(h)
			}
			start(t, hosts...)
			awaitKeys(t, 3, hosts...)
			if n, err := count(t, hosts[0], "new"); n != 3 {
				t.Fatalf("the restored cluster has %d of the new keys: %v", n, err)
			}
		})
	}
}

// Commands such as `muster recover` read the name from the data directory, so it must be the one that the nodes use.
func TestRestoredClusterHasOneName(t *testing.T) {
	for _, n := range []int{1, 3} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			hosts := c.Found(n, withBackups)
			putAndShip(t, hosts[0], "old")
			wipe(hosts...)
			ctx, dir, all := openShared(t, hosts[0])
			r, err := restore.Run(ctx, restore.Backups{Target: dir, Series: all[0]}, servertest.DataDir, restore.Options{Name: "n1"})
			if check(t, err); r.Cluster != "prod" {
				t.Errorf("the default name is %q", r.Cluster)
			}
			for _, h := range hosts {
				h.Config.Node.Cluster = "renamed"
			}
			start(t, hosts...)
			awaitKeys(t, 3, hosts...)
			hosts[0].Stop()
			stored, err := recovery.Inspect(servertest.DataDir, recovery.Options{FS: fsys.FromContext(hosts[0].Context())})
			if check(t, err); stored.Cluster != "renamed" {
				t.Errorf("the data directory has the name %q", stored.Cluster)
			}
		})
	}
}

// Each restore leaves the revision further ahead of the clock, so the clock alone would repeat revisions here.
func TestRestoreOfAnEarlierSeriesBeginsAboveItsDescendants(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, withBackups)[0]
		putAndShip(t, h, "old")
		first := backupStatus(t, h).Series
		for _, series := range []string{first, "", "", first} {
			series = cmp.Or(series, backupStatus(t, h).Series)
			seen := revisionAt(t, h)
			h.Stop()
			if h = restoreByHand(t, c, series); revisionAt(t, h) < seen+1e9 {
				t.Fatalf("the revision is %d after %d", revisionAt(t, h), seen)
			}
		}
	})
}

func TestOneFounderThatSeesTheBackupsIsEnough(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, withBackups)
		putAndShip(t, hosts[0], "old")
		wipe(hosts...)
		hosts[0].Config.Backup.To, hosts[1].Config.Backup = "/virtual/not-mounted", server.Backup{}
		start(t, hosts...)
		staysOut(t, "backups_exist", "prod-", hosts[2])
	})
}

func TestOnlyFoundingWaitsForTheTarget(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, withBackups)
		putAndShip(t, hosts[0], "old")
		staging := addFounders(c, 1, withBackups)[0]
		staging.Config.Node.Cluster = "Prod" // its folders have the same prefix
		start(t, staging)
		awaitKeys(t, 0, staging)

		check(t, c.Shared.Rename(sharedBackups, sharedBackups+".away"))
		check(t, fsys.WriteFile(c.Shared, sharedBackups, func(fsys.File) error { return nil }))
		wipe(hosts[0])
		start(t, hosts[0])
		awaitKeys(t, 3, hosts[0])
		wipe(hosts...)
		start(t, hosts...)
		staysOut(t, "target_unknown", "not a directory", hosts...)
		check(t, c.Shared.Remove(sharedBackups))
		awaitKeys(t, 0, hosts...)
	})
}

func TestClusterRestoresItselfTwice(t *testing.T) {
	file, recipient, err := archive.NewKey()
	check(t, err)
	key := filepath.Join(t.TempDir(), "key")
	check(t, os.WriteFile(key, file, 0o600))
	for name, prepare := range map[string]func(*servertest.Host){
		"seeds":  asIs,
		"expect": func(h *servertest.Host) { h.Config.Node.Expect = 3 },
		"encrypted": func(h *servertest.Host) {
			h.Config.Backup.EncryptTo, h.Config.Backup.Identities = []string{recipient}, []string{key}
		},
		"witness": func(h *servertest.Host) {
			if h.Name == "n3" {
				h.Config.Node.Role, h.Config.Backup = "witness", server.Backup{}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts := addFounders(c, 3, func(h *servertest.Host) { withAutoRestore(h); prepare(h) })
				start(t, hosts...)
				awaitReason(t, hosts[0], "founding_needs_order", "")
				check(t, startEmpty(t, hosts[0], false))
				for round := range int64(3) {
					awaitKeys(t, 3*round, hosts[:2]...)
					seen := putAndShip(t, hosts[0], fmt.Sprint("round", round))
					time.Sleep(time.Minute)
					if st := backupStatus(t, hosts[0]); !st.OK || len(hosts[0].Server().Why()) > 0 {
						t.Fatalf("the status is %+v, and the reasons are %v", st, hosts[0].Server().Why())
					}
					if round == 2 {
						break
					}
					wipe(hosts...)
					start(t, hosts...)
					awaitKeys(t, 3*(round+1), hosts[0])
					if now := revisionAt(t, hosts[0]); now < seen+1e9 {
						t.Fatalf("the revision is %d after %d", now, seen)
					}
				}
			})
		})
	}
}

func TestAutoRestoreWaitsForEveryFounder(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := foundByOrder(t, c, 3, withAutoRestore)
		hosts[2].Kill()
		wipe(hosts[:2]...)
		start(t, hosts[:2]...)
		staysOut(t, "auto_restore_waits", "all founders", hosts[:2]...)
		start(t, hosts[2]) // it still has its data, which may be newer than the backups
		staysOut(t, reasoncode.JoinPending, "", hosts[:2]...)
		wipe(hosts[2])
		start(t, hosts[2])
		awaitKeys(t, 3, hosts...)
	})
}

func TestAutoRestoreWaitsWhileTheSeriesGrows(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		old := foundByOrder(t, c, 1, withAutoRestore)[0]
		other := addFounders(c, 1, withAutoRestore)[0]
		other.SetClockOffset(time.Hour)
		start(t, other)
		staysOut(t, "auto_restore_waits", "may still be running", other)
		putAndShip(t, old, "later")
		old.Kill()
		awaitKeys(t, 6, other)
	})
}

func TestAutoRestoreRefuses(t *testing.T) {
	remove := func(pattern string) func(*testing.T, *servertest.Cluster, *servertest.Host) {
		return func(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
			h.Stop()
			for _, name := range servertest.Files(c.Shared, sharedBackups) {
				if strings.HasSuffix(name, pattern) {
					check(t, c.Shared.Remove(name))
				}
			}
		}
	}
	for name, test := range map[string]struct {
		spoil func(*testing.T, *servertest.Cluster, *servertest.Host)
		want  string
	}{
		"two restores of one series": {func(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
			series := backupStatus(t, h).Series
			h.Kill()
			restoreByHand(t, c, series).Kill()
			restoreByHand(t, c, series).Kill()
		}, "forks"},
		"backups that were switched off": {func(t *testing.T, _ *servertest.Cluster, h *servertest.Host) {
			_, err := backups.Client{Admin: h.Admin()}.Off(t.Context())
			check(t, err)
			awaitReason(t, h, reasoncode.AutoRestoreWouldFail, "off")
		}, "switched off"},
		"no key": {func(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
			_, recipient, err := archive.NewKey()
			check(t, err)
			h.Stop()
			h.Config.Backup.EncryptTo = []string{recipient}
			start(t, h)
			c.WaitReady(h)
			time.Sleep(6 * time.Minute)
			awaitReason(t, h, reasoncode.AutoRestoreWouldFail, "no private key")
		}, "no private key"},
		"a series inside of the series": {func(t *testing.T, _ *servertest.Cluster, h *servertest.Host) {
			ctx, dir, all := openShared(t, h)
			_, err := archive.Mark(ctx, dir, path.Join(all[0].Name, all[0].Name))
			check(t, err)
		}, "may be newer"},
		"no full backup": {remove(".full"), "no full backup"},
		"no origin":      {remove("origin.json"), "origin.json"},
		"missing changes": {func(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
			putAndShip(t, h, "second")
			h.Stop()
			_, _, all := openShared(t, h)
			i := slices.IndexFunc(all[0].Changes, func(f archive.File) bool { return f.To.Seq > all[0].Fulls[0].To.Seq })
			check(t, c.Shared.Remove(path.Join(sharedBackups, all[0].Changes[i].Name)))
		}, "are missing"},
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				h := foundByOrder(t, c, 1, withAutoRestore)[0]
				test.spoil(t, c, h)
				wipe(h)
				start(t, h)
				staysOut(t, "auto_restore_refused", test.want, h)
			})
		})
	}
}

// A rehearsal writes to the real target, and the original goes on. Neither series has all data of the other.
func TestForkEndsWhenASeriesIsMovedAway(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := foundByOrder(t, c, 1, withAutoRestore)[0]
		rehearsal := restoreByHand(t, c, backupStatus(t, h).Series)
		folder := path.Join(sharedBackups, backupStatus(t, rehearsal).Series)
		rehearsal.Kill()
		putAndShip(t, h, "later")
		time.Sleep(6 * time.Minute)
		if awaitReason(t, h, reasoncode.AutoRestoreWouldFail, "forks"); backupStatus(t, h).OK {
			t.Error("the status of the backups is OK")
		}
		wipe(h)
		start(t, h)
		staysOut(t, "auto_restore_refused", "forks", h)
		check(t, c.Shared.Rename(folder, servertest.SharedDir+"/rehearsal"))
		awaitKeys(t, 6, h)
	})
}

func TestUnconfirmedBackupIsDoubtfulUntilTheClusterWritesAgain(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := foundByOrder(t, c, 3, withAutoRestore)
		saveAlone := func() {
			hosts[1].Kill()
			hosts[2].Kill()
			time.Sleep(10 * time.Second)
			saved, err := backups.Client{Admin: hosts[0].Admin()}.Save(t.Context())
			if check(t, err); len(saved.Missing) == 0 {
				t.Fatal("a backup without a quorum passes for a good one")
			}
		}
		missing := func() []string {
			ctx, dir, all := openShared(t, hosts[0])
			defer fsys.FromContext(ctx).RemoveAll("/virtual/verified")
			v, err := archive.Verify(ctx, dir, all[0], archive.Moment{}, "/virtual/verified", archive.ReadOptions{})
			check(t, err)
			return v.Missing
		}
		if saveAlone(); len(missing()) == 0 {
			t.Error("a restore doesn't repeat the doubt")
		}
		start(t, hosts[1:]...)
		if time.Sleep(time.Minute); len(missing()) > 0 {
			t.Errorf("the doubt remains: %v", missing())
		}
		saveAlone()
		wipe(hosts...)
		start(t, hosts...)
		staysOut(t, "auto_restore_refused", "no quorum", hosts...)
	})
}

// A target that looks empty may be a share that is not mounted, and an old order must not count.
func TestAutoRestoreFoundsNoEmptyClusterWithoutAFreshOrder(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := addFounders(c, 2, withAutoRestore)
		start(t, hosts[0])
		awaitReason(t, hosts[0], "founding_needs_order", "")
		check(t, startEmpty(t, hosts[0], false))
		hosts[0].Kill()
		time.Sleep(archive.OrderLifetime)
		start(t, hosts...)
		staysOut(t, "founding_needs_order", "", hosts...)
	})
}

// The power fails at each operation with which the restored files take the place of the empty node.
func TestAutoRestoreSurvivesAPowerFailure(t *testing.T) {
	for n, step, reached := int64(0), depth.Pick[int64](7, 1), true; reached; n += step {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := foundByOrder(t, c, 1, withAutoRestore)[0]
			wipe(h)
			var replacing, failed atomic.Bool
			var count atomic.Int64
			h.SetDiskHook(func(op crashfs.Op) error {
				if strings.Contains(fmt.Sprint(op), "auto-restored") {
					replacing.Store(true)
				}
				if replacing.Load() && count.Add(1) == n+1 && n < 40 {
					h.PowerOff(crashfs.None)
					failed.Store(true)
				}
				return nil
			})
			start(t, h)
			time.Sleep(time.Minute)
			reached = failed.Load()
			start(t, h)
			awaitKeys(t, 3, h)
			if files := h.Disk().String(); strings.Contains(files, "auto-restor") {
				t.Errorf("after a power failure at operation %d, these files remain:\n%s", n, files)
			}
		})
		if n == 0 && !reached {
			t.Fatal("the power has never failed")
		}
	}
}

func TestAutoRestoreNeedsSafeSettings(t *testing.T) {
	for want, spoil := range map[string]func(*server.Config){
		"no other cluster":  func(c *server.Config) { c.Node.Cluster = "" },
		"remove the pin":    func(c *server.Config) { c.Node.PinFile = "/virtual/pin" },
		"all members share": func(c *server.Config) { c.Backup.SeparateDirectories = true },
		"no effect":         func(c *server.Config) { c.Backup.AutoRestore, c.Backup.Identities = false, []string{"key"} },
	} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := addFounders(c, 1, withAutoRestore)[0]
			spoil(&h.Config)
			if err := h.Start(); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

// foundWithToken founds a cluster of one that has a cluster token, and restores by itself.
func foundWithToken(t *testing.T, c *servertest.Cluster, token string) *servertest.Host {
	h := c.Found(1, func(h *servertest.Host) { withBackups(h); h.Config.Node.Token = token })[0]
	time.Sleep(time.Minute)
	h.Stop()
	withAutoRestore(h)
	start(t, h)
	c.WaitReady(h)
	return h
}

// A member keeps running with a revoked token, so its configuration may still have that token at a loss.
func TestRevokedTokenOpensNoRestoredCluster(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leaked, valid := muster.NewToken(0), muster.NewToken(0)
		h := foundWithToken(t, c, leaked)
		authority := private.AuthorityOf(h.Server().Node().Authority())
		before := authority.Trust()
		check(t, authority.AddToken(t.Context(), valid))
		check(t, authority.RevokeToken(t.Context(), before.Tokens[0].ID))
		time.Sleep(time.Minute)

		wipe(h)
		start(t, h)
		time.Sleep(time.Minute)
		if err := h.Err(); !errors.Is(err, muster.ErrConfig) || !strings.Contains(err.Error(), "was revoked") {
			t.Fatalf("with the revoked token, the node's error is %v", err)
		}
		h.Config.Node.Token = valid
		start(t, h)
		c.WaitReady(h)
		if !private.AuthorityOf(h.Server().Node().Authority()).Trusts(before.Authorities[0]) {
			t.Error("the valid token has not restored the authority")
		}
	})
}

func TestUnusableTokenIsReportedBeforeALoss(t *testing.T) {
	for want, ttl := range map[string]time.Duration{"has expired": 5 * time.Minute, "was revoked": 0} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := foundWithToken(t, c, muster.NewToken(ttl))
			if authority := private.AuthorityOf(h.Server().Node().Authority()); ttl == 0 {
				check(t, authority.AddToken(t.Context(), muster.NewToken(0)))
				check(t, authority.RevokeToken(t.Context(), authority.Trust().Tokens[0].ID))
			}
			time.Sleep(11 * time.Minute)
			awaitReason(t, h, reasoncode.AutoRestoreWouldFail, want)
		})
	}
}

// The original has no writes while a rehearsal runs, but its later files show that it was not replaced.
func TestRehearsalDoesntReplaceAnIdleCluster(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := foundByOrder(t, c, 1, withAutoRestore)[0]
		restoreByHand(t, c, backupStatus(t, h).Series).Kill()
		time.Sleep(time.Minute)
		wipe(h)
		start(t, h)
		staysOut(t, "auto_restore_refused", "forks", h)
	})
}

// A restore looks for revocations in all series of the target, even in those of other clusters.
func TestDamagedSafeguardsOfAnotherSeriesAreReportedBeforeALoss(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		staging := addFounders(c, 1, withBackups)[0]
		staging.Config.Node.Cluster = "staging"
		h := foundWithToken(t, c, muster.NewToken(0))
		start(t, staging)
		c.WaitReady(staging)
		putAndShip(t, staging, "test")
		staging.Kill()
		for _, name := range servertest.Files(c.Shared, sharedBackups) {
			if strings.Contains(name, "staging-") && strings.Contains(name, "/safeguards/") {
				check(t, fsys.WriteFile(c.Shared, name, func(fsys.File) error { return nil }))
			}
		}
		time.Sleep(6 * time.Minute)
		awaitReason(t, h, reasoncode.AutoRestoreWouldFail, "checksum")
		wipe(h)
		start(t, h)
		staysOut(t, "auto_restore_refused", "checksum", h)
	})
}

// Without files of changes, only the origin shows that the series lacks the writes from the time without backups.
func TestSeriesStaysDoubtfulUntilItHasANewFullBackup(t *testing.T) {
	for _, fullFails := range []bool{true, false} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := foundByOrder(t, c, 1, withAutoRestore)[0]
			_, err := backups.Client{Admin: h.Admin()}.Off(t.Context())
			check(t, err)
			putMany(t, h, "later", 3, 10)
			time.Sleep(time.Minute)
			c.Shared.SetHook(func(op crashfs.Op) error {
				if fullFails && strings.Contains(fmt.Sprint(op), ".full") {
					return errors.New("the target is full")
				}
				return nil
			})
			_, err = h.Admin().Post(t.Context(), "/v1/backup", map[string]string{"to": sharedBackups, "max_loss": "off", "every": "1m"})
			check(t, err)
			time.Sleep(10 * time.Second)
			wipe(h)
			start(t, h)
			if time.Sleep(2 * time.Minute); fullFails {
				staysOut(t, "auto_restore_refused", "switched off", h)
			} else {
				awaitKeys(t, 6, h)
			}
		})
	}
}
