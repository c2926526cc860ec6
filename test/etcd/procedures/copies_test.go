package procedures

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// TestColdCopies puts all members back from copies of their data directories.
func TestColdCopies(t *testing.T) {
	const unsafe = "etcd does not notice that members have forgotten their votes and writes"
	run(t, []procedure{
		{name: "taken while all were stopped", members: 3, steps: copiesOfOneMoment},
		{name: "taken one after another", members: 3, steps: copiesInTurn, musterOnly: unsafe},
		{name: "the newest data is on a refused member", members: 3, steps: newestIsRefused, musterOnly: unsafe},
	})
}

func (m *member) copyDir() {
	m.c.Helper()
	m.c.check(os.CopyFS(m.Dir+".copy", os.DirFS(m.Dir)))
}

func (m *member) putBack() {
	m.c.Helper()
	m.wipe()
	m.c.check(os.Rename(m.Dir+".copy", m.Dir))
}

// putAllBack writes a key that no copy has, stops all members, and puts their copies back.
func putAllBack(c *cluster) {
	c.Helper()
	c.members[0].put("key", "after the copies")
	for _, m := range c.members {
		m.Kill()
		m.putBack()
	}
}

func copiesOfOneMoment(c *cluster) {
	c.members[0].put("key", "copied")
	for _, m := range c.members {
		m.stop()
	}
	for _, m := range c.members {
		m.copyDir()
	}
	c.startAll(c.members...)
	putAllBack(c)
	c.startAll(c.members...)
	c.members[0].expect("key", "copied")
	c.expectCluster(c.members...)
}

// copyInTurn stops, copies and starts each of the given members, after a write through it.
func copyInTurn(members ...*member) {
	for i, m := range members {
		m.put("key", "before the copy of "+m.Name)
		m.awaitRestarts(i)
		m.stop()
		m.copyDir()
		m.c.startAll(m)
		m.c.expectCluster(m.c.members...)
	}
}

// awaitRestarts waits until m has recorded on its disk that n other members have been started a second time.
func (m *member) awaitRestarts(n int) {
	m.c.Helper()
	m.c.await(fmt.Sprintf("%s has recorded %d restarts", m.Name, n), func() error {
		peers, err := os.ReadFile(filepath.Join(m.Dir, "peers"))
		if len(regexp.MustCompile(`"epoch": ?2`).FindAll(peers, -1)) < n {
			return fmt.Errorf("it has recorded %s: %v", peers, err)
		}
		return nil
	}, m)
}

// copiesInTurn makes the last copy know later runs of the other two members, which it then refuses.
func copiesInTurn(c *cluster) {
	copyInTurn(c.members...)
	putAllBack(c)
	startRefused(c, c.members[2], c.members[:2]...)
	c.await("the last member advises to re-form the cluster", func() error {
		out, err := c.tool("muster", "why", "--endpoint="+c.members[2].Client)
		if out = strings.Join(strings.Fields(fmt.Sprint(out, err)), " "); !strings.Contains(out, "seem to be lost or outdated") {
			return errors.New(out)
		}
		return nil
	})
	followRecovery(c, "before the copy of m3")
}

// newestIsRefused lets the member that is copied last miss a write, which only a refused copy has.
func newestIsRefused(c *cluster) {
	m1, m2, m3 := c.members[0], c.members[1], c.members[2]
	copyInTurn(m1)
	m3.stop()
	m2.put("key", "newest")
	m2.stop()
	m2.copyDir()
	// m3 meets the next run of m2. Without an election, it gets no entries.
	m1.stop()
	m2.start("--election-timeout=50000")
	m3.start("--election-timeout=50000")
	m3.awaitRestarts(2) // of m1 and m2
	m2.Kill()
	m3.Kill()
	m3.copyDir()
	for _, m := range c.members {
		m.putBack()
	}
	startRefused(c, m3, m1, m2)
	followRecovery(c, "newest")
}

// startRefused starts all members, and checks that the refused ones end with advice for this case. They
// run one at a time, because otherwise one could refuse the other before the trusted member has met it.
func startRefused(c *cluster, trusted *member, refused ...*member) {
	c.Helper()
	trusted.start()
	for _, m := range refused {
		m.start()
		if code := m.awaitExit(); code != 5 || !strings.Contains(testproc.LastError(m.Output()), "re-form the cluster as `muster help recover`") {
			c.Fatalf("%s ended with code %d", m.Name, code)
		}
	}
}

// followRecovery takes the steps that `muster help recover` and the commands in it print. The
// cluster must then work, and have the given value.
func followRecovery(c *cluster, value string) {
	c.Helper()
	muster := func(args ...string) string {
		out, err := c.tool("muster", args...)
		c.check(err)
		return out
	}
	find := func(pattern, text string) []string {
		match := regexp.MustCompile(pattern).FindStringSubmatch(text)
		if match == nil {
			c.Fatalf("%q is missing in:\n%s", pattern, text)
		}
		return match
	}
	args := append(strings.Fields(find(`muster (recover quorum) `, muster("help", "recover"))[1]), "--yes")
	for _, m := range c.members {
		m.stop()
		args = append(args, "--data-dir="+m.Dir)
	}
	next, err := c.tool("muster", args...)
	if err != nil { // the member with the newest data was refused, and the command names the step that overrides that
		next = muster(strings.Fields(find(`run: muster (.*)`, fmt.Sprint(next, err))[1])...)
	}
	name := find(`Start (\w+) with the same flags as before[.,]`, next)[1]
	best := c.members[slices.IndexFunc(c.members, func(m *member) bool { return m.Name == name })]
	c.startAll(best)
	for _, m := range without(c.members, best) {
		if regexp.MustCompile(`Start .*` + m.Name + `.*: (it|each) joins again by itself`).MatchString(next) {
			m.start()
			continue
		}
		muster(find(`muster (\S+) PEER-ADDRESS`, next)[1], m.Peer, "--endpoint="+best.Client)
		m.wipe()
		m.start(find(`empty data directory and with (\S+)`, next)[1])
	}
	for _, m := range c.members {
		m.expect("key", value)
	}
	c.expectCluster(c.members...)
}
