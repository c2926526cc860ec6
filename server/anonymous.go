package server

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// This file revokes anonymously obtained credentials. While authentication is disabled, anyone can get certificates and
// cluster tokens through a plain-text listener, for example while a running cluster is switching to a token. They are
// revoked once that listener stops accepting anonymous callers.

// admitsAnonymous reports whether the listener at the given local address accepts clients without credentials. Such
// clients act as root while authentication is disabled.
func (s *Server) admitsAnonymous(local string) bool {
	return slices.ContainsFunc(s.clients, func(e *endpoint) bool {
		return !s.cfg.needsCertificate(e) && accepts(e.Addr().String(), local)
	})
}

// accepts reports whether a socket bound to the address listener receives connections to the address local.
func accepts(listener, local string) bool {
	l, err1 := netip.ParseAddrPort(listener)
	a, err2 := netip.ParseAddrPort(local)
	return listener == local || err1 == nil && err2 == nil && l.Addr().IsUnspecified() && l.Port() == a.Port()
}

// anonymousInterval is the time between two calls of [private.Authority.RevokeAnonymous].
const anonymousInterval = 200 * time.Millisecond

// revokeAnonymous runs until ctx ends. When an address stops admitting anonymous callers, it revokes the certificates
// and cluster tokens that such callers obtained there.
func (s *Server) revokeAnonymous(ctx context.Context) {
	for s.authority != nil {
		open := s.admitsAnonymous
		if s.store.Auth().Enabled() {
			open = nil // that closes the addresses of all members, also of those that are down
		}
		attempt, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		_ = s.authority.RevokeAnonymous(attempt, open) // it fails without a quorum, and is repeated
		cancel()
		if wait.Sleep(ctx, anonymousInterval) != nil {
			return
		}
	}
}
