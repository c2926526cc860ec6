package backups_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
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
		c.awaitReason(event.CodeBackupNotAllowed)
		if text := c.awaitReason(event.CodeBackupFailing); !strings.Contains(text, "not allowed") {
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
