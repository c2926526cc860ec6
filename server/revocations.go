package server

import (
	"context"
	"crypto/x509"
	"math"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/wait"
)

// revocations decides which certificates and tokens are revoked, taking the store's users and roles into account.
type revocations struct {
	*private.Authority
	store *kv.Store
}

// Review implements etcdapi.Credentials.
func (r revocations) Review(ctx context.Context) error {
	return r.Authority.Review(ctx, func() trust.Users { return r.store.Auth() })
}

// CheckRevoked implements access.Revocations. It treats a certificate as revoked as soon as its requester loses
// authorization, without waiting for [private.Authority.Review]. It also considers unapplied commands in the log, such
// as one that enables authentication.
func (r revocations) CheckRevoked(ctx context.Context, cert *x509.Certificate) (bool, error) {
	revoked, err := r.Authority.CheckRevoked(ctx, cert)
	return revoked || r.Unauthorized(cert, r.store.AuthOutlook(math.MaxUint64).Common), err
}

// reviewCredentials calls [private.Authority.Review] after each change of users or credentials, until ctx ends. That
// makes up for revocations that were missed in a crash or in a migration.
func (s *Server) reviewCredentials(ctx context.Context) {
	type state struct {
		users *kv.Auth
		trust uint64
	}
	var reviewed state
	for s.authority != nil && wait.Sleep(ctx, anonymousInterval) == nil {
		if now := (state{s.store.Auth(), s.authority.Trust().Version}); now != reviewed {
			attempt, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
			if (revocations{s.authority, s.store}).Review(attempt) == nil { // it fails without a quorum
				reviewed = now
			}
			cancel()
		}
	}
}
