package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/cli/internal/exit"
)

// Today's build opens the directories of two members and a witness that a release has written. The witness still
// knows that n2 has missed a write, and keeps it from leading without n1. On the network in memory, the members can
// have the addresses that they had then.
func TestReleasedWitnessDirectories(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob(releasedFiles + "*/witness.tar.gz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no release has a witness: %v", err)
	}
	for _, archive := range archives {
		files := t.TempDir()
		if out, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", files).CombinedOutput(); err != nil {
			t.Fatalf("unpack %s: %v: %s", archive, err, out)
		}
		bubble.Loopback(t, func(t testing.TB) {
			serve := func(name string, flags ...string) *serving {
				dir := filepath.Join(files, name)
				addresses, err := os.ReadFile(dir + ".addresses")
				if err != nil {
					t.Fatal(err)
				}
				client, peer, _ := strings.Cut(string(addresses), " ")
				return startServe(t, client, append(flags, "--name", name, "--data-dir", dir, "--peer-listen", peer)...)
			}
			serve("n3", "--witness")
			n2 := backupUser{t, serve("n2").client}
			awaitOutput(t, "n2 is behind the witness n3", "why", "--endpoint", n2.endpoint)
			n2.try(exit.Failed, "get /both")

			n1 := serve("n1")
			awaitOutput(t, "written", "put", "/today", "3", "--endpoint", n2.endpoint)
			n2.has("/both 1 /only-n1 2 /today 3")

			time.Sleep(10 * time.Second) // the witness learns that n2 has caught up
			n1.signals <- os.Interrupt
			n1.wait()
			awaitOutput(t, "written", "put", "/without-n1", "4", "--endpoint", n2.endpoint)
			n2.has("/both 1 /only-n1 2 /today 3 /without-n1 4")
		})
	}
}
