package migration

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/internal/storage/etcdsnap"
)

// poll periodically copies etcd's leases, users, roles and compactions, and compares
// etcd's keys with muster's, until an error occurs. To limit the load on etcd, each pause
// lasts at least three times as long as the round before.
func (s *session) poll(ctx context.Context) error {
	for {
		if err := catchUp(ctx, s.source, s.copiedRevision); err != nil {
			return err
		}
		s.report("")
		start := time.Now()
		if err := s.synchronize(ctx, false); err != nil && !errors.Is(err, errDiffers) && !errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return err
		}
		if err := sleep(ctx, max(time.Second, 3*time.Since(start))); err != nil {
			return err
		}
	}
}

// copiedRevision returns the revision of the local store, or 0 until the first snapshot
// of etcd has been copied completely.
func (s *session) copiedRevision() int64 {
	if !s.Store.Migration().Copied {
		return 0
	}
	return s.revision()
}

// synchronize copies etcd's users, roles, compactions and leases, and then compares
// etcd's keys with muster's. If last is true, it also refreshes the remaining time of
// leases that were copied earlier.
func (s *session) synchronize(ctx context.Context, last bool) error {
	if err := s.syncAuth(ctx, false); err != nil {
		return err
	}
	if err := s.syncCompaction(ctx); err != nil {
		return err
	}
	if err := s.syncLeases(ctx, last); err != nil {
		return err
	}
	return s.compare(ctx)
}

// compare compares etcd's keys with muster's, and records the result for the migration's
// status.
func (s *session) compare(ctx context.Context) error {
	before := s.Store.Migration().Compared
	c := comparison{muster: s.Store, etcd: s.source, revision: s.revision, equalAt: before}
	err := c.advance(ctx)
	if errors.Is(err, errDiffers) {
		s.update(func(p *Progress) { p.Difference = err.Error() })
	}
	if err != nil || c.equalAt == before {
		return err
	}
	s.update(func(p *Progress) { p.Difference = "" })
	return s.apply(ctx, record.Step{Compared: &c.equalAt})
}

// syncAuth copies etcd's users and roles if they have changed. It downloads a whole
// snapshot, because no other request returns password hashes. etcd 3.4 does not report
// such changes; with that version, syncAuth copies only if ifUnknown is true.
func (s *session) syncAuth(ctx context.Context, ifUnknown bool) error {
	theirs, err := pb.NewAuthClient(s.source.conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
	ours := s.Store.Auth()
	changed := theirs.GetEnabled() != ours.Enabled() || max(theirs.GetAuthRevision(), 1) != ours.Revision()
	if status.Code(err) == codes.Unimplemented {
		changed, err = ifUnknown, nil
	}
	if err != nil || !changed {
		return err
	}
	return s.withSnapshot(ctx, func(f *etcdsnap.File) error { return s.apply(ctx, record.Step{Auth: &f.Auth}) })
}

// syncCompaction compacts the local store up to etcd's compacted revision. No cheap
// request returns that revision, so syncCompaction does a binary search for the lowest
// revision that etcd can still read.
func (s *session) syncCompaction(ctx context.Context) error {
	high, compacted := s.Store.Revision()
	low := max(compacted, 1)
	for try := low; low < high; try = low + (high-low)/2 {
		_, err := s.source.Range(ctx, &pb.RangeRequest{Key: allKeys, Revision: try, CountOnly: true, Serializable: true})
		switch {
		case err == nil:
			high = try
		case errors.Is(err, rpctypes.ErrGRPCCompacted):
			low = try + 1
		default:
			return err
		}
	}
	if low <= max(compacted, 1) {
		return nil
	}
	return s.apply(ctx, record.Step{Compacted: low})
}

// syncLeases adds and removes local leases to match those in etcd. If all is true, it
// also updates the remaining time of the leases that the store already has.
func (s *session) syncLeases(ctx context.Context, all bool) error {
	ours := s.Store.Leases()
	wanted, err := s.source.leases(ctx)
	if err != nil {
		return err
	}
	var revoked []int64
	for _, l := range ours {
		if !wanted[l.ID] {
			revoked = append(revoked, l.ID)
		} else if !all {
			delete(wanted, l.ID)
		}
	}
	grace := int64(s.began.Switch.LeaseGrace / time.Second)
	leases := make([]etcdsnap.Lease, len(wanted))
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for i, id := range slices.Sorted(maps.Keys(wanted)) {
		group.Go(func() error {
			resp, err := s.source.LeaseTimeToLive(groupCtx, &pb.LeaseTimeToLiveRequest{ID: id})
			remaining := min(resp.GetTTL()+1, resp.GetGrantedTTL()) // etcd rounds down
			leases[i] = etcdsnap.Lease{ID: id, TTL: resp.GetGrantedTTL(), Remaining: max(remaining, grace, 1)}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for _, l := range leases {
		if l.TTL == 0 { // revoked since it was listed
			revoked = append(revoked, l.ID)
		}
	}
	return s.applyLeases(ctx, slices.DeleteFunc(leases, func(l etcdsnap.Lease) bool { return l.TTL == 0 }), revoked)
}

func (s *session) applyLeases(ctx context.Context, leases []etcdsnap.Lease, revoked []int64) error {
	const perStep = stepBytes / 128
	for len(leases)+len(revoked) > 0 {
		n, m := min(len(leases), perStep), min(len(revoked), perStep)
		if err := s.apply(ctx, record.Step{Leases: leases[:n], Revoked: revoked[:m]}); err != nil {
			return err
		}
		leases, revoked = leases[n:], revoked[m:]
	}
	return nil
}
