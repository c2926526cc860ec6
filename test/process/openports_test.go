package process

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// The refusal prints commands that work as they are, and the cluster that results keeps a stranger out.
func TestOpenPortFoundsNoCluster(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l := newLAN(t)
	n1 := l.node("--single")
	n1.start()
	if code := n1.exit(); code != 2 {
		t.Fatalf("exit code %d, want 2", code)
	}
	line := regexp.MustCompile(`muster token new > token`).FindString(n1.Output())
	create := exec.Command("sh", "-c", strings.Replace(line, "muster", n1.Program, 1)+" && cat token")
	create.Dir = t.TempDir()
	token, err := create.Output()
	if err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	n1.useToken(string(token))
	n1.start()
	ready(t, n1)

	stranger := l.member("--join-only", "--seeds", n1.Peer)
	stranger.start()
	awaitAdvice(t, "token", stranger)
	if s, err := n1.status(); err != nil || len(s.Members) != 1 {
		t.Errorf("members: %v, %v", s.Members, err)
	}
}

// An open cluster of the last release is upgraded under load, with unchanged flags. Its wiped members return, but other
// nodes need approval.
func TestUpgradedOpenClusterNeedsApproval(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l, released := newLAN(t), testproc.LastRelease.Muster(t)
	seeds := fmt.Sprintf("--seeds=%s:2380,%s:2380,%s:2380", l.addr(1), l.addr(2), l.addr(3))
	ms := []*member{l.node(seeds), l.node(seeds), l.node(seeds)}
	for _, m := range ms {
		m.Program = released
		m.start()
	}
	ready(t, ms...)
	c, w := dial(t, ms...), newWriter(t, ms...)
	for _, m := range ms {
		m.term()
		w.awaitWrites(t)
		m.Program = testproc.Muster(t)
		m.start()
		ready(t, ms...)
		put(t, c, m.Name, "upgraded")
	}
	w.end()
	for _, m := range ms {
		full(t, dial(t, m), "w", int(w.acked.Load()))
	}
	awaitAdvice(t, "open_port", ms...)

	stranger := l.node("--join-only", seeds)
	stranger.Program = released // which doesn't say that its ports are open
	stranger.start()
	awaitAdvice(t, "not_approved", stranger)

	ms[0].Kill()
	if err := os.RemoveAll(ms[0].Dir); err != nil {
		t.Fatal(err)
	}
	ms[0].start()
	ready(t, ms...)
	if got := get(t, dial(t, ms[0]), "n3"); got != "upgraded" {
		t.Errorf("the wiped member has %q", got)
	}
	if s, err := stranger.status(); err != nil || s.Stage == "member" {
		t.Fatalf("the stranger has the stage %q: %v", s.Stage, err)
	}
	if out, code := muster(t, "approve", stranger.Peer, "--endpoint", ms[1].Client); code != 0 {
		t.Fatal(out)
	}
	ready(t, stranger)
}

// After a crash, only the log says that authentication was enabled. The client port is protected all the same.
func TestAuthenticationProtectsPortAfterCrash(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l := newLAN(t)
	n1 := l.node("--single", "--bcrypt-cost=4")
	outside := n1.Client
	n1.Client, n1.Peer = "127.0.0.1:2379", "127.0.0.1:2380"
	n1.start()
	for _, command := range []string{"put a b", "user add root:secret", "auth enable"} {
		args := append([]string{"netns", "exec", l.ns(1), n1.Program}, strings.Fields(command)...)
		eventually(t, command, func() bool { return exec.Command("ip", args...).Run() == nil })
	}
	n1.Kill()
	n1.Client = outside
	n1.start()
	eventually(t, "root can read", func() bool {
		out, code := muster(t, "get", "a", "--user=root:secret", "--endpoint", outside)
		return code == 0 && strings.Contains(out, "b")
	})
	if out, code := muster(t, "get", "a", "--endpoint", outside); code == 0 {
		t.Errorf("a stranger has read: %s", out)
	}
}
