package kv

import (
	"cmp"
	"encoding/binary"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// grant creates a lease. The order of its checks is etcd's, and determines which
// error is returned.
func (a *applier) grant(r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	l := Lease{ID: r.GetID(), TTL: max(r.GetTTL(), 1)}
	if l.ID == 0 {
		return nil, ErrLeaseNotFound
	}
	if l.TTL > etcdsnap.MaxLeaseTTL {
		return nil, ErrLeaseTTLTooLarge
	}
	if _, exists, err := a.lease(l.ID); err != nil || exists {
		return nil, cmp.Or(err, ErrLeaseExists)
	}
	a.setUnversioned(mvcc.LeaseKey(l.ID), mvcc.EncodeLease(l))
	a.leaseChanged(l, LeaseFollower.LeaseGranted)
	a.entry.Leases = append(a.entry.Leases, l)
	a.store.counters.grants.Add(1)
	if a.store.opt.OnGrant != nil {
		a.store.opt.OnGrant(l)
	}
	return &pb.LeaseGrantResponse{Header: a.header(), ID: l.ID, TTL: l.TTL}, nil
}

// revoke deletes a lease and the keys attached to it, in order and in one revision. term
// is the proposing leader's Raft term if the lease has expired, or 0 if a client revokes
// it.
func (a *applier) revoke(term uint64, id int64) (*pb.LeaseRevokeResponse, error) {
	if term != 0 && term != a.store.leases.order.term {
		return nil, ErrLeaseTerm
	}
	if id == 0 {
		return nil, ErrLeaseNotFound
	}
	if err := a.checkLease(id); err != nil {
		return nil, err
	}
	leases := detachedLeases{}
	err := a.attached(id, func(key []byte) error {
		a.detach(&leases, key, id)
		if err := a.releaseQuotas(key); err != nil {
			return err
		}
		if err := a.write(a.pending.Arena.Clone(key), nil, mvcc.Meta{}); err != nil {
			return err
		}
		return a.writeIfFull()
	})
	if err != nil {
		return nil, err
	}
	a.detachRanges(leases)
	a.removeLease(id)
	a.entry.Revoked = append(a.entry.Revoked, id)
	a.store.counters.revocations.Add(1)
	return &pb.LeaseRevokeResponse{Header: &pb.ResponseHeader{Revision: a.Rev}}, nil
}

// removeLease deletes a lease, but not its keys.
func (a *applier) removeLease(id int64) {
	a.deleteUnversioned(mvcc.LeaseKey(id))
	a.leaseChanged(Lease{ID: id}, nil)
}

// attached calls visit for each key attached to a lease, in order, until visit fails. It
// sees the uncommitted changes of the current Apply call. visit may detach the key, but
// must not keep the slice.
func (a *applier) attached(id int64, visit func(key []byte) error) error {
	lower, upper := mvcc.AttachmentBounds(id)
	return a.scanUnversioned(a.store.leases.changedKeysOf(id), lower, upper, func(key, _ []byte) error {
		user, err := mvcc.AttachedKey(key)
		if err != nil {
			return err
		}
		return visit(user)
	})
}

// checkpoint stores the leases' remaining TTLs, as reported by the leader of the given term. See
// [EncodeLeaseCheckpoint].
func (a *applier) checkpoint(term, seq uint64, r *pb.LeaseCheckpointRequest) (*pb.LeaseCheckpointResponse, error) {
	leases := &a.store.leases
	old, next := leases.order, leaseOrder{term, seq}
	if !next.follows(old) {
		return nil, ErrLeaseTerm
	}
	a.unversioned.onRollback(func() { leases.order = old })
	leases.order = next
	a.setUnversioned(leaseTermKey(), binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, term), seq))
	for _, c := range r.GetCheckpoints() {
		l, exists, err := a.lease(c.GetID())
		if err != nil {
			return nil, err
		}
		if !exists {
			continue
		}
		if remaining := max(c.GetRemaining_TTL(), 0); remaining != l.Remaining {
			l.Remaining = remaining
			a.entry.Leases = append(a.entry.Leases, l)
		}
		a.setUnversioned(mvcc.LeaseKey(l.ID), mvcc.EncodeLease(l))
		a.leaseChanged(l, LeaseFollower.LeaseNoted)
	}
	return &pb.LeaseCheckpointResponse{Header: a.header()}, nil
}

// leaseChanged queues a lease change, to be published when the current Apply call commits. The notify parameter is the
// LeaseFollower method to call at that point, or nil if the lease was deleted.
func (a *applier) leaseChanged(l Lease, notify func(LeaseFollower, Lease)) {
	leases := &a.store.leases
	n := len(leases.changes)
	a.unversioned.onRollback(func() { leases.changes = leases.changes[:n] })
	leases.changes = append(leases.changes, leaseChange{l, notify})
}

// lease returns a lease as the current command sees it. It reads leases.byID
// without the lock, since only the applier writes it.
func (a *applier) lease(id int64) (Lease, bool, error) {
	key := mvcc.LeaseKey(id)
	stored, changed := a.unversioned.values[string(key)]
	if !changed {
		l, ok := a.store.leases.byID[id]
		return l, ok, nil
	}
	if stored == nil {
		return Lease{}, false, nil
	}
	l, err := mvcc.DecodeLease(key, stored)
	return l, err == nil, err
}

// checkLease returns [ErrLeaseNotFound] if the lease does not exist. 0 stands for no
// lease.
func (a *applier) checkLease(id int64) error {
	if id == 0 {
		return nil
	}
	if _, exists, err := a.lease(id); err != nil || !exists {
		return cmp.Or(err, ErrLeaseNotFound)
	}
	return nil
}

// moveAttachment detaches a key from one lease and attaches it to another. 0 means
// no lease.
func (a *applier) moveAttachment(key []byte, from, to int64) {
	if from == to {
		return
	}
	if from != 0 {
		a.setAttachment(from, key, nil)
	}
	if to != 0 {
		a.setAttachment(to, key, []byte{})
	}
}

// setAttachment attaches a key to a lease, or detaches it if value is nil.
func (a *applier) setAttachment(lease int64, key, value []byte) {
	var buf [128]byte
	k := string(mvcc.AppendAttachment(buf[:0], lease, key))
	a.store.leases.addChangedKey(lease, k)
	a.unversioned.set(k, value)
}
