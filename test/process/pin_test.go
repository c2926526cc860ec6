package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// All founders lose their disks and restart with the same flags. One founder's pin file,
// which records the old cluster ID, prevents a second cluster, and `muster why` names the
// file. Once the file is deleted, a new cluster forms.
func TestAllDisksWipedButAPin(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	pin := filepath.Join(t.TempDir(), "pin")
	ms[1].Flags = append(ms[1].Flags, "--pin-file", pin)
	for _, m := range ms {
		m.start()
	}
	id := ready(t, ms...)
	killAll(ms, true) // or the first wiped node could join the two that still run
	for _, m := range ms {
		m.wipe()
		m.start()
	}
	says(t, "pinned", ms[1])
	says(t, "seed_pinned", ms[0], ms[2])
	inNoCluster(t, ms...)
	out, code := muster(t, "why", "--endpoint", ms[1].Client)
	words := strings.Join(strings.Fields(out), " ") // lines are folded
	if code != 0 || !strings.Contains(words, id.String()) || !strings.Contains(words, "delete "+pin) {
		t.Fatalf("muster why: code %d\n%s", code, out)
	}
	ms[1].Kill()
	if err := os.Remove(pin); err != nil {
		t.Fatal(err)
	}
	ms[1].start()
	if again := ready(t, ms...); again == id {
		t.Fatalf("cluster %s came back from empty disks", id)
	}
}

// A node doesn't start if its pin file is invalid or can't be written. The two cases have
// different exit codes.
func TestPinRefused(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	pin := filepath.Join(dir, "pin")
	if err := os.WriteFile(pin, []byte("not a pin"), 0o600); err != nil {
		t.Fatal(err)
	}
	m := newMember(t, "n1", "--single")
	m.start("--pin-file", pin)
	if code := m.exit(); code != exitData || !strings.Contains(m.Output(), pin) || !strings.Contains(m.Output(), "delete it") {
		t.Fatalf("a damaged pin: exit %d\n%s", code, m.Output())
	}
	m.start("--pin-file", filepath.Join(dir, "missing", "pin"))
	if code := m.exit(); code != exitUsage || !strings.Contains(m.Output(), "mount its disk") {
		t.Fatalf("no place for a pin: exit %d\n%s", code, m.Output())
	}
}
