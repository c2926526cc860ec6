package process

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// backUpRarely sets backups that ship no change during a test. It returns their directory, and ms with the uploader,
// which is a follower, first.
func backUpRarely(t *testing.T, ms []*member) (dir string, _ []*member) {
	dir, ms = t.TempDir(), slices.Clone(ms)
	succeeds(t, ms[0], "backup", "set", "--to", dir, "--max-loss", "30m")
	eventually(t, "a follower has taken a backup", func() bool {
		var status struct{ Member string }
		out, code := muster(t, "backup", "status", "--output", "json", "--endpoint", ms[0].Client)
		if code != 0 || json.Unmarshal([]byte(out), &status) != nil {
			return false
		}
		i := slices.IndexFunc(ms, func(m *member) bool { return m.Name == status.Member })
		ms[0], ms[i] = ms[i], ms[0]
		return ms[0] != leader(t, ms)
	})
	return dir, ms
}

func backupsHave(t *testing.T, dir string, keys int) bool {
	out, code := muster(t, "backup", "verify", "--from", dir)
	t.Log(out)
	return code == 0 && strings.Contains(out, fmt.Sprintf("has %d keys", keys))
}

func TestLastWritesAreShippedIfTheUploaderStopsFirst(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	dir, ms := backUpRarely(t, formed(t))
	c := dial(t, ms[2])
	for i, m := range ms {
		if i < 2 {
			put(t, c, "before the stop of "+m.Name, "")
		}
		if err := m.Stop(patience); err != nil {
			t.Fatal(err)
		}
	}
	if !backupsHave(t, dir, 2) {
		t.Error("the backups lack a write")
	}
}

func TestLastCopyIsBackedUp(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	all := founders(t, 3)
	all[0].start()
	all[1].start()
	all[2].start("--witness")
	ready(t, all[:2]...)
	succeeds(t, all[0], "policy", "set", "min-copies=2")
	dir, ms := backUpRarely(t, all[:2])
	c := dial(t, ms[1])
	put(t, c, "a", "")
	put(t, c, "b", "")
	ms[0].Kill()
	eventually(t, "the backups have both writes", func() bool { return backupsHave(t, dir, 2) })
	succeeds(t, ms[1], "backup", "now")

	all[2].Kill()
	if out, code := muster(t, "backup", "now", "--endpoint", ms[1].Client); code != 8 || !strings.Contains(out, "has backed up") {
		t.Errorf("without a quorum, the exit code is %d: %s", code, out)
	}
}
