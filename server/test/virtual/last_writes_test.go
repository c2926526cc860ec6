package virtual

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

const sharedBackups = servertest.SharedDir + "/backups"

// foundThreeWithBackups returns the uploader, the leader and the third member.
func foundThreeWithBackups(t *testing.T, c *servertest.Cluster, to string) []*servertest.Host {
	c.Found(3, func(h *servertest.Host) { h.Config.Backup = server.Backup{To: to, MaxLoss: time.Minute} })
	time.Sleep(10 * time.Second)
	f := c.Followers()
	if backupStatus(t, c.Leader()).Member == f[1].Name {
		f[0], f[1] = f[1], f[0]
	}
	return []*servertest.Host{f[0], c.Leader(), f[1]}
}

// restoredKeys restores the newest state in a directory, and returns its number of keys and the number of files there.
func restoredKeys(t *testing.T, h *servertest.Host, location string) (keys, files int) {
	t.Helper()
	ctx := h.Context()
	dir, err := target.Open(ctx, target.Config{Location: location}, target.Options{FS: fsys.FromContext(ctx)})
	check(t, err)
	defer dir.Close()
	all, err := archive.FindSeries(ctx, dir)
	if check(t, err); len(all) != 1 {
		t.Fatalf("the target has %d series", len(all))
	}
	defer fsys.FromContext(ctx).RemoveAll("/virtual/verified")
	v, err := archive.Verify(ctx, dir, all[0], archive.Moment{}, "/virtual/verified", archive.ReadOptions{})
	check(t, err)
	return int(v.Keys), len(all[0].Fulls) + len(all[0].Changes)
}

func TestCleanStopShipsEveryWriteInAnyOrder(t *testing.T) {
	depth.Slow(t)
	for _, to := range []string{sharedBackups, "/virtual/own"} {
		for _, order := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {2, 1, 0}} {
			t.Run(fmt.Sprint(to, order), func(t *testing.T) {
				servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
					hosts := foundThreeWithBackups(t, c, to)
					last := hosts[order[2]]
					for _, i := range order[:2] {
						putMany(t, last, fmt.Sprint("before ", i), 5, 10)
						hosts[i].Stop()
					}
					last.Stop()
					most := 0
					for _, h := range hosts {
						if strings.Contains(h.Disk().String(), ".full") || to == sharedBackups {
							keys, _ := restoredKeys(t, h, to)
							most = max(most, keys)
						}
					}
					if most != 10 {
						t.Errorf("the backups have %d of 10 keys", most)
					}
				})
			})
		}
	}
}

func TestBackupsGoOnWhileMinCopiesRefusesWrites(t *testing.T) {
	depth.Slow(t)
	for _, maxLoss := range []time.Duration{time.Minute, -1} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			leader, uploader := foundWithBackups(t, c, maxLoss)
			needTwoCopies(t, leader)
			putMany(t, leader, "key", 5, 10)
			uploader.Kill()
			_ = put(t.Context(), pb.NewKVClient(leader.Conn()), "blocks the log", 1)
			time.Sleep(5 * time.Second)
			keys, files := restoredKeys(t, leader, sharedBackups)
			time.Sleep(5 * time.Minute)
			if _, later := restoredKeys(t, leader, sharedBackups); keys != 5 || later != files {
				t.Errorf("the backups have %d of 5 keys in %d files, and later %d files", keys, files, later)
			}

			saved, err := backups.Client{Admin: leader.Admin()}.Save(t.Context())
			check(t, err)
			if st := backupStatus(t, leader); len(saved.Missing) > 0 || saved.Full.Revision != 6 || !st.ReadOnly || *st.LastFull != *saved.Full {
				t.Errorf("saved %+v; the status is %+v", saved, st)
			}

			disk := fsys.FromContext(leader.Context())
			check(t, disk.Rename(sharedBackups, sharedBackups+".away"))
			if time.Sleep(time.Minute); backupStatus(t, leader).OK {
				t.Error("the status is OK without the target")
			}
			check(t, disk.Rename(sharedBackups+".away", sharedBackups))

			leader.Kill()
			start(t, leader)
			time.Sleep(10 * time.Second)
			if saved, err = (backups.Client{Admin: leader.Admin()}).Save(t.Context()); err != nil || saved.Full.Revision != 6 {
				t.Errorf("after a restart, the member has saved %+v: %v", saved.Full, err)
			}

			start(t, uploader)
			time.Sleep(2 * time.Minute)
			if keys, _ := restoredKeys(t, leader, sharedBackups); keys != 6 || !backupStatus(t, leader).OK {
				t.Errorf("afterwards the backups have %d of 6 keys, and the status %+v", keys, backupStatus(t, leader))
			}
		})
	}
}

func TestSurvivorOfALostMajorityShipsItsChanges(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := foundThreeWithBackups(t, c, sharedBackups)
		putMany(t, hosts[2], "key", 5, 10)
		hosts[0].Kill()
		hosts[1].Kill()
		lost := time.Now()
		time.Sleep(6 * time.Second)
		if keys, _ := restoredKeys(t, hosts[2], sharedBackups); keys != 5 {
			t.Errorf("the backups have %d of 5 keys", keys)
		}
		saved, err := backups.Client{Admin: hosts[2].Admin()}.Save(t.Context())
		if check(t, err); len(saved.Missing) == 0 || saved.Full.Time.After(lost) {
			t.Errorf("a member without a quorum claims to be current: %v at %v", saved.Missing, saved.Full.Time)
		}
	})
}

// The member may have missed a change of the settings, too.
func TestMemberThatIsBehindTheTargetSavesNothing(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := foundThreeWithBackups(t, c, sharedBackups)
		cutOff(c, hosts[2])
		putMany(t, hosts[1], "key", 5, 10)
		time.Sleep(time.Minute)
		if _, err := (backups.Client{Admin: hosts[2].Admin()}).Save(t.Context()); !strings.Contains(fmt.Sprint(err), "newer data") {
			t.Errorf("the error is %v", err)
		}
	})
}

// Otherwise a restore to a time would return later writes.
func TestBackupWithoutAQuorumIsNotDatedBeforeItsWrites(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(2, func(h *servertest.Host) { h.Config.Backup = server.Backup{To: sharedBackups, MaxLoss: -1} })
		time.Sleep(5 * time.Second)
		written := time.Now()
		putMany(t, hosts[0], "key", 1, 10)
		time.Sleep(2 * time.Second) // the journal is dropped
		hosts[1].Kill()
		lost := time.Now()
		time.Sleep(5 * time.Second)
		saved, err := backups.Client{Admin: hosts[0].Admin()}.Save(t.Context())
		if check(t, err); saved.Full.Time.Before(written) || saved.Full.Time.After(lost) {
			t.Errorf("the backup is dated %v, want %v to %v", saved.Full.Time, written, lost)
		}
	})
}

func TestStopShipsWhileARequestWaitsForAQuorum(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := foundThreeWithBackups(t, c, sharedBackups)
		putMany(t, hosts[1], "key", 5, 10)
		hosts[0].Kill()
		hosts[2].Kill()
		kv := pb.NewKVClient(hosts[1].Conn())
		go func() { _, _ = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("waits")}) }()
		time.Sleep(10 * time.Millisecond)
		c.SetSharedDelay(3 * time.Second)
		hosts[1].Stop()
		if keys, _ := restoredKeys(t, hosts[1], sharedBackups); keys != 5 {
			t.Errorf("the backups have %d of 5 keys", keys)
		}
	})
}
