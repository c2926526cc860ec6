package process

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// This file tests the baseline: what the last release supports needs no confirmation, and older releases are refused.

// awaitSameMembership waits until all members report the same members, policy and required features.
func awaitSameMembership(t *testing.T, ms ...*member) {
	t.Helper()
	describe := func(m *member) string {
		s, err := m.status()
		if err != nil {
			return m.Name + ": " + err.Error()
		}
		text := fmt.Sprint(s.Policy.Join, s.Policy.MinCopies, s.Policy.VoterZones, s.Features)
		for _, x := range s.Members {
			text += fmt.Sprint(x.Member)
		}
		return text
	}
	for _, m := range ms[1:] {
		eventually(t, m.Name+" has the membership of "+ms[0].Name, func() bool { return describe(m) == describe(ms[0]) })
	}
}

// A first setting, quota, backup or witness needs only a quorum. The last release checks the required features when it
// applies a change, so it must find them in the log, also if it was down.
func TestFirstUseOfAFeatureWhileAMemberIsDown(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	t.Parallel()
	ms := founders(t, 3)
	today, running, down := ms[0], ms[1], ms[2]
	running.Program, down.Program = released, released
	for _, m := range ms {
		m.start("--zone=a")
	}
	ready(t, ms...)
	down.term()

	today.command("transfer", running.Name) // such a leader requires no feature by itself
	today.command("policy", "set", "join=open")
	today.command("transfer", today.Name)
	witness := newMember(t, "w", "--witness", "--zone=a", "--join-only", "--seeds", today.Peer)
	witness.start()
	eventually(t, "the witness has joined", func() bool {
		s, err := running.status()
		return err == nil && len(s.Members) == 4
	})
	today.command("policy", "set", "voter-zones=a")
	today.command("quota", "set", "/keys/", "--keys", "1")
	today.command("backup", "set", "--to", t.TempDir())
	today.command("backup", "now")
	today.command("backup", "hold", "first")

	down.start("--zone=a")
	ready(t, ms...)
	awaitSameMembership(t, ms...)
	s, _ := down.status()
	if s.Policy.Join != "open" || !slices.Equal(s.Policy.VoterZones, []string{"a"}) || !s.Features.Has(wire.FeatureNodeRoles) {
		t.Errorf("%s has the policy %+v and the features %q", down.Name, s.Policy, s.Features)
	}
	if out := today.command("status"); !strings.Contains(out, "rollback to release 0.6.0 or later") {
		t.Errorf("the status is\n%s", out)
	}

	today.term()
	today.Program = released
	today.start("--zone=a")
	ready(t, ms...)
	awaitSameMembership(t, ms...)
	if state, err := os.ReadFile(filepath.Join(today.Dir, "state")); !bytes.Contains(state, []byte(wire.FeatureVoterZones)) {
		t.Errorf("the last release would not tell its region of a recovery, because its state is %q, %v", state, err)
	}
	put(t, dial(t, today), "/keys/first", "")
	expectRefusedByQuota(t, down, "/keys/second", "")
}

// A member of release 0.5.0 speaks the same protocol and has the same features as one of 0.6.0. It is refused all the
// same, and both sides say what to do. The cluster works once all members are upgraded.
func TestReleaseBeforeTheBaselineIsRefused(t *testing.T) {
	depth.Slow(t)
	old := testproc.V05.Muster(t)
	t.Parallel()
	ms := founders(t, 2)
	for _, m := range ms {
		m.Program = old
		m.start()
	}
	ready(t, ms...)
	fill(t, dial(t, ms...), "a", 5)
	upgrade := func(m *member) {
		m.Kill()
		m.Program = testproc.Muster(t)
		m.start()
	}
	upgrade(ms[0])
	awaitAdvice(t, ms[1].Name+" runs release 0.5.0, but "+ms[0].Name+" accepts only 0.6.0 and later", ms...)
	awaitAdvice(t, "upgrade all members to 0.6.0 first", ms[0])
	upgrade(ms[1])
	ready(t, ms...)
	full(t, dial(t, ms...), "a", 5)
}

// A member that lost its disk, and was reinstalled with today's release, must not found a second cluster.
func TestWipedMemberOfAnOlderClusterFoundsNone(t *testing.T) {
	depth.Slow(t)
	old := testproc.V05.Muster(t)
	t.Parallel()
	n1 := newMember(t, "n1", "--single")
	n1.Program = old
	n1.start()
	ready(t, n1)
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	n2.Program = old
	n2.start()
	ready(t, n1, n2)
	n1.Kill()
	n1.Dir, n1.Program = t.TempDir(), testproc.Muster(t)
	n1.start()
	awaitAdvice(t, "n2 runs release 0.5.0", n1)
	time.Sleep(2 * time.Second) // a node with --single waits for one second
	if s, err := n1.status(); err != nil || !s.ClusterID.IsZero() {
		t.Errorf("n1 is in the cluster %s, %v", s.ClusterID, err)
	}
}
