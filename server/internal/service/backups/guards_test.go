package backups_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/archive"
	"github.com/musterhq/muster/server/internal/restore"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestARecoveredClusterWritesNoPlainTextUnlessTold(t *testing.T) {
	for _, how := range []string{"restored", "restored without settings", "re-formed"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, func(c *cluster, cfg *server.Config) { cfg.Backup.To = c.dir })
				dir, plain := c.series(c.dir, c.awaitOK().Series)
				c.stop(0)
				recovered := c.copyDisk(0)
				c.start(0)
				_, recipient, err := archive.NewKey()
				c.check(err)
				s := c.settings()
				s.Recipients = []string{recipient}
				c.set(s)
				c.now()
				c.stop(0)
				if how != "re-formed" {
					c.check(os.RemoveAll(recovered))
					_, err = restore.Run(c.context(), restore.Backups{Target: dir, Series: plain}, recovered, restore.Options{Name: "n1"})
				} else {
					_, err = muster.ForceNew(recovered, muster.ForceNewOptions{})
				}
				c.check(err)
				c.configs[0].Node.DataDir = recovered
				if how == "restored without settings" {
					c.configs[0].Backup.To = ""
					c.start(0)
					_, err = c.client().Set(c.context(), c.settings())
					if err == nil || !strings.Contains(err.Error(), "--encrypt-to none") {
						t.Fatalf("settings without a key: %v", err)
					}
				} else {
					c.start(0)
					if text := c.awaitReason(event.CodeBackupFailing); !strings.Contains(text, "--encrypt-to none") {
						t.Error(text)
					}
					_, err = c.client().Set(c.context(), c.settings()) // says nothing about encryption
					c.check(err)
					c.now()
				}
				if folders, _ := filepath.Glob(c.dir + "/*/[fc][uh]*"); len(folders) != 2 {
					t.Errorf("the folders of full backups and changes are %q", folders)
				}
				s.Recipients = []string{backups.None}
				c.set(s)
			})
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
		c.awaitReason(event.CodeBackupFailing)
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
