package process

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// memberID returns the ID of a running member.
func (m *member) memberID() cluster.NodeID {
	m.t.Helper()
	s, err := m.status()
	if err != nil {
		m.t.Fatal(err)
	}
	return s.Self.ID
}

// roleOf returns the role that m lists for a member, or 0.
func (m *member) roleOf(id cluster.NodeID) cluster.Role {
	s, _ := m.status()
	x, _ := s.Member(id)
	return x.Role
}

// prints runs a command against m until it succeeds and its output contains want.
func (m *member) prints(want string, args ...string) {
	m.t.Helper()
	eventually(m.t, fmt.Sprintf("muster %v prints %q", args, want), func() bool {
		out, code := muster(m.t, append(args, "--endpoint", m.Client)...)
		return code == 0 && strings.Contains(out, want)
	})
}

func allBut(ms []*member, not *member) []*member {
	return slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == not })
}

// A member is replaced as etcd's manual teaches, or by wiping it. Once the replacement is
// healthy, the cluster survives the loss of its leader.
func TestHealthyReplacementVotes(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"removed", "wiped"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			ms := formed(t)
			l := leader(t, ms)
			l.prints("", "policy", "set", "stability=1h")
			c, m := dial(t, l), follower(ms, l)
			fill(t, c, "a", 5)
			if id := m.memberID(); how == "removed" {
				eventually(t, "the member is removed", func() bool {
					_, err := c.MemberRemove(t.Context(), uint64(id))
					return err == nil || !m.Running()
				})
				for _, o := range allBut(ms, m) {
					if role := l.roleOf(o.memberID()); role != cluster.Voter {
						t.Fatalf("after the removal of %s, %s is a %s", m.Name, o.Name, role)
					}
				}
				if _, err := c.MemberAdd(t.Context(), []string{"http://" + m.Peer}); err != nil {
					t.Fatal(err)
				}
			}
			m.Kill()
			m.wipe()
			m.start()
			eventually(t, "the replacement is healthy", func() bool {
				var h struct{ Health string }
				return m.get("/health", &h) == nil && h.Health == "true"
			})
			if role := m.roleOf(m.memberID()); role != cluster.Voter {
				t.Fatalf("the replacement is healthy as a %s", role)
			}
			l.Kill()
			rest := dial(t, allBut(ms, l)...)
			eventually(t, "the other two take a write", func() bool { return tryPut(rest, "b", "1") })
			full(t, rest, "a", 5)
		})
	}
}

// A voter behind an inbound firewall still sends requests for votes. The leader must not
// count on it, and replaces it after dead-after.
func TestVoterBehindFirewallIsReplaced(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	var ms []*member
	cables := map[*member]*cable{}
	for i := range 4 {
		m := newMember(t, fmt.Sprint("n", i+1), "--single")
		if i > 0 {
			m.Flags = []string{"--join-only", "--seeds", cables[ms[0]].addr}
		}
		cables[m] = newCable(t, m.Peer)
		m.start("--peer-advertise", cables[m].addr)
		ms = append(ms, m)
		if i == 2 {
			voters(t, m, 3)
		}
	}
	ready(t, ms...)
	standby, bad := ms[3], follower(ms, leader(t, ms))
	standby.prints("", "policy", "set", "dead-after=never")
	cables[bad].l.Close()
	cables[bad].cut()
	rest := allBut(ms, bad)
	fill(t, dial(t, rest...), "a", 5)
	standby.prints("no voter may fail", "plan")
	standby.prints("has not followed the leader", "status")

	standby.prints("", "policy", "set", "dead-after=4s") // longer than the time between two pre-votes
	for _, m := range rest {
		eventually(t, "the voter is replaced", func() bool { return m.roleOf(bad.memberID()) == cluster.Learner })
		voters(t, m, 3)
	}
	l := leader(t, rest)
	l.Kill()
	c := dial(t, allBut(rest, l)...)
	eventually(t, "the other two take a write", func() bool { return tryPut(c, "b", "1") })
	full(t, c, "a", 5)
}

// A second node with a member's name is reported, and waits for dead-after while the member is
// stopped. Even after that, the member can return with its disk.
func TestNamesakeDoesNotRemoveMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	for _, m := range ms {
		m.Flags = append(m.Flags, quick...)
		m.start()
	}
	ready(t, ms...)
	via, first := ms[0], ms[1]
	id := first.memberID()
	via.prints("", "policy", "set", "dead-after=1h")
	second := newMember(t, first.Name, append([]string{"--join-only", "--seeds", via.Peer}, quick...)...)
	second.start()
	via.prints(second.Peer, "why")
	eventually(t, "the leader logs the conflict", func() bool {
		return strings.Contains(leader(t, ms).Output(), "the node at "+second.Peer+" can't join")
	})

	first.term()
	eventually(t, "the member has been silent for twenty election timeouts", func() bool {
		s, err := leader(t, ms).status()
		m, _ := s.Member(id)
		if err == nil && (m.Role != cluster.Voter || len(s.Members) != 3) {
			t.Fatalf("before dead-after, the members are %+v", s.Members)
		}
		return m.Inactive > 6000
	})

	via.prints("", "policy", "set", "dead-after=3s")
	eventually(t, "the namesake votes", func() bool { return via.roleOf(second.memberID()) == cluster.Voter })
	first.start()
	eventually(t, "the leader reports both", func() bool {
		return strings.Contains(leader(t, append(ms, second)).why(), "replaces_living")
	})
	wrong := second.memberID()
	eventually(t, "the member has its vote back", func() bool {
		muster(t, "remove", wrong.String(), "--endpoint", via.Client) // refused until the member has caught up
		return via.roleOf(id) == cluster.Voter
	})
}
