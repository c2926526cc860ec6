package etcdapi

import (
	"context"
	"errors"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/kv"
)

// freshness is how recent the state of this member must be to check permissions.
// etcd opens its port only after it has caught up. A muster member accepts
// requests earlier. If it has just joined, it knows no users yet, and would let
// everybody in.
type freshness byte

const (
	anyState   freshness = iota
	sinceJoin            // the member has caught up at least once since it joined the cluster
	sinceStart           // the member has caught up at least once since it was started
	latest               // the member has applied everything that was committed before the request
)

// isEmpty reports whether a node has no state of a cluster yet: it has not joined a
// cluster, or has not received anything since it was added.
func isEmpty(st *cluster.Status) bool { return st.ClusterID.IsZero() || st.Applied == 0 }

// SetCaughtUp records that this member has caught up with a leader since it was started.
// From then on, serializable reads and watches need no quorum.
func (s *Server) SetCaughtUp() { s.caughtUp.Store(true) }

// catchUp waits until the state of this member is as recent as required. It returns the
// node's errors without converting them to gRPC errors.
func (s *Server) catchUp(ctx context.Context, required freshness) error {
	if required == anyState || required == sinceJoin && !s.startedEmpty || required < latest && s.caughtUp.Load() {
		return nil
	}
	err := s.readIndex(ctx)
	if err == nil {
		s.caughtUp.Store(true)
	}
	return err
}

// latestAuth returns the users and roles by a linearizable read. The result is empty on a
// node that has not joined a cluster.
func (s *Server) latestAuth(ctx context.Context) (*kv.Auth, error) {
	if err := s.catchUp(ctx, latest); err != nil && !errors.Is(err, muster.ErrNotMember) {
		return nil, s.toGRPC(err)
	}
	return s.cfg.Store.Auth(), nil
}
