package process

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// copyDir copies the data directory of a member that is down.
func copyDir(t *testing.T, from, to string) {
	t.Helper()
	err := os.RemoveAll(to)
	if err == nil {
		err = os.CopyFS(to, os.DirFS(from))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// untrusted waits for m to exit, and checks that m reported an outdated data directory.
func untrusted(t *testing.T, m *member) {
	t.Helper()
	code, log := m.exit(), m.Output()
	if code != exitData {
		t.Fatalf("%s ended with %d, want %d", m.Name, code, exitData)
	}
	for _, words := range []string{m.Name + " runs on", "copy of its data directory", "start " + m.Name + " with an empty data directory"} {
		if !strings.Contains(log, words) {
			t.Errorf("%s does not say %q", m.Name, words)
		}
	}
}

// A member whose directory is restored from an older copy is refused, exits, and doesn't
// start again. The cluster loses nothing. A clone of the directory on another machine is
// also refused, and the original member keeps running.
func TestRolledBackOrClonedDisk(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	l := leader(t, ms)
	m := follower(ms, l)
	c := dial(t, l)
	m.Kill()
	image := m.Dir + "-image"
	copyDir(t, m.Dir, image)
	for i := range 2 {
		m.start()
		ready(t, m)
		put(t, c, fmt.Sprint("boot ", i), "acknowledged")
		same(t, l, m)
		m.Kill()
	}
	m.start()
	ready(t, m)
	same(t, l, m)

	clone := newMember(t, m.Name, "--join-only", "--seeds", l.Peer)
	copyDir(t, image, clone.Dir)
	clone.start()
	untrusted(t, clone)
	// A leader that took the member for the copy would have closed its connections. A write
	// through the member shows that the leader still accepts it.
	through := dial(t, m)
	eventually(t, m.Name+" goes on, with a leader", func() bool {
		if !m.Running() {
			t.Fatalf("%s has ended, and not its clone alone", m.Name)
		}
		s, err := m.status()
		return err == nil && s.Leader != 0 && tryPut(through, "beside the clone", "acknowledged")
	})

	m.Kill()
	copyDir(t, image, m.Dir)
	m.start()
	untrusted(t, m)
	m.start()
	untrusted(t, m)

	put(t, c, "after", "acknowledged")
	for _, key := range []string{"boot 0", "boot 1", "after"} {
		if got := get(t, c, key); got != "acknowledged" {
			t.Errorf("%s is %q", key, got)
		}
	}
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
	m.start()
	ready(t, m)
	same(t, l, m)
}
