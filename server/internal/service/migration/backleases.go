package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
)

var errOtherTTL = fmt.Errorf("%w: a lease with keys has another TTL in etcd than in muster", errDiffers)

// prepareLeases copies the leases used by the given changes to etcd, before the changes are replayed there. If a lease
// ID was reused with a different TTL, the lease must be recreated in etcd now, while it has no keys. Revoking it later
// would delete its keys, creating a revision that muster doesn't have.
func (b *back) prepareLeases(ctx context.Context, changes []*mvccpb.KeyValue) error {
	for _, c := range changes {
		if c.Lease == 0 || b.leaseCopiedAt[c.Lease] >= c.ModRevision {
			continue
		}
		revision := max(c.ModRevision, b.newest.Load())
		switch err := b.copyLease(ctx, c.Lease, 0); {
		case err == nil:
			b.leaseCopiedAt[c.Lease] = revision
		case !errors.Is(err, errOtherTTL): // the replay has yet to delete the keys of the earlier lease
			return err
		}
	}
	return nil
}

// copyLease ensures that lease id exists in etcd with the same TTL as in muster. If muster has already revoked the
// lease, any TTL will do. The argument known is the lease's last known TTL in etcd, or 0.
func (b *back) copyLease(ctx context.Context, id, known int64) error {
	ours, err := b.muster.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil || known != 0 && known == ours.GrantedTTL {
		return err
	}
	theirs, err := b.etcd.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil {
		return err
	}
	if theirs.GrantedTTL > 0 {
		if ours.GrantedTTL == 0 || max(theirs.GrantedTTL, b.minTTL) == max(ours.GrantedTTL, b.minTTL) {
			return nil
		}
		if revoked, err := b.revokeUnused(ctx, id); !revoked {
			return cmp.Or(err, errOtherTTL)
		}
	}
	granted, err := b.etcd.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: cmp.Or(ours.GrantedTTL, 60)})
	if err == nil {
		b.keeper.note(id, granted.TTL, time.Now())
	}
	return err
}

// revokeUnused revokes a lease in etcd unless it has keys, and reports whether it is gone.
func (b *back) revokeUnused(ctx context.Context, id int64) (bool, error) {
	lease, err := b.etcd.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
	if err != nil || len(lease.Keys) > 0 {
		return false, err
	}
	if _, err = b.etcd.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id}); errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		err = nil
	}
	return err == nil, err
}

// readMinTTL sets b.minTTL. etcd reveals that setting only by granting a lease.
func (b *back) readMinTTL(ctx context.Context) error {
	lease, err := b.etcd.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 1})
	if err == nil {
		b.minTTL = lease.TTL
		_, err = b.revokeUnused(ctx, lease.ID)
	}
	return err
}

// syncLeases grants and revokes leases in etcd to match those in muster. Replaying watch events is not enough, because
// a lease without keys causes no events.
//
// If all is true, it also compares the TTLs of leases that exist on both sides. The TTLs in etcd are known only from
// renewals, so b.keeper must have just renewed the leases.
func (b *back) syncLeases(ctx context.Context, all bool) error {
	b.replaying.Lock() // a lease must not get a key just before it is revoked
	defer b.replaying.Unlock()
	clear(b.leaseCopiedAt)
	theirs, err := b.etcd.leases(ctx)
	if err != nil {
		return err
	}
	ours, err := b.muster.leases(ctx)
	if err != nil {
		return err
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for id := range ours {
		if !theirs[id] {
			group.Go(func() error { return b.copyLease(groupCtx, id, 0) })
		} else if all {
			group.Go(func() error { return b.copyLease(groupCtx, id, b.keeper.ttl(id)) })
		}
	}
	for id := range theirs {
		if !ours[id] {
			group.Go(func() error {
				_, err := b.revokeUnused(groupCtx, id)
				return err
			})
		}
	}
	if err = group.Wait(); errors.Is(err, errOtherTTL) {
		// A lease has the wrong TTL in etcd, but can't be replaced while it has keys. Revisions still to be copied from
		// muster may delete those keys. If any are pending, ignore the error and let the next call retry.
		if revision, err := b.muster.revision(ctx); err != nil || revision > b.copied.Load() {
			return err
		}
	}
	return err
}
