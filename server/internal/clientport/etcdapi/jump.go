package etcdapi

import (
	"context"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// awaitJump holds a request back until a restored cluster has raised its revision, so that no client sees a revision
// from before the jump. required is the state that the request needs. The error is [kv.ErrJumpDue].
//
// The jump is a write. So the requests with which an operator lets the cluster write again don't depend on it.
func (s *Server) awaitJump(ctx context.Context, required route.State) error {
	jumped := func() bool { return !s.cfg.Store.JumpDue() }
	if jumped() {
		return nil
	}
	done := jumped
	switch required {
	case route.AnyState, route.SinceJoinOrCertificate:
		return nil
	case route.Local, route.LocalOrNoCluster:
		// The status also serves to find out why there is no jump. Until the jump, its header has no revision.
		brief, cancel := context.WithTimeout(ctx, leaderWait)
		defer cancel()
		_ = s.await(brief, func() bool { return jumped() || !s.hasLeader() })
		return nil
	case route.Latest, route.LatestOrRefusing: // changes of the membership, the policy and the trust
		done = func() bool {
			degraded := s.cfg.Node.Status().Degraded
			return jumped() || degraded != nil && degraded.Refused
		}
	}
	if s.await(ctx, done) != nil {
		return kv.ErrJumpDue
	}
	return nil
}
