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

// reformProbe tracks whether the node at one address belongs to a competing recovery of this cluster.
type reformProbe struct {
	addr     string
	inFlight bool
	conflict *wire.Identity // the node at addr if it belongs to a competing recovery, or nil
}

// newlyReformed reports whether the cluster was recovered with this member as its only voter, and has not had a leader
// since.
func (c *reformCheck) newlyReformed() bool {
	return c.state.Reform != nil && c.disk.Log.LastIndex() == c.state.Reform.Index && c.view.Status.Leader == 0
}

// tick reports whether Raft's clock may advance. After a quorum recovery, the clock is stopped until the sole voter has
// probed each seed for a competing recovery. Seeds that are down are skipped, because the operator has declared them
// lost.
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
	// Stop Raft's clock while a probe is in flight or has found a conflict. Otherwise two recovered members would each
	// elect themselves and accept writes.
	return !slices.ContainsFunc(c.probes, func(p *reformProbe) bool { return p.inFlight || p.conflict != nil })
}

// probeFor returns the reformProbe for addr, and creates it if necessary.
func (c *reformCheck) probeFor(addr string) (p *reformProbe, added bool) {
	if i := slices.IndexFunc(c.probes, func(p *reformProbe) bool { return p.addr == addr }); i >= 0 {
		return c.probes[i], false
	}
	p = &reformProbe{addr: addr}
	c.probes = append(c.probes, p)
	return p, true
}

// send asks the node at p.addr whether it belongs to a competing recovery of this cluster. If so, that node refuses the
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
		// A probe can fail just because the other node is restarting. So ignore failures until the recovered cluster
		// has elected its first leader.
		if err == nil || !c.newlyReformed() {
			p.conflict = nil
		}
	})
}

// recordConflict records a node that belongs to a competing recovery of this cluster.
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
