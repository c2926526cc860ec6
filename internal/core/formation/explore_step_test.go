package formation

import "slices"

// step is an input to one node, with the resulting world state.
type step struct {
	host    int
	input   input
	to      *nodeState // new state of the node
	moved   *nodeState // new state of the spare host; nil if unchanged
	left    budget
	added   []*historyRecord
	dropped []uint16 // sorted
	sum     uint64   // of the new world state
	bad     string   // the violated rule, or ""
}

// step determines the world state after an input.
func (w *expander) step(host int, s *nodeState, in input, r *result) {
	if r.saved && in < thenCrash && w.p.left.crashes > 0 {
		w.step(host, s, in+thenCrash, w.result(s, in+thenCrash))
	}
	n := &w.next
	*n = step{host: host, input: in, to: r.to, moved: r.moved, bad: r.bad, left: w.p.left,
		added: n.added[:0], dropped: n.dropped[:0]}
	if n.to.base != nil && !w.x.literal {
		n.to = n.to.base
	}
	if in&kinds == restart || in >= thenCrash {
		n.left.crashes--
	}
	switch (in &^ thenCrash) & kinds {
	case wiped:
		n.left.wipes--
	case startsAttempt:
		n.left.attempts--
	case moved:
		n.left.moves--
	case abandons:
		n.left.abandons--
	}
	old := w.p.nodes[host]
	if w.exceedsStage(n) {
		return
	}
	n.sum = w.p.sum - old.hash + n.to.hash
	n.sum += n.left.hash() - w.p.left.hash()
	if n.moved != nil {
		n.sum += n.moved.hash - w.p.nodes[w.x.spare].hash
	}
	w.drop(n, r)
	w.add(n, r)
	if n.to == old && n.moved == nil && len(n.added) == 0 && n.bad == "" {
		return
	}
	w.check(n, old)
	w.take(n)
}

// drop removes records that are obsolete after the step.
func (w *expander) drop(n *step, r *result) {
	if n.to == w.p.nodes[n.host] && !r.lost {
		return
	}
	for _, id := range w.p.records {
		x := w.x.records[id]
		if x.to == n.host && x.kind <= isResponse && (r.lost && x.kind == isResponse || w.isObsolete(n.to, x)) || x.joinObsolete(n) {
			n.dropped = append(n.dropped, id)
			n.sum -= x.hash
		}
	}
}

// add adds new records.
func (w *expander) add(n *step, r *result) {
	for _, x := range r.records {
		if w.in[x.id] == w.round {
			continue
		}
		if x.kind <= isResponse {
			at := w.p.nodes[x.to]
			if x.to == n.host {
				at = n.to
			}
			if w.isObsolete(at, x) {
				continue
			}
		}
		n.added = append(n.added, x)
		n.sum += x.hash
	}
}

// nextState builds the world state after a step.
func (w *expander) nextState(n *step, into *worldState) {
	into.nodes = append(into.nodes[:0], w.p.nodes...)
	into.nodes[n.host] = n.to
	if n.moved != nil {
		into.nodes[w.x.spare] = n.moved
	}
	into.left, into.sum = n.left, n.sum
	into.records = into.records[:0]
	dropped := n.dropped
	for _, id := range w.p.records {
		if len(dropped) > 0 && dropped[0] == id {
			dropped = dropped[1:]
			continue
		}
		into.records = append(into.records, id)
	}
	for _, x := range n.added {
		into.records = append(into.records, x.id)
	}
	slices.Sort(into.records)
}
