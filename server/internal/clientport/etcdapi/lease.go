package etcdapi

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// Leases renews leases and knows how long they have left. Only the leader tracks the
// remaining time, so the [Store] can't provide it. Errors are those of the [Node] or of
// the context.
type Leases interface {
	// Renew renews leases. It returns the TTL of each in seconds, 0 if there is no
	// such lease, or a negative number if the caller must ask again for this lease.
	Renew(ctx context.Context, ids []int64) (ttls []int64, err error)
	// RenewAtOnce renews a lease if that is possible without contacting another member. Otherwise ok is false.
	RenewAtOnce(id int64) (ttl int64, ok bool)
	// Left returns the remaining and the granted TTL in seconds. ok is false if
	// there is no such lease.
	Left(ctx context.Context, id int64) (left, granted int64, ok bool, err error)
	// Leases returns the leases that this member knows.
	Leases() []int64
}

type leaseService struct {
	pb.UnsafeLeaseServer
	*Server
}

// LeaseGrant implements etcd's Lease.LeaseGrant. It picks a random ID if the request has none, and enforces the minimum
// TTL. Both happen before proposing, because the state machine must be deterministic.
func (s *leaseService) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	grant := &pb.LeaseGrantRequest{ID: r.GetID(), TTL: max(r.GetTTL(), s.cfg.MinLeaseTTL)}
	for grant.ID == 0 {
		grant.ID = rand.Int64()
	}
	return write[*pb.LeaseGrantResponse](ctx, s.Server, grant)
}

// LeaseRevoke implements etcd's Lease.LeaseRevoke. It checks the permission before proposing, although the state
// machine checks it too: a revocation in the log blocks renewals until it is applied, even if it is then refused.
func (s *leaseService) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if s.cfg.Store.Auth().HasRole(s.User(ctx), rootName) {
		if err := s.confirmLogin(ctx); err != nil {
			return nil, err
		}
	}
	err := s.mayUseLeases(ctx, (*kv.Auth).MayWrite, r.GetID())
	if errors.Is(err, kv.ErrPermissionDenied) {
		if err := s.readIndex(ctx); err != nil {
			return nil, s.toGRPC(err)
		}
		err = s.mayUseLeases(ctx, (*kv.Auth).MayWrite, r.GetID())
	}
	if errors.Is(err, kv.ErrPermissionDenied) {
		return nil, err
	}
	return write[*pb.LeaseRevokeResponse](ctx, s.Server, &pb.LeaseRevokeRequest{ID: r.GetID()})
}

// LeaseTimeToLive implements etcd's Lease.LeaseTimeToLive. If the memory budget has room, it reads the keys once.
// Otherwise the first read only measures the response, and the call waits for that much memory and reads again.
func (s *leaseService) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	var spare spareMemory
	if r.GetKeys() {
		spare.account = s.Account(ctx, budget.Unary, nil, nil)
	}
	resp, needed, err := s.timeToLive(ctx, r, spare.fits)
	if resp != nil {
		holdUntilSent(ctx, spare.held)
		return resp, nil
	}
	spare.held.Release()
	if err == nil {
		err = s.fit(ctx, nil, nil, func(allowed int64) (_ int64, err error) {
			if needed <= allowed {
				resp, needed, err = s.timeToLive(ctx, r, func(n int) bool { return int64(n) <= allowed })
			}
			return needed, err
		})
	}
	return resp, s.toGRPC(err)
}

// These are the sizes in memory of one key in a list, excluding the key's bytes, and of one lease in a list of leases.
const listedKeyBytes, listedLeaseBytes = 28, 64

// timeToLive returns a lease's remaining time, and its keys if r asks for them. Unlike in etcd, the keys come from this
// member, not from the leader.
//
// After each key, timeToLive calls fits with the total size of the keys so far, in bytes. If fits returns false, the
// response is nil. In either case, needed is the size of all keys.
func (s *leaseService) timeToLive(
	ctx context.Context, r *pb.LeaseTimeToLiveRequest, fits func(bytes int) bool,
) (_ *pb.LeaseTimeToLiveResponse, needed int64, _ error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	if r.GetKeys() {
		if err := s.readIndex(ctx); err != nil {
			return nil, 0, s.toGRPC(err)
		}
		if err := s.mayReadLeases(ctx, r.GetID()); err != nil {
			return nil, 0, err
		}
	}
	left, granted, ok, err := s.cfg.Leases.Left(ctx, r.GetID())
	if err != nil {
		return nil, 0, s.toGRPC(err)
	}
	if !ok {
		return &pb.LeaseTimeToLiveResponse{Header: s.header(), ID: r.GetID(), TTL: -1}, 0, nil
	}
	keys := new(keyList)
	if r.GetKeys() {
		err := s.eachLeaseKey(ctx, []int64{r.GetID()}, func(key []byte) error {
			if needed += int64(len(key) + listedKeyBytes); keys != nil && fits(int(needed)) {
				keys.add(key)
			} else {
				keys = nil
			}
			return nil
		})
		if err == nil { // check again: keys that the caller may not read may have been attached since
			err = s.mayReadLeases(ctx, r.GetID())
		}
		if err != nil || keys == nil {
			return nil, needed, s.toGRPC(err)
		}
	}
	return &pb.LeaseTimeToLiveResponse{Header: s.header(), ID: r.GetID(), TTL: left, GrantedTTL: granted, Keys: keys.list}, needed, nil
}

// keyList collects copies of keys, with few allocations.
type keyList struct {
	list  [][]byte
	block []byte // holds the latest keys
}

func (l *keyList) add(key []byte) {
	if len(key) > cap(l.block)-len(l.block) {
		l.block = make([]byte, 0, max(len(key), min(2*cap(l.block), chunkBytes)))
	}
	if len(l.list) == cap(l.list) {
		l.list = slices.Grow(l.list, len(l.list)) // append would grow a long list by only a quarter
	}
	l.block = append(l.block, key...)
	l.list = append(l.list, slices.Clip(l.block[len(l.block)-len(key):]))
}

// LeaseLeases implements etcd's Lease.LeaseLeases. As in etcd, it lists the leases
// that this member knows, and the caller must be allowed to read all their keys.
func (s *leaseService) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	var ids []int64
	err := s.fit(ctx, nil, nil, func(allowed int64) (int64, error) {
		all := s.cfg.Leases.Leases()
		if needed := int64(len(all)) * listedLeaseBytes; needed > allowed {
			return needed, s.mayReadLeases(ctx) // an anonymous caller does not get to wait
		}
		ids = all
		return 0, s.mayReadLeases(ctx, ids...)
	})
	if err != nil {
		return nil, s.toGRPC(err)
	}
	resp := &pb.LeaseLeasesResponse{Header: s.header(), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		resp.Leases[i] = &pb.LeaseStatus{ID: id}
	}
	return resp, nil
}

// mayRenewAtOnce reports whether local state alone shows that the caller may renew the lease.
func (s *Server) mayRenewAtOnce(ctx context.Context, lease int64) bool {
	o, known := s.knownUsers(ctx)
	return known && s.mayRenew(ctx, o, lease) == nil
}

// mayRenew returns an error unless the predicted auth state o allows the caller to write all keys of the lease.
func (s *Server) mayRenew(ctx context.Context, o kv.AuthOutlook, lease int64) error {
	c, err := s.callerIn(ctx, o)
	if err != nil {
		return err
	}
	if _, exists := o.Auth.User(c.Name); o.Changes && c.Name != "" && !exists {
		return kv.ErrPermissionDenied // the user is deleted, and the log may attach more keys to the lease
	}
	return s.mayUseKeysOf(ctx, o.Auth, c, (*kv.Auth).MayWrite, lease)
}

// mayReadLeases returns an error unless the caller may read all keys of the leases.
func (s *Server) mayReadLeases(ctx context.Context, leases ...int64) error {
	return s.mayUseLeases(ctx, (*kv.Auth).MayRead, leases...)
}

// keyCheck is [kv.Auth.MayRead] or [kv.Auth.MayWrite].
type keyCheck func(a *kv.Auth, c kv.Caller, key, end []byte) error

// mayUseLeases checks that the request's caller has the given permission for all keys attached to the leases.
func (s *Server) mayUseLeases(ctx context.Context, may keyCheck, leases ...int64) error {
	auth, c, err := s.access(ctx)
	if err != nil {
		return err
	}
	if err := s.mayUseKeysOf(ctx, auth, c, may, leases...); err != nil {
		return s.toGRPC(err)
	}
	if auth.MayAdminister(c) != nil && s.cfg.Store.Auth().Revision() != auth.Revision() {
		return kv.ErrAuthOldRevision
	}
	return nil
}

// mayUseKeysOf runs a permission check on each key that is attached to the leases. While authentication is enabled,
// an anonymous caller is refused even if there are no keys.
func (s *Server) mayUseKeysOf(ctx context.Context, auth *kv.Auth, c kv.Caller, may keyCheck, leases ...int64) error {
	switch {
	case auth.MayAdminister(c) == nil:
		return nil
	case c == kv.Caller{}:
		return kv.ErrUserEmpty
	}
	return s.eachLeaseKey(ctx, leases, func(key []byte) error { return may(auth, c, key, nil) })
}

// eachLeaseKey calls visit for each key attached to the leases. In a unary RPC, it first waits for a CPU slot, like
// other long reads. In a keep-alive stream, it doesn't wait.
func (s *Server) eachLeaseKey(ctx context.Context, leases []int64, visit func(key []byte) error) error {
	if c := callOf(ctx); c != nil && len(leases) > 0 {
		if err := c.beginScan(); err != nil {
			return err
		}
		defer c.endScan()
	}
	for _, id := range leases {
		if err := s.cfg.Store.EachLeaseKey(ctx, id, visit); err != nil {
			return err
		}
		if err := fair.Yield(ctx); err != nil {
			return err
		}
	}
	return nil
}
