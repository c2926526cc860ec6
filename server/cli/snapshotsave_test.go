package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// expectOutput runs a command line, and checks its exit code and a part of its output.
func expectOutput(t testing.TB, want cmdline.ExitCode, says, line string) {
	t.Helper()
	if code, out, errs := runCommand(t, nil, strings.Fields(line)...); code != want || !strings.Contains(out+errs, says) {
		t.Fatalf("muster %s: code %d, want %d and %q\n%s%s", line, code, want, says, out, errs)
	}
}

func TestNativeSnapshotsRestoreAndConvert(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		dir := t.TempDir() + string(filepath.Separator)
		addr, stop := alone(t, "n1", dir+"n1")
		save := "snapshot save --endpoint " + addr + " " + dir
		expectOutput(t, cmdline.ExitOK, "", "put a 1 --endpoint "+addr)
		expectOutput(t, cmdline.ExitOK, `"current": true`, save+"etcd -o json")
		expectOutput(t, cmdline.ExitOK, "at revision 2,", save+"plain --format native")
		expectOutput(t, cmdline.ExitOK, `"revision": 2`, save+"packed.tgz --format native --keep-compacted -o json")
		expectOutput(t, cmdline.ExitUsage, "needs --format native", save+"x --keep-compacted")
		stop()
		expectOutput(t, cmdline.ExitOK, "at revision 2", "snapshot save --format native "+dir+"stopped --data-dir "+dir+"n1")
		expectOutput(t, cmdline.ExitOK, "at revision 2", "snapshot convert --format native "+dir+"etcd "+dir+"back")
		want, _ := os.ReadFile(dir + "etcd")
		for _, name := range []string{"plain", "packed.tgz", "stopped", "back"} {
			expectOutput(t, cmdline.ExitOK, "at revision 2", "snapshot convert --overwrite "+dir+name+" "+dir+"converted")
			if got, err := os.ReadFile(dir + "converted"); err != nil || !bytes.Equal(got, want) {
				t.Errorf("the conversion of %s differs from the file that was saved in etcd's format: %v", name, err)
			}
		}
		expectOutput(t, cmdline.ExitOK, "", "restore "+dir+"plain --name r1 --data-dir "+dir+"r1")
		addr, _ = alone(t, "r1", dir+"r1")
		expectOutput(t, cmdline.ExitOK, `"value": "1"`, "get a -o json --endpoint "+addr)
	})
}

func TestSnapshotSaveWithoutAQuorum(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		peers := []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}
		start := func(i int) *server.Server {
			cfg := server.Config{Listen: "127.0.0.1:0", Node: muster.Config{
				Name: "abc"[i : i+1], DataDir: t.TempDir(), PeerListen: peers[i], Seeds: peers, Network: bubble.Network(t),
			}}
			private.Options(&cfg.Node).ClientNetwork = bubble.Network(t)
			s, err := server.Start(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { s.Close() })
			return s
		}
		a, begin := start(0), time.Now()
		save := "snapshot save --overwrite --timeout 2s --endpoint " + a.ClientAddr() + " " + filepath.Join(t.TempDir(), "file")
		expectOutput(t, cmdline.ExitFailed, "timed out after 2s", save)
		if took := time.Since(begin); took > 6*time.Second { // it includes `muster why`
			t.Errorf("a node without a cluster held the command for %v", took)
		}
		b, c := start(1), start(2)
		expectOutput(t, cmdline.ExitOK, "", "put a 1 --timeout 1m --endpoint "+a.ClientAddr())
		b.Close()
		c.Close()
		expectOutput(t, cmdline.ExitFailed, "add --allow-doubtful", save)
		expectOutput(t, cmdline.ExitIncomplete, `"current": false`, save+" --allow-doubtful -o json")
	})
}
