package member

import (
	"errors"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// reformProbe is what this member knows about whether the node at an address belongs to a
// cluster that was re-formed around another member.
type reformProbe struct {
	addr     string
	inFlight bool
	conflict *wire.Identity // the node, if it does
}

// newlyReformed reports whether the cluster was re-formed around this member, and has not had
// a leader since.
func (m *Member) newlyReformed() bool {
	return m.state.Reform != nil && m.disk.Log.LastIndex() == m.state.Reform.Index && m.view.Status.Leader == 0
}

// checkReform runs at each tick, and reports whether Raft's clock may advance. Before a
// re-formed member elects itself, it asks each seed whether the operator has re-formed the
// cluster there too. It doesn't wait for seeds that are down, because the operator has
// declared them lost.
func (m *Member) checkReform() bool {
	if m.ticks%uint64(m.cfg.ElectionTicks) == 0 {
		for _, p := range m.reformProbes {
			if p.conflict != nil && !p.inFlight {
				m.sendReformProbe(p)
			}
		}
	}
	if !m.newlyReformed() {
		return true
	}
	for _, addr := range slices.Concat(m.cfg.Seeds, m.discovered) {
		if p, added := m.reformProbeFor(addr); added {
			m.sendReformProbe(p)
		}
	}
	// A sole voter needs nobody to win, so only withholding ticks keeps two re-formed members from both taking
	// writes.
	return !slices.ContainsFunc(m.reformProbes, func(p *reformProbe) bool { return p.inFlight || p.conflict != nil })
}

// reformProbeFor returns the state of the check whether the cluster was also re-formed at addr. It adds one if
// necessary.
func (m *Member) reformProbeFor(addr string) (p *reformProbe, added bool) {
	if i := slices.IndexFunc(m.reformProbes, func(p *reformProbe) bool { return p.addr == addr }); i >= 0 {
		return m.reformProbes[i], false
	}
	p = &reformProbe{addr: addr}
	m.reformProbes = append(m.reformProbes, p)
	return p, true
}

// sendReformProbe asks the node at p.addr whether the cluster was also re-formed there. If so, that node refuses the
// connection, and [Member.Refused] records the conflict.
func (m *Member) sendReformProbe(p *reformProbe) {
	p.inFlight = true
	timeout := CallTimeout
	if m.view.kept.Members {
		timeout = regionTimeout
	}
	m.call(p.addr, 0, wire.Request{Probe: &wire.Probe{}}, timeout, func(_ wire.Response, _ wire.Hello, err error) {
		p.inFlight = false
		if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Code == wire.RefusedGenerationConflict {
			return
		}
		// A member that has not served yet keeps waiting if the other is silent, because
		// the other may only be restarting.
		if err == nil || !m.newlyReformed() {
			p.conflict = nil
		}
	})
}

// reformedTwice records a member of a cluster that was re-formed around another member.
func (m *Member) reformedTwice(other wire.Identity) {
	p, _ := m.reformProbeFor(other.PeerAddr)
	news := p.conflict == nil
	p.conflict = &other
	if news {
		m.emit(event.ReformedTwice{Peer: other.NodeID, Name: other.Name, Addr: other.PeerAddr})
	}
}

func (m *Member) whyReformedTwice() (out []event.Reason) {
	for _, p := range m.reformProbes {
		if p.conflict == nil {
			continue
		}
		why := diagnose.ConflictReformedTwice
		if m.newlyReformed() {
			why = diagnose.ConflictReformedTwiceWaits
		}
		out = append(out, diagnose.About(p.conflict.NodeID, p.addr, why(p.conflict.Name+" at "+p.addr)))
	}
	return out
}
