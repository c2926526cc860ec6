package process

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// orchestrator runs examples/scheduler as three processes, as docs/library/orchestrator.md describes.
type orchestrator struct {
	t       *testing.T
	nodes   []*member
	version string
	tasks   int // that were added
}

func newOrchestrator(t *testing.T) *orchestrator {
	program := filepath.Join(t.TempDir(), "scheduler")
	if err := testproc.Build(t.Context(), "../..", program, "./examples/scheduler"); err != nil {
		t.Fatal(err)
	}
	o := &orchestrator{t: t, version: "1", nodes: founders(t, 3)}
	for _, m := range o.nodes {
		m.Program = program
	}
	return o
}

// restart kills the nodes if they run, and starts them.
func (o *orchestrator) restart(nodes ...*member) {
	for _, m := range nodes {
		m.Kill()
	}
	for _, m := range nodes {
		args := []string{"-name", m.Name, "-dir", m.Dir, "-http", m.Client, "-peer", m.Peer, "-app-version", o.version, "-grace", "10m"}
		if m != o.nodes[0] {
			args = append(args, "-join", o.nodes[0].Peer)
		}
		m.run(args...)
	}
}

func (o *orchestrator) request(m *member, method, path, key, body string) (code int, response string) {
	r, _ := http.NewRequestWithContext(o.t.Context(), method, m.ClientURL()+path, strings.NewReader(body))
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Close = true
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// check adds tasks on each node. It waits for three voters, and until each task runs once.
func (o *orchestrator) check(after string) {
	o.t.Helper()
	for i := range 6 {
		o.tasks++
		poll.NoError(o.t, "a new task after "+after, func() error {
			if code, text := o.request(o.nodes[i%3], "POST", "/tasks", fmt.Sprint(o.tasks), "image=web"); code != http.StatusOK {
				return errors.Join(errors.New(text), o.nodes[i%3].Alive())
			}
			return nil
		})
	}
	voters(o.t, o.nodes[0], 3)
	eventually(o.t, "each task runs after "+after, func() bool {
		running := 0
		for _, m := range o.nodes {
			files, _ := filepath.Glob(m.Dir + ".tasks/[0-9]*")
			running += len(files)
		}
		return running == o.tasks
	})
	for _, m := range o.nodes {
		if log, _ := os.ReadFile(m.Log); strings.Contains(string(log), "stopped a task") {
			o.t.Fatalf("%s has stopped a task after %s", m.Name, after)
		}
	}
}

func (o *orchestrator) muster(args ...string) string {
	o.t.Helper()
	out, code := muster(o.t, args...)
	if code != 0 {
		o.t.Fatalf("muster %v: exit code %d: %s", args, code, out)
	}
	return out
}

func (o *orchestrator) wipe(nodes ...*member) {
	for _, m := range nodes {
		m.Kill()
		if err := m.Wipe(); err != nil {
			o.t.Fatal(err)
		}
	}
}

// restore wipes all nodes, restores the file on one, and starts all.
func (o *orchestrator) restore(file string, on *member) {
	o.t.Helper()
	o.wipe(o.nodes...)
	for _, m := range o.nodes {
		if err := os.Remove(m.Dir + ".tasks/cluster.pin"); err != nil {
			o.t.Fatal(err)
		}
	}
	o.muster("restore", file, "--name", on.Name, "--data-dir", on.Dir)
	o.restart(o.nodes...)
	o.check("a restore on " + on.Name)
}

func TestOrchestratorStopsNoTask(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	o := newOrchestrator(t)
	n1, n2, n3 := o.nodes[0], o.nodes[1], o.nodes[2]
	o.restart(o.nodes...)
	o.check("the start")
	o.restart(o.nodes...)
	o.check("a restart")

	o.wipe(n1)
	n2.Kill()
	n3.Kill()
	o.restart(n1)
	eventually(t, "the pin keeps n1 from founding a cluster", func() bool { return strings.Contains(n1.why(), "pin") })
	o.restart(n2, n3)
	o.check("a wipe")

	o.version = "2"
	for _, m := range o.nodes {
		o.restart(m)
		o.check("an upgrade")
	}
	if status := o.muster("status", "--endpoint", n2.Client); !strings.Contains(status, "APP-VERSION") {
		t.Errorf("the status lacks the versions:\n%s", status)
	}

	o.wipe(n2, n3)
	n1.Kill()
	o.muster("recover", "quorum", "--data-dir", n1.Dir, "--cluster", "muster")
	o.restart(o.nodes...)
	o.check("a lost majority")

	file := filepath.Join(t.TempDir(), "tasks.zst")
	o.muster("snapshot", "save", file, "--endpoint", n3.Client)
	o.restore(file, n1)
	o.muster("snapshot", "save", file, "--overwrite", "--endpoint", n3.Client)
	o.restore(file, n2)

	server := newMember(t, "server", "--join-only", "--seeds", n1.Peer)
	server.start()
	eventually(t, "a server is refused", func() bool { return strings.Contains(server.why(), "its own state machine") })
}

func TestOrchestratorStartsOnFullDisks(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	o := newOrchestrator(t)
	var fillers []string
	for _, m := range o.nodes {
		fillers = append(fillers, filepath.Join(smallDisk(t, m, 16), "filler"))
	}
	o.restart(o.nodes...)
	o.check("the start")
	for _, m := range o.nodes {
		eventually(t, "the reserve files are written", func() bool {
			files, _ := os.ReadDir(filepath.Join(m.Dir, "reserve-for-start"))
			return len(files) >= 12
		})
	}

	for _, filler := range fillers {
		if os.WriteFile(filler, make([]byte, 16<<20), 0o600) == nil {
			t.Fatal("the disk is not full")
		}
	}
	o.restart(o.nodes...)
	for _, m := range o.nodes {
		eventually(t, "reads work", func() bool { code, _ := o.request(m, "GET", "/tasks", "", ""); return code == http.StatusOK })
	}
	if code, text := o.request(o.nodes[1], "POST", "/tasks", "", "image=web"); code != http.StatusInsufficientStorage {
		t.Errorf("a new task: got %d %s, want 507", code, text)
	}
	for _, filler := range fillers {
		os.Remove(filler)
	}
	o.check("full disks")
}
