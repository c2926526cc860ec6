package etcdapi

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// read performs a permission-checked read. It waits for a read index unless serializable is true, checks the caller
// with mayRead, and then calls do. If users or roles change meanwhile, the caller may have lost its permission. So read
// calls recheck afterwards, and do must call it before it sends anything. All errors are etcd's gRPC errors.
func (s *Server) read(
	ctx context.Context, serializable bool, mayRead func(*kv.Auth, kv.Caller) error, do func(recheck func() error) error,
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
	recheck := func() (err error) {
		now := s.cfg.Store.Auth()
		if !now.Enabled() || auth.Enabled() && auth.Revision() == now.Revision() && (c.Name == "" || c.Revision == now.Revision()) {
			return nil
		}
		if auth, c, err = s.reidentify(ctx, c, rpctypes.ErrGRPCAuthOldRevision); err != nil {
			return err
		}
		return mayRead(auth, c)
	}
	if err := do(recheck); err != nil {
		return s.toGRPC(err)
	}
	return s.toGRPC(recheck())
}

// ReadLocal calls read with the same checks as a serializable Range, for code that reads
// the store directly. The function read must check the caller's permission for each key.
// If ReadLocal returns an error, the data that was read must be discarded.
func (s *Server) ReadLocal(ctx context.Context, read func(*kv.Auth, kv.Caller) error) error {
	if err := s.awaitState(ctx, httpRequest, route.Rule{State: route.SinceJoin}); err != nil {
		return err
	}
	called := false
	once := func(auth *kv.Auth, c kv.Caller) error {
		if called { // the check can't be repeated without the read
			return rpctypes.ErrGRPCAuthOldRevision
		}
		called = true
		return read(auth, c)
	}
	return s.read(ctx, true, once, func(func() error) error { return nil })
}

// readIndex waits until reads of the store are linearizable. It returns the node's errors
// without converting them to gRPC errors.
func (s *Server) readIndex(ctx context.Context) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	_, err := s.cfg.Node.ReadIndex(ctx)
	return err
}
