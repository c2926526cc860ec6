package formation

import (
	"math/bits"
	"slices"
)

// expander finds all world states that are one step away from another one. It
// is used by one goroutine.
type expander struct {
	x     *explorer
	cache map[uint64]*result
	p     *worldState
	in    []uint32 // per record: the round in which it was found among p.records
	round uint32   // number of expanded world states

	next step
	take func(*step) // must not keep the step after it returns

	answers []uint16     // used by arrivals
	reading []*nodeState // used by read
	nodes   []*nodeState // used by after
}

func (x *explorer) newExpander(take func(*step)) *expander {
	return &expander{x: x, cache: map[uint64]*result{}, in: make([]uint32, maxRecords), take: take}
}

// result is stateCache.result with a local cache, which needs no lock.
func (w *expander) result(s *nodeState, in input) *result {
	k := uint64(s.id)<<32 | uint64(in)
	r := w.cache[k]
	if r == nil {
		r = w.x.result(s, in)
		w.cache[k] = r
	}
	return r
}

// expand takes every possible step from p.
func (w *expander) expand(p *worldState) {
	w.p = p
	w.round++
	for _, id := range p.records {
		w.in[id] = w.round
	}
	for host, s := range p.nodes {
		if w.x.isVacant(s) {
			continue
		}
		w.arrivals(host, s)
		if s.n.f != nil {
			w.loseMembers(host, s)
			w.attempts(host, s)
		}
		w.faults(host, s)
	}
}

// arrivals delivers each record that can reach a node.
func (w *expander) arrivals(host int, s *nodeState) {
	w.answers = w.answers[:0]
	for _, id := range w.p.records {
		n := w.x.records[id]
		switch {
		case n.kind == isRequest && n.to == host:
			if n.msg.req.Join == nil || s.memberOf != nil && w.mayHaveLeader(s.memberOf) {
				w.apply(host, s, arrives|input(id))
			}
		case s.n.f == nil:
		case n.kind == isResponse && n.to == host:
			w.answers = append(w.answers, id)
		case n.kind == isMemberHello && n.from != host && w.x.diskOfRecord(n) != w.x.origin(s.disk) && w.isNews(s, n):
			w.apply(host, s, arrives|input(id))
		}
	}
	if w.x.literal {
		for _, id := range w.answers {
			w.apply(host, s, arrives|input(id))
		}
	} else if len(w.answers) > 0 {
		w.read(host, s)
	}
}

// mayHaveLeader reports whether a cluster can have a leader.
func (w *expander) mayHaveLeader(f *foundedCluster) bool {
	return f.foundedNodes(w.p.nodes) >= len(f.founders)/2+1
}

// read delivers responses in every order, up to the first one that does more
// than being counted. The ones before it are not separate steps: until then the
// node acts as if it had not received them, and they can still be delivered.
func (w *expander) read(host int, s *nodeState) {
	w.reading = append(w.reading[:0], s)
	for i := 0; i < len(w.reading); i++ {
		at := w.reading[i]
		for _, id := range w.answers {
			r := w.result(at, arrives|input(id))
			switch {
			case r.bad != "" || r.to != s && r.to.base != s || w.addsRecords(r):
				w.step(host, at, arrives|input(id), r)
			case !slices.Contains(w.reading, r.to):
				w.reading = append(w.reading, r.to)
			}
		}
	}
}

// addsRecords reports whether a result adds anything that isn't in flight
// already.
func (w *expander) addsRecords(r *result) bool {
	return slices.ContainsFunc(r.records, func(n *historyRecord) bool {
		return w.in[n.id] != w.round && (n.kind > isResponse || !w.isObsolete(w.p.nodes[n.to], n))
	})
}

// loseMembers makes a node that has seen members see them as silent or blank.
func (w *expander) loseMembers(host int, s *nodeState) {
	if s.seenMembers == 0 {
		return
	}
	for o, other := range w.p.nodes {
		if s.seenMembers&(1<<o) == 0 {
			continue
		}
		if s.seesTwoClusters || w.x.literal {
			w.apply(host, s, silent|input(o))
		}
		w.apply(host, s, blank|numberOf(other.disk))
	}
}

// attempts starts attempts with the disks that the other hosts have now. The
// node may know an older disk, but an attempt with that one can do nothing
// more, because the new disk doesn't respond to it.
func (w *expander) attempts(host int, s *nodeState) {
	if s.n.cfg.Mode == JoinOnly || s.seenMembers != 0 || w.p.left.attempts == 0 {
		return
	}
	var o visibleDisks
	for i, other := range w.p.nodes[:w.x.seeds+w.x.open] {
		o.nth[i] = uint8(other.nth)
	}
	if host < w.x.seeds+w.x.open {
		o.nth[host] = 0
	}
	for o.hosts = range uint8(1 << len(w.p.nodes)) {
		if !w.x.mayFoundWith(host, o.hosts) {
			continue
		}
		for c := int(s.n.disk.Promised.Counter) + 1; c <= w.x.attempts; c++ {
			w.apply(host, s, attemptInput(c, o))
			for i := range o.nth {
				for known := o; w.x.literal && known.nth[i] > 0; {
					known.nth[i]--
					w.apply(host, s, attemptInput(c, known))
				}
			}
		}
	}
}

// mayFoundWith reports whether a host and the others are as many as the
// founders.
func (s scope) mayFoundWith(host int, others uint8) bool {
	among := s.seeds + s.open
	return host < among && others < 1<<among && others&(1<<host) == 0 && bits.OnesCount8(others)+1 == max(s.seeds, s.expect)
}

// faults restarts and wipes nodes. It omits restarts that change only the
// budget, because they lead to states with fewer possibilities.
func (w *expander) faults(host int, s *nodeState) {
	if w.p.left.crashes > 0 {
		if r := w.result(s, restart); r.to != s || w.x.literal {
			w.step(host, s, restart, r)
		}
	}
	if w.p.left.wipes > 0 && host != w.x.spare { // losing a moved disk is the same as never hearing of it again
		w.step(host, s, wiped, w.result(s, wiped))
	}
	if w.p.left.moves > 0 && host < w.x.seeds && s.n.disk.Genesis != nil && w.x.isVacant(w.p.nodes[w.x.spare]) {
		w.step(host, s, moved, w.result(s, moved))
	}
	if w.p.left.abandons > 0 && s.n.f != nil && s.n.f.accepted != nil {
		w.apply(host, s, w.x.abandonInput(w.p.nodes))
	}
}

// apply applies an input to a node, unless it has no effect.
func (w *expander) apply(host int, s *nodeState, in input) {
	if r := w.result(s, in); !r.nothing(s) {
		w.step(host, s, in, r)
	}
}
