package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/exit"
)

// Scripts save to a file from mktemp, or to the same name each night.
func TestSnapshotSaveToAFileThatExists(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir := t.TempDir()
		file, link := filepath.Join(dir, "backup"), filepath.Join(dir, "link")
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(file, link); err != nil {
			t.Fatal(err)
		}
		addr, stop := alone(t, "n1", filepath.Join(dir, "n1"))
		defer stop()
		for _, step := range []struct {
			line string
			code exit.Code
			says string
		}{
			{"snapshot save " + file, exit.OK, "saved"},
			{"put a 1", exit.OK, "revision 2"},
			{"snapshot save " + file, exit.Usage, "add --overwrite"},
			{"snapshot save --overwrite " + link, exit.Usage, "not a regular file"},
			{"snapshot save --overwrite " + dir, exit.Usage, "not a regular file"},
			{"snapshot save --overwrite " + file + " --timeout 100ms --endpoint " + nobody(t), exit.Failed, "can't connect"},
			{"snapshot status -w json " + file, exit.OK, `"revision":1,`},
			{"snapshot save --overwrite " + file, exit.OK, "saved"},
			{"snapshot status -w json " + file, exit.OK, `"revision":2,`},
		} {
			code, out, stderr := runCommand(t, []string{"MUSTER_ENDPOINT=" + addr, "ETCDCTL_COMMAND_TIMEOUT=1m"}, strings.Fields(step.line)...)
			if code != step.code || !strings.Contains(out+stderr, step.says) {
				t.Fatalf("muster %s: exit %d, want %d and %q\n%s%s", step.line, code, step.code, step.says, out, stderr)
			}
		}
	})
}
