package process

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// enableRoot enables authentication with the user root, whose password is root.
func enableRoot(t *testing.T, m *member) {
	t.Helper()
	c := dial(t, m)
	ask(t, "add root", func(ctx context.Context) (any, error) { return c.UserAdd(ctx, "root", "root") })
	ask(t, "grant root", func(ctx context.Context) (any, error) { return c.UserGrantRole(ctx, "root", "root") })
	ask(t, "enable", func(ctx context.Context) (any, error) { return c.AuthEnable(ctx) })
}

// commandAsRoot repeats a command on m as root until it succeeds.
func commandAsRoot(t *testing.T, m *member, command string) {
	t.Helper()
	eventually(t, command, func() bool {
		out, code := muster(t, append(strings.Fields(command), "--endpoint", m.Client, "--user", "root:root")...)
		t.Log(out)
		return code == 0
	})
}

// startJoining starts a node that asks seed to join.
func startJoining(t *testing.T, name string, seed *member) *member {
	t.Helper()
	m := newMember(t, name, "--join-only", "--seeds", seed.Peer)
	m.start()
	return m
}

// awaitAdvice waits until the reasons of each member contain text.
func awaitAdvice(t *testing.T, text string, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		eventually(t, m.Name+" says "+text, func() bool { return strings.Contains(m.why(), text) })
	}
}

// With authentication enabled, a node joins only with root's approval, or in place of a
// member that has lost its disk.
func TestJoinNeedsApproval(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := startSingle(t, "n1", "--bcrypt-cost", "4")
	ready(t, n1)
	enableRoot(t, n1)

	n2 := startJoining(t, "n2", n1)
	awaitAdvice(t, "`muster approve "+n2.Peer+"`", n1, n2)
	if out, code := muster(t, "approve", n2.Peer, "--endpoint", n1.Client); code == 0 {
		t.Fatalf("approved without a user: %s", out)
	}
	commandAsRoot(t, n1, "approve "+n2.Peer)
	commandAsRoot(t, n1, "approve "+n2.Peer)
	ready(t, n1, n2)

	wipeAndStart := func(name string) {
		n2.Kill()
		if err := os.RemoveAll(n2.Dir); err != nil {
			t.Fatal(err)
		}
		n2.Name = name
		n2.start()
	}
	wipeAndStart("other")
	awaitAdvice(t, "to replace n2, start the node with that name", n1, n2)
	wipeAndStart("n2")
	ready(t, n1, n2)

	n3 := startJoining(t, "n3", n2)
	awaitAdvice(t, "not_approved", n3)
	root := dialAs(t, "root", n1)
	ask(t, "member add", func(ctx context.Context) (any, error) { return root.MemberAdd(ctx, []string{"http://" + n3.Peer}) })
	ready(t, n1, n3)

	n4 := startJoining(t, "n4", n1)
	awaitAdvice(t, "not_approved", n4)
	commandAsRoot(t, n1, "policy set join=open")
	ready(t, n1, n4)
}

// Release 0.2.0 admitted every node to a cluster with authentication. After the upgrade, new nodes need approval.
func TestUpgradeClosesJoining(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := newMember(t, "n1")
	n1.Dir = unpacked(t, filepath.Join(releasedData, string(testproc.V02)), "n1.tar.gz")
	n1.start()
	awaitAdvice(t, "not_approved", startJoining(t, "n2", n1))
}

// Release 0.6.0 asks for approval only if its state file says so.
func TestDowngradeKeepsJoiningClosed(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	t.Parallel()
	n1 := newMember(t, "n1", "--single", "--bcrypt-cost=4")
	n1.start()
	ready(t, n1)
	succeeds(t, n1, "user", "add", "root:root")
	succeeds(t, n1, "auth", "enable")
	n1.term()
	n1.Program = released
	n1.start()
	awaitAdvice(t, "not_approved", startJoining(t, "n2", n1))
}
