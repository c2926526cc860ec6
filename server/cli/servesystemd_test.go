package cli

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// managerSocket returns the messages that a service sends to systemd. Like systemd, it always reads them at once.
func managerSocket(t *testing.T) <-chan string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", "200000")
	t.Setenv("WATCHDOG_PID", "")
	messages := make(chan string, 1<<16)
	go func() {
		buf := make([]byte, 4096)
		for n, err := c.Read(buf); err == nil; n, err = c.Read(buf) {
			messages <- string(buf[:n])
		}
	}()
	return messages
}

// heard reads messages until one contains want, and returns them.
func heard(t *testing.T, messages <-chan string, want string) (got []string) {
	t.Helper()
	for timeout := time.After(30 * time.Second); ; {
		select {
		case m := <-messages:
			if got = append(got, m); strings.Contains(m, want) {
				return got
			}
		case <-timeout:
			t.Fatalf("never heard %q: %q", want, got)
		}
	}
}

// A member that waits for another one reports that to systemd. It answers the watchdog,
// and is ready when the other one has started.
func TestServeReportsToSystemd(t *testing.T) {
	c := managerSocket(t)
	dir, peers := t.TempDir(), []string{nobody(t), nobody(t)}
	member := func(i int) *serving {
		return startServe(t, nobody(t), "--name", []string{"n1", "n2"}[i], "--data-dir", filepath.Join(dir, peers[i]), "--peer-listen", peers[i], "--seeds", strings.Join(peers, ","))
	}
	first := member(0)
	for _, want := range []string{peers[1], "WATCHDOG=1"} {
		if got := strings.Join(heard(t, c, want), "\n"); strings.Contains(got, "READY=1") {
			t.Errorf("ready without the other member: %q", got)
		}
	}
	member(1)
	heard(t, c, "READY=1\nSTATUS=") // the status may already warn that there are only two voters
	heard(t, c, "WATCHDOG=1")
	first.signals <- os.Interrupt
	heard(t, c, "STOPPING=1\nSTATUS=stopping")
	first.wait()
}

// A machine must finish booting even if its cluster has no quorum. Under etcd's flags, a member is ready only with a
// quorum, as etcd is.
func TestStartCompletesWithoutAQuorum(t *testing.T) {
	depth.Slow(t)
	c := managerSocket(t)
	a, b, client := "http://"+nobody(t), "http://"+nobody(t), "http://"+nobody(t)
	start(t, "serve", "--etcd-flags", "--name", "a", "--data-dir", t.TempDir(), "--initial-cluster", "a="+a+",b="+b,
		"--listen-peer-urls", a, "--initial-advertise-peer-urls", a, "--listen-client-urls", client, "--advertise-client-urls", client)
	heard(t, c, "STATUS=")
	peer, absent := nobody(t), nobody(t)
	startServe(t, nobody(t), "--data-dir", t.TempDir(), "--peer-listen", peer, "--seeds", peer+","+absent)
	if got := heard(t, c, "READY=1"); !strings.Contains(got[len(got)-1], absent) {
		t.Errorf("the status doesn't name the missing member %s: %q", absent, got[len(got)-1])
	}
	heard(t, c, "WATCHDOG=1")
}

func TestServeTellsSystemdWhereItServes(t *testing.T) {
	c := managerSocket(t)
	s := startServe(t, nobody(t), "--single", "--data-dir", t.TempDir(), "--peer-listen", nobody(t))
	heard(t, c, "STATUS=serving clients at "+s.client)
	s.signals <- os.Interrupt
	s.wait()
}

func TestServeTellsSystemdWhyItDoesNotStart(t *testing.T) {
	c := managerSocket(t)
	client := nobody(t)
	l, err := net.Listen("tcp", client)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := startServe(t, client, "--single", "--data-dir", t.TempDir(), "--peer-listen", nobody(t))
	heard(t, c, "STOPPING=1\nSTATUS=listen for clients on "+client)
	s.wait()
}

// Otherwise systemd would stop a member that still votes, and that the operator needs to inspect.
func TestDifferingMemberCompletesItsStart(t *testing.T) {
	dir := t.TempDir()
	args := []string{"--single", "--no-data-comparison", "--data-dir", dir, "--peer-listen", nobody(t)}
	for _, want := range []string{"STATUS=serving clients", "READY=1\nSTATUS=the data of"} {
		c := managerSocket(t)
		s := startServe(t, nobody(t), args...)
		heard(t, c, want)
		s.signals <- os.Interrupt
		s.wait()
		// A member that can't read this file counts as differing.
		if err := os.WriteFile(filepath.Join(dir, "differs"), []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
