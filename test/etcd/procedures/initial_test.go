package procedures

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

const ownToken = "--initial-cluster-token=own"

// foundWithToken is like found, for a cluster with its own token. Members that are added later don't get it.
func (c *cluster) foundWithToken(n int) []*member {
	c.Helper()
	all := c.founders(n)
	for _, m := range all {
		m.initial = append(m.initial, ownToken)
	}
	c.startAll(all...)
	return all
}

// restart stops the member, and starts it with the given flags in place of m.initial.
func (m *member) restart(initial ...string) {
	m.c.Helper()
	m.stop()
	m.initial = initial
	m.c.startAll(m)
}

func TestInitialFlags(t *testing.T) {
	run(t, []procedure{
		{name: "restart with other initial flags", steps: func(c *cluster) {
			all := c.foundWithToken(3)
			m, gone := all[0], c.newMember()
			for _, initial := range [][]string{
				{initialCluster(all...)},
				{"--initial-cluster-token=other", "--initial-cluster-state=existing"},
				{initialCluster(m)},
				{initialCluster(all[1], gone)},
				{initialCluster(all...), "--initial-advertise-peer-urls=" + gone.PeerURL()},
				{"--initial-cluster=nonsense", "--initial-advertise-peer-urls="},
			} {
				m.restart(initial...)
				c.expectCluster(all...)
			}
			for _, m := range all {
				m.stop()
				m.initial = nil
			}
			c.startAll(all...)
			c.expectCluster(all...)
		}},
		{name: "join and restart without the token", steps: func(c *cluster) {
			first := c.foundWithToken(1)[0]
			second := first.join(c.newMember())
			second.restart()
			c.expectCluster(first, second)
		}},
		{name: "join while another added member has not started", steps: func(c *cluster) {
			all := c.foundWithToken(3)
			late, early := c.newMember(), c.newMember()
			all[0].add(late, "--learner")
			all[0].add(early)
			c.startAll(early)
			early.put("key", "value")
			all[1].expect("key", "value")
		}},
		{name: "a node that was not added doesn't join", steps: func(c *cluster) {
			first := c.foundWithToken(1)[0]
			stranger := c.newMember()
			stranger.start(initialCluster(first, stranger), "--initial-cluster-state=existing")
			if c.isMuster() {
				stranger.awaitLog("belongs to a cluster with another name")
			} else {
				stranger.awaitExit()
			}
			c.expectCluster(first)
		}},
		{name: "move with an outdated advertised URL", members: 3, steps: func(c *cluster) {
			m := c.members[0]
			id, outdated := m.idOf(m), "--initial-advertise-peer-urls="+m.PeerURL()
			m.Peer = loopback.Addrs(c, 1)[0]
			m.reconfigure("member", "update", id, "--peer-urls="+m.PeerURL())
			m.idOf(m) // the member has applied the change
			for range 2 {
				m.restart(outdated)
				c.expectCluster(c.members...)
			}
		}},
		{name: "discovery service", members: 1, steps: func(c *cluster) {
			service := c.members[0]
			service.put("/_etcd/registry/token/_config/size", "2")
			all := []*member{c.newMember(), c.newMember(), c.newMember()}
			for _, m := range all {
				m.initial = []string{"--discovery-token=token", "--discovery-endpoints=" + service.ClientURL()}
			}
			c.startAll(all[:2]...)
			if all[2].start(); all[2].awaitExit() == 0 {
				c.Error("a third node has used the token")
			}
			service.stop()
			all[0].restart(all[0].initial...)
			c.expectCluster(all[:2]...)
		}},
	})
}

func TestForceNewCluster(t *testing.T) {
	const force = "--force-new-cluster"
	run(t, []procedure{
		{name: "after the loss of the majority", members: 3, steps: func(c *cluster) {
			all := slices.Clone(c.members)
			survivor := c.leader(all...)
			survivor.put("key", "value")
			id := survivor.idOf(survivor)
			for _, m := range without(all, survivor) {
				m.Kill()
			}
			survivor.restart(append(survivor.initial, force)...)
			survivor.expect("key", "value")
			c.expectCluster(survivor)
			if got := survivor.idOf(survivor); got != id {
				c.Errorf("the ID has changed from %s to %s", id, got)
			}
			survivor.restart()
			again := without(all, survivor)[0]
			again.wipe()
			c.expectCluster(survivor, survivor.join(again))
		}},
		{name: "on etcd's directory", steps: func(c *cluster) {
			all := c.foundEtcd(3)
			all[0].put("key", "value")
			c.stopAll(all...)
			all[0].kind = c.kind
			all[0].start(force)
			all[0].expect("key", "value")
			c.expectCluster(all[0])
		}},
		{name: "on etcd's directory while etcd runs", musterOnly: "etcd splits the cluster", steps: func(c *cluster) {
			m := c.foundEtcd(3)[0]
			m.stop()
			m.kind = c.kind
			if m.start(force); m.awaitExit() == 0 || !strings.Contains(m.Output(), "while another member runs") {
				c.Error("the start was not refused")
			}
			c.stopAll(c.members[1:]...)
			m.start(force)
			m.awaitReady()
			c.expectCluster(m)
		}},
		{name: "always set on a single member", flags: []string{force}, members: 1, steps: func(c *cluster) {
			m := c.members[0]
			m.put("key", "value")
			m.restart()
			m.expect("key", "value")
		}},
		{name: "left in the flags", musterOnly: "etcd splits the cluster", members: 1, steps: func(c *cluster) {
			first := c.members[0]
			first.restart(force)
			second := first.join(c.newMember())
			first.restart(force)
			first.awaitLog("muster recover force-new")
			c.expectCluster(first, second)
		}},
		{name: "while the majority runs", musterOnly: "etcd splits the cluster", members: 3, steps: func(c *cluster) {
			m := c.members[0]
			m.stop()
			if m.start(force); m.awaitExit() == 0 || !strings.Contains(m.Output(), "a majority of its voters is running") {
				c.Error("the start was not refused")
			}
			c.startAll(m)
			c.expectCluster(c.members...)
		}},
	})
}
