package procedures

import "testing"

// TestMembership runs the procedures of the page "Runtime reconfiguration" of etcd's guide.
func TestMembership(t *testing.T) {
	run(t, []procedure{
		{name: "replace a failed member", members: 3, steps: replaceFailedMember},
		{name: "rolling restart", members: 3, steps: rollingRestart},
	})
}

func replaceFailedMember(c *cluster) {
	m1, m2, failed := c.members[0], c.members[1], c.members[2]
	m1.put("key", "before")
	failed.Kill()
	c.leader(m1, m2)
	m1.remove(failed)
	added := m1.join(c.newMember())
	added.expect("key", "before")
	c.expectCluster(m1, m2, added)
}

func rollingRestart(c *cluster) {
	for _, m := range c.members {
		m.stop()
		without(c.members, m)[0].put("key", m.Name)
		c.startAll(m)
		m.expect("key", m.Name)
	}
	c.expectCluster(c.members...)
}
