package auth

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Caller identifies the user who sent a request. The zero Caller is anonymous.
type Caller struct {
	Name string // name of the user
	// Revision is the auth revision at the time the user was authenticated, or 0 for an unauthenticated caller. The
	// request is refused if users or roles have changed since.
	Revision uint64
}

// MayAdminister returns nil if the caller is root. Otherwise it returns ErrUserEmpty,
// ErrUserNotFound or ErrPermissionDenied. As in etcd, the caller's Revision is ignored.
func (s *State) MayAdminister(c Caller) error {
	switch u := s.users[c.Name]; {
	case !s.enabled:
		return nil
	case c.Name == "":
		return rpctypes.ErrGRPCUserEmpty
	case u == nil:
		return rpctypes.ErrGRPCUserNotFound
	case !u.root:
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}

// MayRead returns nil if the caller may read and watch the range given by key and end, which follow etcd's conventions.
// Otherwise it returns ErrUserEmpty, ErrAuthOldRevision or ErrPermissionDenied.
func (s *State) MayRead(c Caller, key, end []byte) error {
	return s.may(c, func(u *account) bool { return u.read.Contains(keyrange.Of(key, end)) })
}

// MayWrite is like MayRead, but checks the permission for puts and deletes.
func (s *State) MayWrite(c Caller, key, end []byte) error {
	return s.may(c, func(u *account) bool { return u.write.Contains(keyrange.Of(key, end)) })
}

func (s *State) may(c Caller, permits func(*account) bool) error {
	switch {
	case !s.enabled:
		return nil
	case c.Revision == 0:
		return rpctypes.ErrGRPCUserEmpty
	case c.Revision < s.revision:
		return rpctypes.ErrGRPCAuthOldRevision
	}
	if u := s.users[c.Name]; u != nil && (u.root || permits(u)) {
		return nil
	}
	return rpctypes.ErrGRPCPermissionDenied
}

// MayReadTxn returns nil if the caller may execute a transaction without puts and
// deletes. The caller needs permission for both branches, regardless of which one is
// chosen.
func (s *State) MayReadTxn(c Caller, t *pb.TxnRequest) error { return s.Check(c, nil).Txn(t) }

// Check tests the permissions of one caller for one command. Its methods return nil if the
// caller may execute the request, and otherwise an error of MayWrite or MayRead.
type Check struct {
	state  *State
	caller Caller
	// attached visits the keys that are attached to a lease, until visit fails.
	attached func(lease int64, visit func(key []byte) error) error
	// allowedLeases caches the leases whose keys the caller may write, so that many puts with
	// the same lease scan its keys only once.
	allowedLeases map[int64]bool
}

// Check returns a permission checker for a single command sent by c. The callback enumerates a lease's keys: it must
// call visit for each one, and stop at the first error.
func (s *State) Check(c Caller, attached func(lease int64, visit func(key []byte) error) error) Check {
	return Check{state: s, caller: c, attached: attached, allowedLeases: map[int64]bool{}}
}

// Put returns nil if the caller may write key and, if prevKV is set, read it. To attach
// the key to a lease, the caller must also be allowed to revoke the lease.
func (c Check) Put(key []byte, lease int64, prevKV bool) error {
	err := c.state.MayWrite(c.caller, key, nil)
	if err == nil && lease != 0 {
		err = c.Revoke(lease)
	}
	if err == nil && prevKV {
		err = c.state.MayRead(c.caller, key, nil)
	}
	return err
}

// DeleteRange returns nil if the caller may write the range and, if r.PrevKv is set, read
// it.
func (c Check) DeleteRange(r *pb.DeleteRangeRequest) error {
	err := c.state.MayWrite(c.caller, r.GetKey(), r.GetRangeEnd())
	if err == nil && r.GetPrevKv() {
		err = c.state.MayRead(c.caller, r.GetKey(), r.GetRangeEnd())
	}
	return err
}

// Txn returns nil if the caller may execute the operations of both branches of t, and
// read every key that t compares. Compares need read permission because the response
// reveals their result.
func (c Check) Txn(t *pb.TxnRequest) error {
	for _, cmp := range t.GetCompare() {
		if err := c.state.MayRead(c.caller, cmp.GetKey(), cmp.GetRangeEnd()); err != nil {
			return err
		}
	}
	for _, ops := range [][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			if err := c.operation(op); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c Check) operation(op *pb.RequestOp) error {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return c.state.MayRead(c.caller, o.RequestRange.GetKey(), o.RequestRange.GetRangeEnd())
	case *pb.RequestOp_RequestPut:
		return c.Put(o.RequestPut.GetKey(), o.RequestPut.GetLease(), o.RequestPut.GetPrevKv())
	case *pb.RequestOp_RequestDeleteRange:
		return c.DeleteRange(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return c.Txn(o.RequestTxn)
	}
	return nil
}

// Revoke returns nil if the caller may write every key that is attached to the lease.
func (c Check) Revoke(lease int64) error {
	if c.allowedLeases[lease] || c.state.MayAdminister(c.caller) == nil {
		return nil
	}
	err := c.attached(lease, func(key []byte) error { return c.state.MayWrite(c.caller, key, nil) })
	c.allowedLeases[lease] = err == nil
	return err
}
