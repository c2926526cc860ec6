package servecmd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

func TestSummary(t *testing.T) {
	leader := cluster.Member{ID: 1, Name: "n1"}
	st := &cluster.Status{ClusterID: cluster.ClusterID{1}, Term: 2, Applied: 8, Leader: 1,
		Members: []cluster.MemberStatus{{Member: leader}}}
	v := make(view, 3)
	v[0].name, v[0].state, v[0].status = "n1", "leader", st
	v[1].name, v[1].state = "n2", "killed"
	v[2].name, v[2].state, v[2].status = "n3", "follower (learner)", st
	want := "cluster 01000000000000000000000000000000, led by n1 in term 2: n1 leader, n2 killed, n3 follower (learner)"
	if got := v.summary(); got != want || v.ready() {
		t.Errorf("ready %v, %q, want %q", v.ready(), got, want)
	}
	var table strings.Builder
	v.table(&table)
	if rows := strings.Split(table.String(), "\n"); len(rows) != 5 || strings.Join(strings.Fields(rows[1]), " ") != "n1 leader 2 8" {
		t.Errorf("%s", table.String())
	}
}

// output collects what a demo prints, and lets a test wait for a text.
type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

// wait returns when the text has been printed after everything seen before.
func (o *output) wait(t *testing.T, text string) {
	t.Helper()
	eventually.NoError(t, fmt.Sprintf("the demo prints %q", text), func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		_, rest, found := strings.Cut(o.text.String(), text)
		if !found {
			return fmt.Errorf("it has printed:\n%s", o.text.String())
		}
		o.text.Reset()
		o.text.WriteString(rest)
		return nil
	})
}

func TestKillAndStartMembersByTyping(t *testing.T) {
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	out := &output{}
	done := make(chan error, 1)
	go func() {
		done <- runDemo(t.Context(), demoOptions{Members: 3, Dir: t.TempDir(), Program: "muster", In: in, Out: out}, nil)
	}()
	out.wait(t, "every member was ready")
	for _, step := range []struct{ typed, want string }{
		{"kill n3", "n3 was killed"},
		{"dance", "unknown command"},
		{"status", "n3      killed"},
		{"start n3", "n3 was started"},
		{"stop n2", "n2 was stopped"},
	} {
		fmt.Fprintln(keyboard, step.typed)
		out.wait(t, step.want)
	}
	fmt.Fprintln(keyboard, "quit")
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestDemoRemembersItsMembers(t *testing.T) {
	dir := t.TempDir()
	c, err := openCluster(dir, 3)
	if err != nil || len(c.members) != 3 {
		t.Fatalf("%v", err)
	}
	if _, err := openCluster(dir, 3); err == nil || !strings.Contains(err.Error(), "in use") ||
		!strings.Contains(err.Error(), c.members[0].Client) {
		t.Errorf("opened twice at once: %v", err)
	}
	c.close()
	seen := map[string]bool{}
	for _, m := range c.members {
		if seen[m.Client] || seen[m.Peer] || m.Client == m.Peer || m.joins {
			t.Errorf("%+v", m.addrs)
		}
		seen[m.Client], seen[m.Peer] = true, true
	}
	again, err := openCluster(dir, 4)
	if err != nil || len(again.members) != 4 {
		t.Fatalf("%v", err)
	}
	defer again.close()
	for i, m := range c.members {
		if again.members[i].addrs != m.addrs {
			t.Errorf("%+v became %+v", m.addrs, again.members[i].addrs)
		}
	}
	if m := again.members[3]; !m.joins || m.Name != "n4" || seen[m.Client] {
		t.Errorf("the fourth: %+v", m)
	}
}

func TestDemoTakesOtherPortsWhereItsOwnAreTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:2379")
	if err == nil {
		defer l.Close()
	}
	var ports loopback.Ports
	defer ports.Release()
	all, err := extendAddrs(&ports, nil, 1)
	if err != nil || all[0].Client == "127.0.0.1:2379" {
		t.Errorf("%v, %v", all, err)
	}
}

func TestDemoRefusesADirectoryWithOtherFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "thesis.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	err := runDemo(t.Context(), demoOptions{Members: 1, Dir: dir, Out: io.Discard}, nil)
	if !errors.Is(err, errDemoDirectory) || !strings.Contains(err.Error(), dir) {
		t.Errorf("%v", err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("the directory was written to: %v", entries)
	}
}

func TestDemoCommands(t *testing.T) {
	c := &demoCluster{members: []*member{{addrs: addrs{Name: "n1"}, state: "stopped"}}}
	for line, want := range map[string]string{
		"dance n1": "unknown command", "stop": "unknown command", "stop n9": `no member "n9"`,
		"stop n1": "n1 is not running", "kill n1": "n1 is not running", "why n1": "n1 is not running",
		"put a": "unknown command", "get a b": "unknown command", "wipe": "unknown command", "wipe ..": "no member",
		"get a": "no member is running",
	} {
		if got := c.command(t.Context(), line); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %q", line, got, want)
		}
	}
}
