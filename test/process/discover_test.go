package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// Nodes with file discovery found a cluster once the file lists enough of them, and admit
// later nodes. The file is incomplete, and includes the node's own address. A dead address
// delays the founding until it is removed.
func TestDiscoveryByFile(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "peers")
	var ms []*member
	for i := range 3 {
		ms = append(ms, newMember(t, fmt.Sprint("n", i+1), "--discover", "file:"+file, "--expect", "3"))
	}
	ms[0].start()
	ms[1].start()
	says(t, "discovery_failed", ms[:2]...)
	write(t, file, "127.0.0.1:1", ms[0].Peer, ms[1].Peer)
	says(t, "too_few_eligible", ms[:2]...)
	inNoCluster(t, ms[:2]...)
	ms[2].start() // which is in no file, and finds the others
	says(t, "seed_unreachable", ms...)
	inNoCluster(t, ms...)
	write(t, file, ms[0].Peer, ms[1].Peer)
	id := ready(t, ms...)
	put(t, dial(t, ms...), "k", "v")

	late := newMember(t, "n4", "--discover", "file:"+file, "--join-only")
	late.start()
	if got := ready(t, late); got != id {
		t.Fatalf("n4 is in cluster %s, want %s", got, id)
	}
	if got := get(t, dial(t, late), "k"); got != "v" {
		t.Fatalf("n4 has %q", got)
	}
}

// The error for an invalid discovery source lists the valid forms.
func TestDiscoverSpec(t *testing.T) {
	t.Parallel()
	out, code := muster(t, "serve", "--data-dir", t.TempDir(), "--expect", "3", "--discover", "carrier-pigeon:coop")
	if code != 2 || !strings.Contains(out, `"carrier-pigeon:coop"`) || !strings.Contains(out, "dns:NAME[:PORT]") {
		t.Fatalf("exit %d:\n%s", code, out)
	}
}

// write replaces a file by another with these lines.
func write(t *testing.T, file string, lines ...string) {
	t.Helper()
	next := file + ".next"
	if err := os.WriteFile(next, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next, file); err != nil {
		t.Fatal(err)
	}
}
