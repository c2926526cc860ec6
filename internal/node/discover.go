package node

import (
	"sync"

	"github.com/musterhq/muster/discovery"
)

// source is a discovery provider with its last result.
type source struct {
	discovery.Provider

	mu    sync.Mutex
	found bool // it has ever found an address other than this node's own
	err   error
}

// discover starts the discovery providers.
func (n *Node) discover() {
	for _, p := range n.cfg.Discovery {
		s := &source{Provider: p}
		n.sources = append(n.sources, s)
		n.spawn(func() {
			s.Find(n.ctx, n.cfg.Self.PeerAddr, func(addrs []string, err error) { n.handleDiscovery(s, addrs, err) })
		})
	}
}

// handleDiscovery handles a result of a discovery provider. It logs err unless the
// provider's previous error was identical.
func (n *Node) handleDiscovery(s *source, addrs []string, err error) {
	s.mu.Lock()
	news := err != nil && (s.err == nil || s.err.Error() != err.Error())
	s.err = err
	for _, a := range addrs {
		s.found = s.found || a != n.cfg.Self.PeerAddr
	}
	s.mu.Unlock()
	if news {
		n.log.Warn("discovery failed; trying again", "source", s.String(), "err", err)
	}
	if len(addrs) > 0 {
		n.call(func() { n.m.Discovered(addrs) })
	}
}
