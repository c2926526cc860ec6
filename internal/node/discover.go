package node

import (
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/internal/diagnose"
)

// source is a discovery provider with its last result.
type source struct {
	discovery.Provider

	listed []string // the addresses of its last successful attempt; owned by the event loop

	mu    sync.Mutex
	found bool // it has ever found an address other than this node's own
	err   error
}

// discover starts the discovery providers.
func (n *Node) discover() {
	for _, p := range n.cfg.Discovery {
		n.sources = append(n.sources, &source{Provider: p})
	}
	for _, s := range n.sources {
		n.live.Go(func() {
			s.Find(n.ctx, n.cfg.Self.PeerAddr, func(addrs []string, err error) {
				if s.record(n.cfg.Self.PeerAddr, addrs, err) {
					n.log.Warn("discovery failed; trying again", "source", s.String(), "err", err)
				}
				// Keep the previous addresses after a failed lookup, unless DNS says that the name has no records.
				if dns, ok := errors.AsType[*net.DNSError](err); err == nil || len(addrs) > 0 || ok && dns.IsNotFound {
					listed := slices.Clone(addrs)
					n.call(func() { n.discovered(s, listed) })
				}
			})
		})
	}
}

// discovered stores a discovery source's latest addresses, and gives the member the combined list from all sources.
func (n *Node) discovered(from *source, addrs []string) {
	from.listed = addrs
	var all []string
	for _, s := range n.sources {
		all = append(all, s.listed...)
	}
	n.m.Discovered(all)
}

// record stores a result of the provider, and reports whether err is a new error. self is this node's address.
func (s *source) record(self string, addrs []string, err error) (newErr bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	newErr = err != nil && (s.err == nil || s.err.Error() != err.Error())
	s.err = err
	s.found = s.found || slices.ContainsFunc(addrs, func(a string) bool { return a != self })
	return newErr
}

// describe returns the provider's last result, for Why.
func (s *source) describe() diagnose.Source {
	s.mu.Lock()
	defer s.mu.Unlock()
	return diagnose.Source{Name: s.String(), Found: s.found, Err: s.err}
}
