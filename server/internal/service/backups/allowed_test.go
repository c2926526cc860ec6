package backups_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestEachMemberEnforcesItsList(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		c.set(c.settings())

		// The member gets its list after the target was set.
		c.stop(0)
		c.check(os.RemoveAll(c.dir))
		c.check(os.Mkdir(c.dir, 0o700))
		allowed := filepath.Join(t.TempDir(), "allowed")
		c.configs[0].Backup = server.Backup{Allow: []string{allowed}}
		c.start(0)
		c.put("a", "1")
		c.awaitReason(reasoncode.BackupNotAllowed)
		if text := c.awaitReason(reasoncode.BackupFailing); !strings.Contains(text, "not allowed") {
			t.Errorf("the uploader reports %q", text)
		}
		if files, _ := os.ReadDir(c.dir); len(files) > 0 {
			t.Errorf("the member has written %v", files)
		}

		s := c.settings()
		s.Location = filepath.Join(allowed, "prod")
		c.set(s)
	})
}

// refuses checks that every member refuses to make to the cluster's target.
func (c *cluster) refuses(to target.Config) {
	c.t.Helper()
	for i, s := range c.servers {
		if _, err := c.clientOf(s).Set(c.context(), backups.Settings{Config: to}); err == nil || !strings.Contains(err.Error(), "is not allowed") {
			c.t.Errorf("member %d, %+v: %v", i, to, err)
		}
	}
}

func TestConfiguredTargetIsTheDefaultList(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 2, func(c *cluster, cfg *server.Config) {
			if cfg.Node.Name == "n1" { // the other member must not be a way around
				cfg.Backup.To = c.dir
			}
		})
		c.awaitOK()
		other := filepath.Join(t.TempDir(), "other")
		c.refuses(target.Config{Location: other})
		c.refuses(target.Config{Location: c.dir + "-2"})
		c.refuses(target.Config{Location: "s3://bucket/prod", Endpoint: "http://127.0.0.1:1"})
		if _, err := os.Stat(other); err == nil {
			t.Error("a refused directory was created")
		}

		// A stored target stays in use, although --backup-to names another one. An upgraded cluster may have that.
		for i := range c.configs {
			c.stop(i)
			c.configs[i].Backup.Allow = []string{c.dir, other}
			c.start(i)
		}
		s := c.settings()
		s.Location = other
		c.set(s)
		c.stop(0)
		c.configs[0].Backup.Allow = nil
		c.start(0)
		c.put("a", "1")
		s.Every = "2h"
		if st := c.set(s); st.Settings.Location != other {
			t.Errorf("the target is %s", st.Settings.Location)
		}
		c.refuses(target.Config{Location: other + "-2"})
		c.set(c.settings())
	})
}

func TestRequestsCannotChooseTheS3Server(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		for range 2 { // before the first target is set, and afterwards
			c.refuses(target.Config{Location: "s3://bucket/prod", Endpoint: "http://127.0.0.1:1"})
			c.refuses(target.Config{Location: "s3://bucket/prod", CAFile: filepath.Join(t.TempDir(), "ca.pem")})
			c.refuses(target.Config{Location: "s3://bucket/prod", Region: "other.example"})
			c.dir = filepath.Join(t.TempDir(), "backups")
			c.set(c.settings())
		}
	})
}
