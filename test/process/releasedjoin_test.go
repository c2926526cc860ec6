package process

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A new member gets a snapshot with the membership, to which each release may add fields. A release must accept it from
// today's build, and be able to pass it on.
func TestSnapshotsPassBetweenReleases(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	t.Parallel()
	a := startSingle(t, "a")
	ready(t, a)
	fill(t, dial(t, a), "a", 5)

	b := newMember(t, "b", "--join-only", "--seeds", a.Peer)
	b.Program = released
	b.start()
	ready(t, b)
	a.term() // b takes over
	b.term()
	b.start()
	ready(t, b)

	c := newMember(t, "c", "--join-only", "--seeds", b.Peer)
	c.start()
	ready(t, c)
	full(t, dial(t, c), "a", 5)
}

// Only the leader decides who votes, so members of the last release must arrive at the same membership.
func TestReleasedMembersAgreeOnAddedVoters(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	t.Parallel()
	a := newMember(t, "a", "--single")
	a.start()
	ready(t, a)
	ms, c := []*member{a}, dial(t, a)
	join := func(name string, admit func(m *member)) *member {
		m := newMember(t, name, "--join-only", "--seeds", a.Peer)
		m.Program = released
		admit(m)
		m.start()
		ready(t, m)
		ms = append(ms, m)
		return m
	}
	add := func(m *member) {
		_, err := c.MemberAdd(t.Context(), []string{"http://" + m.Peer})
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(args ...string) {
		if out, code := muster(t, append(args, "--endpoint", a.Client)...); code != 0 {
			t.Fatalf("muster %v: exit %d: %s", args, code, out)
		}
	}
	join("b", add)
	voters(t, a, 2)
	last := newMember(t, "d", "--join-only", "--seeds", a.Peer)
	run("approve", last.Peer) // the next member gets this approval in its snapshot
	join("c", add)
	voters(t, a, 3)
	last.start()
	ready(t, last)
	ms = append(ms, last)
	if x := listed(t, c, last); !x.IsLearner {
		t.Errorf("the approved member is listed as %v", x)
	}
	eventually(t, "d is promoted", func() bool {
		_, code := muster(t, "promote", "d", "--endpoint", a.Client)
		return code == 0
	})
	members := func(m *member) (all []cluster.Member) {
		voters(t, m, 4)
		s, _ := m.status() // after an error, the comparison is repeated
		for _, x := range s.Members {
			all = append(all, x.Member)
		}
		return all
	}
	for _, m := range ms[1:] {
		eventually(t, m.Name+" has the leader's membership", func() bool { return slices.Equal(members(m), members(a)) })
	}
}
