package virtual

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// foundWithBackups returns a cluster with a witness, once its follower uploads the backups.
func foundWithBackups(t *testing.T, c *servertest.Cluster, maxLoss time.Duration) (leader, uploader *servertest.Host) {
	leader, uploader, _ = foundWithWitness(c, func(h *servertest.Host) {
		if h.Name != "n3" {
			h.Config.Backup = server.Backup{To: servertest.SharedDir + "/backups", Every: time.Minute, MaxLoss: maxLoss}
		}
	})
	time.Sleep(10 * time.Second)
	if st := backupStatus(t, leader); st.Member != uploader.Name || !st.OK {
		t.Fatalf("the status of the backups is %+v", st)
	}
	return leader, uploader
}

func backupStatus(t *testing.T, h *servertest.Host) backups.Status {
	st, err := backups.Client{Admin: h.Admin()}.Status(t.Context())
	check(t, err)
	return st
}

func TestRequestedBackupDoesntPause(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, uploader := foundWithBackups(t, c, 2*time.Second)
		c.SetSharedDelay(100 * time.Millisecond)
		job, err := backups.Client{Admin: leader.Admin()}.Now(t.Context())
		check(t, err)
		time.Sleep(50 * time.Millisecond)
		uploader.Kill()
		time.Sleep(30 * time.Second)
		if st := backupStatus(t, leader); st.NowJob.Done < job {
			t.Errorf("the job is not done: %+v; notes: %v", st.NowJob, st.Notes)
		}
	})
}

// With only full backups, no changes are pending although the target lacks some.
func TestFullBackupsDontPauseWhileTheTargetLacksAWrite(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, uploader := foundWithBackups(t, c, -1)
		putMany(t, leader, "key", 1, 10)
		uploader.Kill()
		time.Sleep(2 * time.Minute)
		if st := backupStatus(t, leader); st.LastFull.Revision != 2 {
			t.Errorf("the last backup has revision %d; OK: %v; notes: %v", st.LastFull.Revision, st.OK, st.Notes)
		}
	})
}
