package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// serving is a `muster serve` in this process.
type serving struct {
	t       testing.TB
	client  string // address
	signals chan os.Signal
	exited  chan struct{}
	code    cmdline.ExitCode // set when exited is closed
	stderr  bytes.Buffer     // read it after exited is closed
}

func startServe(t testing.TB, client string, args ...string) *serving {
	t.Helper()
	s := start(t, append([]string{"serve", "--listen", client}, args...)...)
	s.client = client
	return s
}

// start runs a command until the end of the test.
func start(t testing.TB, args ...string) *serving {
	t.Helper()
	s := &serving{t: t, signals: make(chan os.Signal, 2), exited: make(chan struct{})}
	p := &cmdline.Process{In: strings.NewReader(""), Out: &bytes.Buffer{}, Err: &s.stderr, Signals: s.signals, Network: bubble.Network(t)}
	p.Env = environment(nil)
	go func() {
		defer close(s.exited)
		s.code = run(p, args)
	}()
	t.Cleanup(func() {
		s.signals <- os.Interrupt
		s.wait()
	})
	return s
}

// wait returns when serve has ended.
func (s *serving) wait() cmdline.ExitCode {
	s.t.Helper()
	select {
	case <-s.exited:
		return s.code
	case <-time.After(eventually.Timeout):
		s.t.Fatal("serve does not end")
		return 0
	}
}

// awaitOutput runs a client command until its output contains want.
func awaitOutput(t testing.TB, want string, args ...string) {
	t.Helper()
	eventually.NoError(t, fmt.Sprintf("muster %s prints %q", strings.Join(args, " "), want), func() error {
		if _, out, stderr := runCommand(t, nil, args...); !strings.Contains(out, want) {
			return fmt.Errorf("it prints %q, %q", out, stderr)
		}
		return nil
	})
}

func TestServeStopRestart(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		dir, client, peer := filepath.Join(t.TempDir(), "d"), nobody(t), nobody(t)
		first := startServe(t, client, "--name", "n1", "--single", "--data-dir", dir, "--peer-listen", peer)
		awaitOutput(t, "written", "put", "a", "b", "--endpoint", client)

		code, _, stderr := runCommand(t, nil, "serve", "--name", "n1", "--data-dir", dir, "--listen", nobody(t), "--peer-listen", nobody(t))
		if code != cmdline.ExitData || !strings.Contains(stderr, dir) {
			t.Errorf("a second node in the same directory: exit %d, %s", code, stderr)
		}
		code, _, stderr = runCommand(t, nil, "serve", "--name", "n2", "--single", "--data-dir", dir+"2", "--listen", client, "--peer-listen", nobody(t))
		if code != cmdline.ExitFailed || !strings.Contains(stderr, client) || !strings.Contains(stderr, "--listen") {
			t.Errorf("a second node on the same port: exit %d, %s", code, stderr)
		}

		first.signals <- os.Interrupt
		if code := first.wait(); code != cmdline.ExitOK {
			t.Fatalf("stopped with exit %d: %s", code, first.stderr.String())
		}
		// A directory that is a member's needs neither --single nor --seeds.
		again := startServe(t, client, "--name", "n1", "--data-dir", dir, "--peer-listen", peer, "--log-format", "json")
		awaitOutput(t, `"value": "b"`, "get", "a", "--output", "json", "--endpoint", client)
		if code, _, stderr := runCommand(t, nil, "leave", "--endpoint", client); code != cmdline.ExitFailed {
			t.Errorf("the last member leaves: exit %d, %s", code, stderr)
		}
		again.signals <- os.Interrupt
		if code := again.wait(); code != cmdline.ExitOK || !strings.HasPrefix(again.stderr.String(), `{"time":`) {
			t.Errorf("exit %d, %s", code, again.stderr.String())
		}
	})
}

func TestServeWithoutAWayToACluster(t *testing.T) {
	code, _, stderr := runMuster(nil, "serve", "--data-dir", filepath.Join(t.TempDir(), "d"), "--listen", nobody(t))
	if code != cmdline.ExitUsage || !strings.Contains(stderr, "--seeds") || !strings.Contains(stderr, "--single") || !strings.Contains(stderr, "--join-only") {
		t.Errorf("exit %d, %s", code, stderr)
	}
	code, _, stderr = runMuster([]string{"MUSTER_EXPECT=1"}, "serve", "--seeds", nobody(t), "--data-dir", filepath.Join(t.TempDir(), "d"), "--listen", nobody(t))
	if code != cmdline.ExitUsage || !strings.Contains(stderr, "--single") {
		t.Errorf("exit %d, %s", code, stderr)
	}
	code, _, stderr = runMuster(nil, "serve", "--single", "--data-dir", filepath.Join(t.TempDir(), "d"), "--listen", "0.0.0.0:0")
	if code != cmdline.ExitUsage || !strings.Contains(stderr, "--advertise") {
		t.Errorf("exit %d, %s", code, stderr)
	}
}

func TestNodeThatLeftEndsWith3AndStaysOut(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		dir, p1 := t.TempDir(), nobody(t)
		c1, c2 := nobody(t), nobody(t)
		startServe(t, c1, "--name", "n1", "--single", "--data-dir", filepath.Join(dir, "1"), "--peer-listen", p1)
		leaver := []string{"--name", "n2", "--join-only", "--seeds", p1, "--data-dir", filepath.Join(dir, "2"), "--peer-listen", nobody(t)}
		second := startServe(t, c2, leaver...)
		awaitOutput(t, `"name": "n2"`, "members", "--output", "json", "--endpoint", c1)
		awaitOutput(t, "has left the cluster", "leave", "--endpoint", c2)
		if code := second.wait(); code != cmdline.ExitRemoved || !strings.Contains(second.stderr.String(), "with an empty data directory") {
			t.Errorf("exit %d, %s", code, second.stderr.String())
		}
		if code := startServe(t, c2, leaver...).wait(); code != cmdline.ExitRemoved {
			t.Errorf("started again: exit %d", code)
		}
	})
}

func TestDemoComesUpAndComesBack(t *testing.T) {
	three, one := t.TempDir(), t.TempDir()
	for _, run := range []struct{ dir, members string }{
		{three, "3"}, {three, "3"},
		{one, "1"}, {one, "1"}, {one, "3"}, {one, "3"},
	} {
		code, out, stderr := runMuster(nil, "demo", "--exit-after-ready", "--data-dir", run.dir, "--members", run.members)
		if code != cmdline.ExitOK || !strings.Contains(out, "every member was ready") || strings.Contains(out, "Try next") {
			t.Errorf("%s: exit %d, %s%s", run, code, out, stderr)
		}
	}
}

// The line comes before any warning, and also if the node then fails to start.
func TestFirstLogLineNamesVersionAndAddresses(t *testing.T) {
	const want = "starting muster version=" + muster.Version + " peer_listen=127.0.0.1:2380 client_listen="
	for _, mode := range []string{
		"--single", "--statefulset",
		"--etcd-flags --log-format=text --listen-peer-urls http://127.0.0.1:2380 --listen-client-urls http://127.0.0.1:2379",
	} {
		env := []string{"MUSTER_UNKNOWN=warning", "MUSTER_TOKEN=invalid"}
		_, _, stderr := runMuster(env, strings.Fields("serve "+mode+" --data-dir "+t.TempDir())...)
		first, _, _ := strings.Cut(stderr, "\n")
		if !strings.Contains(first, want) || !strings.HasSuffix(first, "127.0.0.1:2379") {
			t.Errorf("serve %s: %s", mode, stderr)
		}
	}
}
