package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// endpointsOf returns the value of --endpoint for the members.
func endpointsOf(ms ...*member) string {
	var list []string
	for _, m := range ms {
		list = append(list, m.Client)
	}
	return strings.Join(list, ",")
}

// background starts a client command, which is killed at the end of the test.
func background(t *testing.T, endpoints string, args ...string) *testproc.Process {
	t.Helper()
	p := &testproc.Process{Log: filepath.Join(t.TempDir(), "log"), Env: []string{"ETCDCTL_ENDPOINTS=" + endpoints}}
	if err := p.Start(testproc.Muster(t), append([]string{longTimeout}, args...)...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Logf("--- muster %s\n%s", args, p.Output())
		}
	})
	return p
}

func awaitOutput(t *testing.T, p *testproc.Process, text string) {
	t.Helper()
	eventually(t, "the output has "+text, func() bool { return strings.Contains(p.Output(), text) })
}

func awaitExit(t *testing.T, p *testproc.Process) int {
	t.Helper()
	eventually(t, "the command ends", func() bool { return !p.Running() })
	return p.ExitCode()
}

// The commands work while their first endpoint is stopped or dead, and those that were running continue.
func TestCommandsSurviveTheirMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			ms := formed(t)
			voters(t, ms[0], 3)
			first := leader(t, ms)
			others := slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == first })
			all, c := endpointsOf(first, others[0], others[1]), dial(t, others...)
			run := func(line string) string {
				t.Helper()
				out, code := muster(t, append(strings.Fields(line), "--endpoint", all)...)
				if code != 0 {
					t.Fatalf("muster %s: exit %d: %s", line, code, out)
				}
				return out
			}
			done := filepath.Join(t.TempDir(), "done")
			lease := strings.Fields(run("lease grant 15"))[1]
			watch := background(t, all, "watch", "k", "--prefix", "--rev", "1")
			renew := background(t, all, "lease", "keep-alive", lease)
			lock := background(t, all, "lock", "l", "--ttl", "60", "--",
				"sh", "-c", "echo held; until [ -e $0 ]; do sleep 0.1; done; exit 42", done)
			put(t, c, "k1", "before")
			awaitOutput(t, watch, "before")
			awaitOutput(t, renew, "keepalived")
			awaitOutput(t, lock, "held")
			waiter := background(t, all, "lock", "l", "--ttl", "60", "echo", "second")
			eventually(t, "the second client waits", func() bool {
				resp, err := c.Get(t.Context(), "l/", clientv3.WithPrefix())
				return err == nil && resp.Count == 2
			})

			first.Signal(signal)
			renewals := strings.Count(renew.Output(), "keepalived")
			for _, line := range []string{"put k2 after", "policy set dead-after=1h", "status", "snapshot save " + done + ".db"} {
				run(line)
			}
			awaitOutput(t, watch, "after")
			if got, want := watch.Output(), "PUT\nk2\nafter\n"; !strings.HasSuffix(got, want) || strings.Count(got, "k2") != 1 {
				t.Errorf("the watch has printed %q, want %q once at its end", got, want)
			}
			eventually(t, "the lease is renewed again", func() bool { return strings.Count(renew.Output(), "keepalived") > renewals })
			if !lock.Running() || !waiter.Running() {
				t.Fatal("a lock has ended with its member")
			}
			if err := os.WriteFile(done, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			holder, next := awaitExit(t, lock), awaitExit(t, waiter)
			if holder != 42 || next != 0 || strings.Contains(lock.Output(), "warning") {
				t.Errorf("the holder has exited with %d, and the next one with %d", holder, next)
			}
			first.Signal(syscall.SIGCONT)
			if out := run("get k2 -w fields"); !strings.Contains(out, `"Version" : 1`+"\n") {
				t.Errorf("the key was not written exactly once:\n%s", out)
			}
		})
	}
}

// Without a quorum, a lock's command is stopped, and other commands say what the cluster waits for.
func TestCommandsWithoutAQuorum(t *testing.T) {
	t.Parallel()
	ms := formed(t)
	voters(t, ms[0], 3)
	lock := background(t, ms[0].Client, "lock", "l", "--ttl", "3", "--",
		"sh", "-c", "trap 'echo cleanup' TERM; echo held; while :; do sleep 0.1; done")
	awaitOutput(t, lock, "held")
	ms[1].Kill()
	ms[2].Kill()
	if code := awaitExit(t, lock); code != 4 || !strings.Contains(lock.Output(), "the lock was lost") {
		t.Errorf("lock: exit %d: %s", code, lock.Output())
	}
	eventually(t, "the member has no leader", func() bool { s, err := ms[0].status(); return err == nil && s.Leader == 0 })
	running := map[string]*testproc.Process{}
	for _, line := range []string{"get k", "get k --prefix", "put k v", "watch k", "lock l", "lease keep-alive 1", "user list"} {
		running[line] = background(t, endpointsOf(ms...), append(strings.Fields(line), "--timeout", "4s")...)
	}
	for line, p := range running {
		if code := awaitExit(t, p); code != 1 || !strings.Contains(p.Output(), "way out:") {
			t.Errorf("muster %s: exit %d, want 1 and the reasons:\n%s", line, code, p.Output())
		}
	}
	if out, code := muster(t, "get", "k", "--consistency", "s", "--endpoint", endpointsOf(ms[1], ms[0])); code != 0 {
		t.Errorf("serializable read: exit %d: %s", code, out)
	}
}

// When the lock is taken away, neither its command nor a child of that command runs on.
func TestLostLockEndsItsCommand(t *testing.T) {
	t.Parallel()
	m := startSingle(t, "a")
	ready(t, m)
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		end  func(*testproc.Process)
		code int
	}{
		{"deleted", func(*testproc.Process) { muster(t, "del", "deleted/", "--prefix", "--endpoint", m.Client) }, 4},
		{"terminated", func(p *testproc.Process) { p.Signal(syscall.SIGTERM) }, 128 + int(syscall.SIGTERM)},
	} {
		lock := background(t, m.Client, "lock", tt.name, "--ttl", "600", "--",
			"sh", "-c", fmt.Sprintf("(echo $ETCD_LOCK_KEY; sleep 600) >%s & wait", fifo))
		r, err := os.Open(fifo)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		buf := make([]byte, 100)
		if n, _ := r.Read(buf); !strings.HasPrefix(string(buf[:n]), tt.name+"/") {
			t.Errorf("ETCD_LOCK_KEY is %q", buf[:n])
		}
		tt.end(lock)
		if code := awaitExit(t, lock); code != tt.code {
			t.Errorf("%s: exit %d, want %d", tt.name, code, tt.code)
		}
		if n, _ := r.Read(buf); n != 0 { // returns when the child has ended
			t.Errorf("the child has written %q", buf[:n])
		}
		if out, _ := muster(t, "get", tt.name, "--prefix", "--count-only", "--endpoint", m.Client); out != "0\n" {
			t.Errorf("%s: keys of the lock that are left: %s", tt.name, out)
		}
	}
}
