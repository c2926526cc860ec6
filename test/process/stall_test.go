package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// stallDisk has each sync of the member take a minute, until the tracer that it
// returns is killed.
func stallDisk(t *testing.T, m *member) *testproc.Process {
	t.Helper()
	tracer := &testproc.Process{Log: filepath.Join(t.TempDir(), "strace")}
	err := tracer.Start("strace", "-f", "-p", fmt.Sprint(m.PID()), "-e", "trace=fsync,fdatasync",
		"-e", "signal=none", "-e", "inject=fsync,fdatasync:delay_enter=60000000")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tracer.Kill) // before the member, which could not end
	eventually(t, "strace traces "+m.Name, func() bool {
		if !tracer.Running() {
			t.Fatalf("strace ended: %s", tracer.Output())
		}
		return strings.Contains(tracer.Output(), "attached")
	})
	return tracer
}

// TestLeaderWhoseDiskStalls: when fsync doesn't return on the leader, another member
// leads and takes writes. All say what is the matter. The member ends when it is told
// to, and goes on with its directory when it is started again.
func TestLeaderWhoseDiskStalls(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	needRoot(t, "strace")
	ms := formed(t)
	old := leader(t, ms)
	first, err := old.status()
	if err != nil {
		t.Fatal(err)
	}
	other := follower(ms, old)
	c := dial(t, other)
	put(t, c, "before", "kept")

	tracer := stallDisk(t, old)
	put(t, c, "k", "during") // which makes the leader write
	eventually(t, "another member leads", func() bool {
		s, err := other.status()
		return err == nil && s.Leader != 0 && s.Leader != first.Self.ID
	})
	put(t, c, "k", "after")
	says(t, "disk_stalled", old)
	eventually(t, "the others say so, too", func() bool {
		out, _ := muster(t, "status", "--endpoint", other.Client)
		return strings.Contains(out, "its disk has not responded for") && strings.Contains(leader(t, ms).why(), "has stored no log entry")
	})

	old.Signal(syscall.SIGTERM)
	eventually(t, old.Name+" has stopped", func() bool { return strings.Contains(old.Output(), "muster: disk failed: the disk has stalled") })
	tracer.Kill() // it holds the thread that waits for the disk
	if code := old.exit(); code != 6 {
		t.Errorf("%s ended with %d, want 6", old.Name, code)
	}
	old.start()
	ready(t, ms...)
	same(t, old, other)
	if v := get(t, dial(t, old), "k"); v != "after" {
		t.Errorf("%s has %q, want what was written while its disk had stalled", old.Name, v)
	}
}

// TestStopWhileStartingOnAStalledDisk: a member that the disk keeps from starting ends
// in time when it is told to, and says why.
func TestStopWhileStartingOnAStalledDisk(t *testing.T) {
	t.Parallel()
	needRoot(t, "strace")
	dir := t.TempDir()
	tracer := &testproc.Process{Log: filepath.Join(dir, "strace")}
	err := tracer.Start("strace", "-f", "-e", "trace=fsync,fdatasync", "-e", "signal=none", "-e", "inject=fsync,fdatasync:delay_enter=60000000",
		testproc.Muster(t), "serve", "--single", "--data-dir", filepath.Join(dir, "d"), "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tracer.Kill)
	eventually(t, "it waits for the disk", func() bool { return strings.Contains(tracer.Output(), "sync(") })
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", tracer.PID()))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(children)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it has ended", func() bool { return strings.Contains(tracer.Output(), "+++ exited with 1 +++") })
	if said := tracer.Output(); !strings.Contains(said, "its disk may have stalled") {
		t.Errorf("it doesn't say why: %s", said)
	}
}
