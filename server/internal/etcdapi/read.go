package etcdapi

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/kv"
)

// read checks with mayRead that the caller may read, and calls do. Unless the read is
// serializable, it first waits for a read index. do gets the users and roles that were
// checked. If they change before do returns, read returns an error, because the caller
// may have lost the permission to see the result. All errors are those of etcd.
func (s *Server) read(ctx context.Context, serializable bool, mayRead func(*kv.Auth, kv.Caller) error, do func(checked *kv.Auth) error) error {
	if !serializable {
		if err := s.readIndex(ctx); err != nil {
			return s.toGRPC(err)
		}
	}
	if s.cfg.Store.Migration().Incomplete() { // the read index may have brought its start
		return kv.ErrMigrationIncomplete
	}
	c, err := s.caller(ctx)
	if err != nil {
		return s.toGRPC(err)
	}
	auth := s.cfg.Store.Auth()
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

// permissionsChanged reports whether a permission that was granted by checked may
// be missing now.
func permissionsChanged(checked, now *kv.Auth) bool {
	return now.Enabled() && (!checked.Enabled() || checked.Revision() != now.Revision())
}

// readIndex waits until reads of the store are linearizable. It returns an error of
// the node.
func (s *Server) readIndex(ctx context.Context) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	_, err := s.cfg.Node.ReadIndex(ctx)
	return err
}
