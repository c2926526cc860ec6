package formation

import (
	"bytes"
	"slices"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// outcome collects the new state of a node and everything that it sent.
func (c *stateCache) outcome(s *nodeState, w *world, n *node) *result {
	r := &result{bad: w.broken}
	if r.bad == "" {
		r.bad = broken(n, s.n.disk)
	}
	next := nodeState{disk: s.disk, nonce: s.nonce, nonceUsed: s.nonceUsed, n: n}
	for a := range w.accepts { // order-free: they are sorted below
		r.records = append(r.records, c.accepted(a))
		next.nonceUsed = next.nonceUsed || bytes.Equal(must(wire.DecodeGenesis(n.disk.Genesis)).Nonce, n.cfg.Nonce)
	}
	if n.disk.Founded {
		c.foundedBy(n.disk.Genesis)
	}
	if n.member() && !s.n.member() {
		r.records = append(r.records, c.sights(s.disk, n)...)
	}
	for _, m := range w.inFlight {
		if m.kind() != "other" || m.req.Join != nil {
			m.boot, m.hello.Stage = 0, shown(m.hello.Stage)
			r.records = append(r.records, c.record(historyRecord{kind: isRequest, from: s.host,
				to: slices.Index(c.hosts, m.to), disk: s.nth, msg: m}))
		}
	}
	r.saved = !same(n.disk, s.n.disk)
	r.to = c.intern(next)
	slices.SortFunc(r.records, func(a, b *historyRecord) int { return int(a.id) - int(b.id) })
	r.records = slices.Compact(r.records)
	return r
}

func same(a, b Durable) bool { return bytes.Equal(appendDurable(nil, a), appendDurable(nil, b)) }

// shown returns the stage as far as other nodes distinguish it.
func shown(s wire.Stage) wire.Stage {
	if s == wire.InCluster {
		return s
	}
	return wire.Blank
}

// sights returns the Hellos of a new member: one in the response to a Probe,
// and one in any other response, which doesn't contain the genesis of the
// cluster.
func (c *stateCache) sights(d disk, n *node) []*historyRecord {
	probe := RespondAsMember(n.disk, replicated.Membership{}, wire.Request{Probe: &wire.Probe{}})
	probe.Probe.Known = c.hosts
	var out []*historyRecord
	for _, r := range []wire.Response{probe, {Nack: &wire.Nack{Code: codeNotBlank}}} {
		out = append(out, c.record(historyRecord{kind: isMemberHello, from: d.host, disk: d.nth,
			msg: message{from: n.host, hello: n.hello(), resp: &r}}))
	}
	return out
}

// reply adds the response to a request. Refusals are not sent, because they
// could only end an attempt, and an attempt without responses does nothing
// either.
func (c *stateCache) reply(r *result, s *nodeState, asked *historyRecord, y wire.Response) {
	if s.n.f == nil {
		w := newWorld()
		if w.checkDurable(s.n, responseState(y)); r.bad == "" {
			r.bad = w.broken
		}
	}
	switch {
	case y.Promise != nil && y.Promise.Code != "":
		r.no = y.Promise.Code
		return
	case y.Accept != nil && y.Accept.Code != "":
		r.no = y.Accept.Code
		return
	case y.Promise == nil && y.Accept == nil && y.Join == nil:
		return
	}
	n := r.to.n
	m := message{from: n.host, to: asked.msg.from, hello: n.hello(), resp: &y}
	m.hello.Stage = shown(m.hello.Stage)
	r.records = append(r.records, c.record(historyRecord{kind: isResponse, from: s.host, to: asked.from, disk: asked.disk, msg: m}))
}

// broken returns the rule that the node itself has violated, or "".
func broken(n *node, old Durable) string {
	switch {
	case n.disk.Promised.Compare(old.Promised) < 0:
		return n.host + " fell back behind its promise"
	case old.stage() == wire.InCluster && n.disk.ClusterID != old.ClusterID:
		return n.host + " changed its cluster"
	case n.cfg.Mode == JoinOnly && (n.disk.Founded || n.disk.stage() == wire.Promised || n.disk.stage() == wire.Accepted):
		return n.host + " was told to join, and takes part in founding"
	}
	return ""
}
