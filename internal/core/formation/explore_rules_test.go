package formation

import (
	"fmt"
	"slices"
)

// check checks the rules about several nodes and adds the facts that later
// checks need.
func (w *expander) check(n *step, old *nodeState) {
	nodes := w.after(n)
	if f := n.to.memberOf; f != nil && old.memberOf == nil && n.to.n.disk.Founded {
		for i, a := range f.accepted {
			if !w.holds(n, a) {
				n.fails("%s was founded without the acceptance of %s", n.to.n.host, f.genesis.Founders[i].Name)
			}
		}
		if f.foundedNodes(nodes) >= len(f.founders)/2+1 {
			w.recordCouldCommit(n, f, nodes)
		}
	}
	w.oneCluster(n, nodes)
}

func (n *step) fails(format string, args ...any) {
	if n.bad == "" {
		n.bad = fmt.Sprintf(format, args...)
	}
}

// after returns the nodes after the step. The result is valid until the next
// step.
func (w *expander) after(n *step) []*nodeState {
	w.nodes = append(w.nodes[:0], w.p.nodes...)
	w.nodes[n.host] = n.to
	if n.moved != nil {
		w.nodes[w.x.spare] = n.moved
	}
	return w.nodes
}

// holds reports whether a record exists after a step.
func (w *expander) holds(n *step, x *historyRecord) bool {
	return w.in[x.id] == w.round || slices.Contains(n.added, x)
}

// recordCouldCommit records that a cluster can now commit something. No other
// cluster may ever have been able to, unless all founders of one are lost.
func (w *expander) recordCouldCommit(n *step, f *foundedCluster, nodes []*nodeState) {
	if !w.holds(n, f.couldCommit) {
		n.added = append(n.added, f.couldCommit)
		n.sum += f.couldCommit.hash
	}
	for _, id := range w.p.records {
		if o := w.x.records[id].couldCommit; o != nil && o.excludes(f, nodes) {
			n.fails("two clusters could have committed something: %s and %s", o.name(), f.name())
		}
	}
}

// oneCluster reports two clusters on disks as an error. It ignores a moved
// node, which may be left alone in a cluster that can decide nothing, because
// others have founded one without it.
func (w *expander) oneCluster(n *step, nodes []*nodeState) {
	if w.x.spare >= 0 {
		nodes = nodes[:w.x.spare]
	}
	for i, s := range nodes {
		for _, o := range nodes[:i] {
			if s.memberOf != o.memberOf && s.memberOf != nil && o.memberOf != nil && s.memberOf.excludes(o.memberOf, nodes) {
				n.fails("two clusters: %s and %s", s.memberOf.name(), o.memberOf.name())
			}
		}
	}
}

// excludes reports whether the two clusters must not both exist; see
// world.conflict.
func (f *foundedCluster) excludes(o *foundedCluster, nodes []*nodeState) bool {
	if f.id == o.id || f.lost(nodes) || o.lost(nodes) {
		return false
	}
	return len(f.genesis.Seeds) > 0 || slices.ContainsFunc(f.founders, func(d disk) bool { return slices.Contains(o.founders, d) })
}

func (f *foundedCluster) name() string {
	return fmt.Sprintf("%s made by %s", short(f.genesis.Encode()), f.genesis.Nonce)
}
