package backups_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

func (c *cluster) setPaused(reason string) {
	c.t.Helper()
	_, err := c.client().Admin.SetPolicy(c.context(), admin.PolicyEdit{Settings: map[string]string{"paused": reason}})
	c.check(err)
}

// wantPaused checks the policy that a restore of the series would get.
func (c *cluster) wantPaused(series, reason string) {
	c.t.Helper()
	t, _ := c.series(c.dir, series)
	s, err := archive.NewestSafeguards(c.context(), t, series)
	if err != nil || s == nil || s.Policy.Paused != reason || s.Voters != len(c.servers) {
		c.t.Fatalf("the target has %+v, %v; want the pause %q", s, err, reason)
	}
}

func TestSafeguardsFollowTheCluster(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		series := c.set(c.settings()).Series
		c.wantPaused(series, "")
		c.setPaused("within max-loss")
		time.Sleep(200 * time.Millisecond)
		c.wantPaused(series, "within max-loss")

		folder := filepath.Join(c.dir, series, "safeguards")
		files, _ := filepath.Glob(filepath.Join(folder, "*"))
		if len(files) != 1 {
			t.Fatalf("the files are %v", files)
		}
		c.check(os.WriteFile(files[0], []byte("damaged"), 0o600))
		c.verify()
		c.wantPaused(series, "within max-loss")

		c.check(os.RemoveAll(folder))
		c.check(os.WriteFile(folder, nil, 0o600))
		c.setPaused("after a failure")
		if text := c.awaitReason(reasoncode.BackupFailing); !strings.Contains(text, "the policy") {
			t.Errorf("the problem is %q", text)
		}
		c.check(os.Remove(folder))
		c.awaitOK()
		c.wantPaused(series, "after a failure")
	})
}

func TestStoppingMemberSavesTheSafeguards(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		settings := c.settings()
		settings.MaxLoss = "1h"
		series := c.set(settings).Series
		c.setPaused("at the stop")
		c.check(c.servers[0].Stop(c.context()))
		c.wantPaused(series, "at the stop")
	})
}

func TestMemberWithoutAQuorumSavesTheSafeguards(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 2, nil)
		settings := c.settings()
		settings.MaxLoss = "1h"
		st := c.set(settings)
		bringBack := c.takeTargetAway()
		c.setPaused("alone")
		time.Sleep(500 * time.Millisecond)
		c.stop(c.index(st.Member))
		bringBack()
		time.Sleep(time.Minute)
		c.wantPaused(st.Series, "alone")
	})
}
