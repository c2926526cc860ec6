package member

import (
	"errors"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// reformCheck detects that an operator has recovered the cluster from a lost quorum twice, on different members.
type reformCheck struct {
	*shared
	caller *caller
	addrs  *addressBook

	probes []*reformProbe
}

// reformProbe is what this member knows about whether the node at an address belongs to a
// cluster that was re-formed around another member.
type reformProbe struct {
	addr     string
	inFlight bool
	conflict *wire.Identity // the node, if it does
}

// newlyReformed reports whether the cluster was re-formed around this member, and has not had
// a leader since.
func (c *reformCheck) newlyReformed() bool {
	return c.state.Reform != nil && c.disk.Log.LastIndex() == c.state.Reform.Index && c.view.Status.Leader == 0
}

// tick runs at each tick, and reports whether Raft's clock may advance. Before a
// re-formed member elects itself, it asks each seed whether the operator has re-formed the
// cluster there too. It doesn't wait for seeds that are down, because the operator has
// declared them lost.
func (c *reformCheck) tick() bool {
	if c.ticks%c.cfg.timeouts(1) == 0 {
		for _, p := range c.probes {
			if p.conflict != nil && !p.inFlight {
				c.send(p)
			}
		}
	}
	if !c.newlyReformed() {
		return true
	}
	for _, addr := range c.addrs.candidates() {
		if p, added := c.probeFor(addr); added {
			c.send(p)
		}
	}
	// A sole voter needs nobody to win, so only withholding ticks keeps two re-formed members from both taking
	// writes.
	return !slices.ContainsFunc(c.probes, func(p *reformProbe) bool { return p.inFlight || p.conflict != nil })
}

// probeFor returns the state of the check whether the cluster was also re-formed at addr. It adds one if
// necessary.
func (c *reformCheck) probeFor(addr string) (p *reformProbe, added bool) {
	if i := slices.IndexFunc(c.probes, func(p *reformProbe) bool { return p.addr == addr }); i >= 0 {
		return c.probes[i], false
	}
	p = &reformProbe{addr: addr}
	c.probes = append(c.probes, p)
	return p, true
}

// send asks the node at p.addr whether the cluster was also re-formed there. If so, that node refuses the
// connection, and [Member.Refused] records the conflict.
func (c *reformCheck) send(p *reformProbe) {
	p.inFlight = true
	timeout := CallTimeout
	if c.view.kept.Members {
		timeout = regionTimeout
	}
	c.caller.probe(p.addr, 0, timeout, func(_ wire.Hello, err error) {
		p.inFlight = false
		if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Code == wire.RefusedGenerationConflict {
			return
		}
		// A member that has not served yet keeps waiting if the other is silent, because
		// the other may only be restarting.
		if err == nil || !c.newlyReformed() {
			p.conflict = nil
		}
	})
}

// recordConflict records a member of a cluster that was re-formed around another member.
func (c *reformCheck) recordConflict(other wire.Identity) {
	p, _ := c.probeFor(other.PeerAddr)
	news := p.conflict == nil
	p.conflict = &other
	if news {
		c.emit(event.ReformedTwice{Peer: other.NodeID, Name: other.Name, Addr: other.PeerAddr})
	}
}

func (c *reformCheck) why() (out []event.Reason) {
	for _, p := range c.probes {
		if p.conflict == nil {
			continue
		}
		why := diagnose.ConflictReformedTwice
		if c.newlyReformed() {
			why = diagnose.ConflictReformedTwiceWaits
		}
		out = append(out, diagnose.About(p.conflict.NodeID, p.addr, why(p.conflict.Name+" at "+p.addr)))
	}
	return out
}
