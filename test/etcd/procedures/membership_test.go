package procedures

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// TestMembership runs the procedures of the page "Runtime reconfiguration" of etcd's guide.
func TestMembership(t *testing.T) {
	run(t, []procedure{
		{name: "grow and shrink", members: 1, steps: growAndShrink((*member).join)},
		{name: "grow and shrink with learners", members: 1, steps: growAndShrink((*member).joinAsLearner)},
		{name: "replace a failed member", members: 3, steps: replaceFailedMember},
		{name: "replace the only member", members: 1, steps: replaceOnlyMember},
		{name: "update peer URLs", members: 3, steps: updatePeerURLs},
		{name: "four founders", members: 4, steps: fourFounders},
		{name: "seven members survive three failures", steps: sevenMembers},
		{name: "mistakes", members: 1, steps: mistakes},
	})
}

// growAndShrink goes from one member to three and back. It removes the leader each time: first
// through a follower, then through the leader itself.
func growAndShrink(join func(through, added *member) *member) func(*cluster) {
	return func(c *cluster) {
		m1 := c.members[0]
		m1.put("key", "first")
		m2 := join(m1, c.newMember())
		c.expectCluster(m1, m2)
		join(m2, c.newMember())
		c.expectCluster(c.members...)

		leader := c.leader(c.members...)
		two := without(c.members, leader)
		two[0].remove(leader)
		if code := leader.awaitExit(); code != 0 {
			c.Errorf("the removed member ended with code %d, want 0", code)
		}
		c.expectCluster(two...)

		leader = c.leader(two...)
		last := without(two, leader)[0]
		leader.removeSelf()
		c.expectCluster(last)
		last.stop()
		c.startAll(last)
		last.expect("key", "first")
	}
}

// replaceFailedMember replaces a leader that has lost its disk, under the same name and address.
func replaceFailedMember(c *cluster) {
	failed := c.leader(c.members...)
	failed.put("key", "before")
	failed.Kill()
	failed.wipe()
	rest := without(c.members, failed)
	c.leader(rest...)
	rest[0].remove(failed)
	rest[0].join(failed)
	failed.expect("key", "before")
	c.expectCluster(c.members...)
	rest[0].Kill() // the new member has a vote
	failed.put("key", "after")
}

// replaceOnlyMember moves a cluster of one to another machine, twice: with and without move-leader.
func replaceOnlyMember(c *cluster) {
	m1 := c.members[0]
	m1.put("key", "first")
	m2 := m1.join(c.newMember())
	m1.moveLeader(m2)
	m2.remove(m1)
	m1.awaitExit()
	m3 := m2.join(c.newMember())
	m3.remove(m2)
	m2.awaitExit()
	m3.expect("key", "first")
	c.expectCluster(m3)
}

func updatePeerURLs(c *cluster) {
	m1, moved := c.members[0], c.members[2]
	id, old, addrs := m1.idOf(moved), moved.PeerURL(), loopback.Addrs(c, 2)
	moved.Peer = addrs[0]
	m1.ctl("member", "update", id, "--peer-urls="+old+","+moved.PeerURL())
	m1.ctl("member", "update", id, "--peer-urls="+moved.PeerURL())
	moved.stop()
	moved.Client = addrs[1] // client URLs need only a restart
	moved.initial = []string{initialCluster(c.members...)}
	c.startAll(moved)
	c.expectCluster(c.members...)
	if got := moved.idOf(moved); got != id {
		c.Errorf("the member has the ID %s, and had %s", got, id)
	}
}

// fourFounders checks that each of an even number of members can lead, also after a rolling restart.
func fourFounders(c *cluster) {
	for _, m := range c.members {
		m.stop()
		without(c.members, m)[0].put("key", m.Name)
		c.startAll(m)
		m.expect("key", m.Name)
	}
	c.expectCluster(c.members...)
	for _, m := range c.members {
		c.leader(c.members...).moveLeader(m)
	}
}

func sevenMembers(c *cluster) {
	all := c.found(7)
	c.expectCluster(all...)
	leader := c.leader(all...)
	for _, m := range append(without(all, leader)[:2], leader) {
		m.Kill()
	}
	without(all, leader)[2].put("key", "value")
}

// mistakes checks the errors that tools look for when they repeat a step, and that a member that
// was added with a wrong address can be taken back.
func mistakes(c *cluster) {
	m1, wrong := c.members[0], c.newMember()
	m1.add(wrong, "--learner")
	id := m1.idOf(wrong)
	if list := m1.ctl("member", "list"); !strings.Contains(list, id+", unstarted, , "+wrong.PeerURL()+", , true") {
		c.Errorf("the list is:\n%s", list)
	}
	// etcd derives the ID from the URL and the time. Within the same second it complains about the ID instead of the URL.
	m1.refuses("already exist", "member", "add", "again", "--learner", "--peer-urls="+wrong.PeerURL())
	m1.refuses("can only promote a learner member which is in sync with leader", "member", "promote", id)
	m1.refuses("bad leader transferee", "move-leader", id)
	m1.refuses("can only promote a learner member", "member", "promote", m1.idOf(m1))
	m1.refuses("not enough started members", "member", "remove", m1.idOf(m1))
	m1.ctl("member", "remove", id)
	m1.refuses("member not found", "member", "remove", id)
	c.expectCluster(m1)
}
