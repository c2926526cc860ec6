package etcdapi

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// read performs a permission-checked read. It waits for a read index unless serializable is true, checks the caller
// with mayRead, and then runs the do callback with the same users and roles. If those change during the callback, read
// fails, because the caller may have lost its permission. All errors are etcd's gRPC errors.
func (s *Server) read(
	ctx context.Context, serializable bool, mayRead func(*kv.Auth, kv.Caller) error, do func(checked *kv.Auth) error,
) error {
	if !serializable {
		if err := s.readIndex(ctx); err != nil {
			return s.toGRPC(err)
		}
	}
	if s.cfg.Store.Migration().Incomplete() { // a migration may have begun while this request waited
		return kv.ErrMigrationIncomplete
	}
	auth, c, err := s.access(ctx)
	if err != nil {
		return err
	}
	if err := mayRead(auth, c); err != nil {
		return s.toGRPC(err)
	}
	if err := do(auth); err != nil {
		return s.toGRPC(err)
	}
	now := s.cfg.Store.Auth()
	callerChanged := c != kv.Caller{} && c.Revision != now.Revision()
	if permissionsChanged(auth, now) || now.Enabled() && callerChanged {
		return rpctypes.ErrGRPCAuthOldRevision
	}
	return nil
}

// ReadLocal calls read with the same checks as a serializable Range, for code that reads
// the store directly. The function read must check the caller's permission for each key.
// If ReadLocal returns an error, the data that was read must be discarded.
func (s *Server) ReadLocal(ctx context.Context, read func(*kv.Auth, kv.Caller) error) error {
	if err := s.awaitState(ctx, httpRequest, route.Rule{State: route.SinceJoin}); err != nil {
		return err
	}
	return s.read(ctx, true, read, func(*kv.Auth) error { return nil })
}

// permissionsChanged reports whether a permission check may be stale, given the auth state it used and the current one.
func permissionsChanged(checked, now *kv.Auth) bool {
	return now.Enabled() && (!checked.Enabled() || checked.Revision() != now.Revision())
}

// readIndex waits until reads of the store are linearizable. It returns the node's errors
// without converting them to gRPC errors.
func (s *Server) readIndex(ctx context.Context) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	_, err := s.cfg.Node.ReadIndex(ctx)
	return err
}
