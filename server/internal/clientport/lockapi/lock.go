package lockapi

import (
	"context"

	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// Lock implements etcd's Lock.Lock. It returns when the caller holds the lock.
// The caller holds it as long as the returned key exists.
func (s *Server) Lock(ctx context.Context, r *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	ctx = s.onBehalf(ctx)
	session, done, err := s.waitingSession(ctx, r.GetLease())
	defer done()
	if err != nil {
		return nil, err
	}
	m := concurrency.NewMutex(session, string(r.GetName()))
	if err := m.Lock(ctx); err != nil {
		return nil, err
	}
	return &v3lockpb.LockResponse{Header: m.Header(), Key: []byte(m.Key())}, nil
}

// Unlock implements etcd's Lock.Unlock. It is not an error if the lock is not
// held.
func (s *Server) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	resp, err := s.client.Delete(s.onBehalf(ctx), string(r.GetKey()))
	if err != nil {
		return nil, err
	}
	return &v3lockpb.UnlockResponse{Header: resp.Header}, nil
}
