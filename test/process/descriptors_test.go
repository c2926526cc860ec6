//go:build linux

package process

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// limitDescriptors makes m start with a limit that it can't raise.
func (m *member) limitDescriptors(limit int) {
	m.Prefix = []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, limit), "sh"}
}

// holdConnections opens n connections, sends greeting on each, and keeps them until the test ends.
func holdConnections(t *testing.T, network, addr, greeting string, n int) {
	t.Helper()
	for range n {
		c, err := net.Dial(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.Write([]byte(greeting))
	}
}

func TestIdleConnectionsDontStopAMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	m := newMember(t, "n1", "--single", "--snapshot-log-bytes=100000")
	m.limitDescriptors(256)
	m.start()
	ready(t, m)
	c := dial(t, m)
	put(t, c, "k", "before")
	holdConnections(t, "tcp", m.Client, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n", 300)
	holdConnections(t, "tcp", m.Client, "", 300)
	holdConnections(t, "tcp", m.Peer, "", 300)
	eventually(t, "why names the limit", func() bool { return strings.Contains(m.why(), "256 file descriptors") })
	for i := range 10 {
		put(t, c, fmt.Sprint(i), randomText(50_000))
	}
	joiner := newMember(t, "n2", "--join-only", "--seeds", m.Peer)
	joiner.start()
	ready(t, m, joiner)
	if out, code := muster(t, "snapshot", "save", filepath.Join(t.TempDir(), "saved.db"), "--endpoint", m.Client); code != 0 {
		t.Errorf("snapshot save: exit %d\n%s", code, out)
	}
	if strings.Contains(m.Output(), "too many open files") {
		t.Error("the member has run out of descriptors")
	}
}

func TestMemberWaitsForADescriptor(t *testing.T) {
	t.Parallel()
	m := startSingle(t, "n1", "--snapshot-log-bytes=100000")
	ready(t, m)
	c := dial(t, m)
	put(t, c, "k", "before")
	m.why() // opens the connection that is used below
	var usual unix.Rlimit
	if err := unix.Prlimit(m.PID(), unix.RLIMIT_NOFILE, nil, &usual); err != nil {
		t.Skip("can't change the limit of another process:", err)
	}
	unix.Prlimit(m.PID(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: usual.Max}, nil)
	written := make(chan struct{})
	go func() {
		defer close(written)
		for i := range 5 { // the snapshot needs files, so some of these wait
			c.Put(t.Context(), fmt.Sprint(i), randomText(50_000))
		}
	}()
	eventually(t, "why says that no descriptor is left", func() bool { return strings.Contains(m.why(), "none left") })
	unix.Prlimit(m.PID(), unix.RLIMIT_NOFILE, &usual, nil)
	<-written
	put(t, c, "k", "after")
	if code := m.term(); code != 0 {
		t.Errorf("exit %d", code)
	}
}
