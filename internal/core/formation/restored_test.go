package formation

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// restore replaces the disk of a node by one that was restored from a backup.
func (w *world) restore(n *node, backup string) {
	w.wipe(n)
	n.disk.Backup = backup
}

// twoHistories returns a violation of the rule that the nodes serve one history, or "".
// restored holds the backup of each data directory that was restored.
func (w *world) twoHistories(restored map[wire.Identity]string) string {
	for _, n := range w.nodes {
		if !n.member() {
			continue
		}
		for _, o := range w.nodes {
			if o.member() && o.disk.ClusterID != n.disk.ClusterID {
				return fmt.Sprintf("%s and %s are in two clusters", n.host, o.host)
			}
		}
		for _, x := range w.genesis[n.disk.ClusterID].Founders {
			if restored[x] != n.disk.Backup {
				return fmt.Sprintf("%s serves backup %q, but the founder %s had %q", n.host, n.disk.Backup, x.Name, restored[x])
			}
		}
		if own := restored[n.cfg.Self]; own != "" && own != n.disk.Backup {
			return n.host + " has given up its backup for another history"
		}
	}
	return w.broken
}

// TestOneSetOfSeedsServesOneHistory restores random nodes from one or two backups, before and
// while they start, with crashes, partitions and lost messages.
func TestOneSetOfSeedsServesOneHistory(t *testing.T) {
	for seed := range uint64(depth.Seeds(500)) {
		c := newChaos(seed, 0)
		static := seed%2 == 0
		if !static {
			c = newOpenChaos(seed, 0)
			// Nodes that only join count towards Expect too, so they could make two groups.
			c.nodes = slices.DeleteFunc(c.nodes, func(n *node) bool { return n.cfg.Mode == JoinOnly })
		}
		backups := []string{"", "monday", "monday", "tuesday"}[:2+c.r.IntN(3)]
		restored, atSeeds := map[wire.Identity]string{}, map[string]bool{}
		restore := func(n *node) {
			c.restore(n, backups[c.r.IntN(len(backups))])
			restored[n.cfg.Self] = n.disk.Backup
		}
		for _, n := range c.nodes {
			restore(n)
			atSeeds[n.disk.Backup] = atSeeds[n.disk.Backup] || static && slices.Contains(n.cfg.Seeds, n.host)
		}
		fail := func(bad string) {
			if bad != "" {
				t.Fatalf("seed %d: %s\n%s", seed, bad, c.state())
			}
		}
		again := static && seed%3 == 0 // one seed gets a new disk meanwhile
		steps := 100 + c.r.IntN(900)
		for i := range steps {
			if n := c.nodes[1]; again && i == steps/2 {
				restore(n)
			}
			c.step()
			fail(c.twoHistories(restored))
		}
		c.stopFaults(boundedTicks / 2)
		fail(c.twoHistories(restored))

		founded := slices.ContainsFunc(c.nodes, (*node).member)
		empty := slices.ContainsFunc(c.nodes, func(n *node) bool { return n.disk.Genesis != nil && n.disk.Backup == "" })
		switch {
		case again:
		case atSeeds["monday"] && empty:
			fail("an empty cluster was founded although a seed was restored")
		case atSeeds["monday"] && atSeeds["tuesday"] && founded && c.at("z") == nil: // z knows only one seed
			fail("a cluster was founded although the seeds have different backups")
		case len(backups) < 4 && !empty && !c.allIn():
			fail("not all nodes are in the cluster")
		}
	}
}

func wantReason(t *testing.T, w *world, n *node, code string) {
	t.Helper()
	w.run(100)
	if n.f == nil || n.f.Why()[0].Code != code {
		t.Fatalf("%s does not wait with %s:\n%s", n.host, code, w.state())
	}
}

// An empty node remembers a restored node across restarts, because it may be the only node
// that two groups have in common.
func TestRestoredNodeIsRemembered(t *testing.T) {
	w := newWorld()
	a, b, c := w.add("a", Dynamic, []string{"b"}, 1), w.add("b", Dynamic, []string{"a"}, 2), w.add("c", Dynamic, []string{"b"}, 3)
	for _, n := range w.nodes {
		n.cfg.Expect = 2
	}
	w.restore(a, "monday")
	w.restore(c, "monday")
	w.start(b)
	w.start(a)
	w.run(0)
	w.stop(a)
	w.stop(b)
	if !a.member() || b.member() {
		t.Fatalf("want only a in a cluster:\n%s", w.state())
	}
	w.start(b)
	w.start(c)
	wantReason(t, w, b, "restored_node_missing")
	wantReason(t, w, c, "restored_node_missing")
	w.start(a)
	if w.run(100); !w.allIn() || c.disk.ClusterID != a.disk.ClusterID {
		t.Errorf("the nodes are not in one cluster:\n%s", w.state())
	}
}

// A seed that has accepted an empty cluster blocks a restored node until it is emptied.
func TestAcceptedGenesisBlocksRestore(t *testing.T) {
	w, seeds := newWorld(), []string{"a", "b"}
	a, b := w.add("a", Static, seeds, 1), w.add("b", Static, seeds, 2)
	w.lose = "accepted"
	w.start(a)
	w.start(b)
	w.run(2 * retryTicks)
	w.restore(a, "monday")
	w.start(a)
	wantReason(t, w, a, "restore_blocked")
	w.wipe(b)
	w.start(b)
	if w.run(100); !w.allIn() || b.disk.Backup != "monday" {
		t.Errorf("the nodes are not in the restored cluster:\n%s", w.state())
	}
}

// All nodes must name the same data to keep, and never data that may lack an acknowledged write.
func TestDifferentBackupsAreRanked(t *testing.T) {
	type origins = [3]replicated.Origin
	for want, all := range map[string]origins{
		"keep the data of c, which is the newest: stop a and b": {{Revision: 5}, {Revision: 7}, {Revision: 9}},
		"keep the data of b and c, which is the newest: stop a": {{Revision: 5}, {Revision: 7}, {Revision: 7}},
		"keep the data of b, which is the newest: stop a and c": {
			{Revision: 9, Term: 2, Index: 20}, {Revision: 7, Term: 3, Index: 18}, {Revision: 6, Term: 3, Index: 17},
		},
		"choose the node": {{}, {Revision: 7}, {Revision: 9}}, // an earlier release has restored a
	} {
		w, seeds := newWorld(), []string{"a", "b", "c"}
		for i, host := range seeds {
			n := w.add(host, Static, seeds, byte(i+1))
			w.restore(n, fmt.Sprint(all[i]))
			n.cfg.Origin = all[i]
			w.start(n)
		}
		w.run(100)
		for _, n := range w.nodes {
			why := n.f.Why()
			if len(why) != 1 || !strings.Contains(why[0].WayOut, want) || !strings.Contains(why[0].Text, "b has revision 7") {
				t.Errorf("%s says %+v, want %q", n.host, why, want)
			}
		}
	}
}
