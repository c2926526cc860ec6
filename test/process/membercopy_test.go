package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Runbooks for etcd move a member by copying the subdirectory member, which doesn't have muster's data.
// Such a copy is refused, also if the last release has created it, and that release still opens the original.
func TestCopyOfMemberSubdirectory(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel()
	serve := func(m *member, binary string) {
		m.Program = binary
		m.startWithEtcdFlags()
	}
	old := newMember(t, "n1")
	for i, binary := range []string{released, today, released, today} {
		serve(old, binary)
		if i == 0 {
			put(t, dial(t, old), "key", "value")
		}
		if got := get(t, dial(t, old), "key"); got != "value" {
			t.Fatalf("start %d: the key has %q", i+1, got)
		}
		old.Kill()
		if _, err := os.Stat(filepath.Join(old.Dir, "member/snap/db")); i > 0 && err != nil {
			t.Errorf("start %d: installers don't see the member: %v", i+1, err)
		}

		m := newMember(t, "n1")
		cp := exec.CommandContext(t.Context(), "sh", "-c", `mkdir "$1" && cp -r "$0/member" "$1/"`, old.Dir, m.Dir)
		if out, err := cp.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		serve(m, today)
		if code := m.exit(); code != 5 || !strings.Contains(m.Output(), "doesn't have the member's data") {
			t.Fatalf("start %d: the copy exits with %d", i+1, code)
		}
	}
}
