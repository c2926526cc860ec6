package migration

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
)

// poll periodically copies etcd's leases, users, roles and compactions, and compares
// etcd's keys with muster's, until an error occurs.
func (s *session) poll(ctx context.Context) error {
	for {
		if err := catchUp(ctx, s.source, s.copiedRevision); err != nil {
			return err
		}
		s.report("")
		start := time.Now()
		if err := s.synchronize(ctx, false); err != nil && !errors.Is(err, rpctypes.ErrGRPCCompacted) {
			return err
		}
		if err := pause(ctx, start); err != nil {
			return err
		}
	}
}

// pause waits after a round of polling that began at start. To limit the load on etcd, it
// waits three times as long as the round took, within bounds.
func pause(ctx context.Context, start time.Time) error {
	return wait.Sleep(ctx, min(max(time.Second, 3*time.Since(start)), 30*time.Second))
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
	s.syncing.Lock()
	defer s.syncing.Unlock()
	if s.compared.equalAt == 0 { // before a compaction can remove the evidence of a difference
		if err := s.withSnapshot(ctx, func(f *etcdsnap.File) error { return s.verify(ctx, f) }); err != nil {
			return err
		}
	}
	if err := s.syncAuth(ctx, last); err != nil {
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
	err := s.compared.advance(ctx)
	if err == nil && s.compared.equalAt != s.Store.Migration().Compared {
		err = s.apply(ctx, migrationstate.Step{Compared: &s.compared.equalAt})
	}
	if err == nil {
		s.verified.Store(s.source)
	}
	return err
}

// syncAuth copies etcd's users and roles if they have changed. It downloads a whole snapshot, the only way to get
// password hashes. etcd 3.4 doesn't report whether they have changed; set ifUnknown to copy them anyway.
func (s *session) syncAuth(ctx context.Context, ifUnknown bool) error {
	theirs, err := s.source.users(ctx)
	changed := usersDiffer(theirs, s.users()) || theirs.Revision == 0 && ifUnknown
	if err != nil || !changed {
		return err
	}
	return s.withSnapshot(ctx, func(f *etcdsnap.File) error { return s.apply(ctx, migrationstate.Step{Auth: &f.Auth}) })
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
	return s.apply(ctx, migrationstate.Step{Compacted: low})
}

// syncLeases adds and removes local leases to match etcd's. It also refreshes existing leases, because a client may
// have reused an ID with a different TTL. If all is false, it refreshes only a random sample.
func (s *session) syncLeases(ctx context.Context, all bool) error {
	const sample = 100
	ours := s.Store.Leases()
	wanted, err := s.source.leases(ctx)
	if err != nil {
		return err
	}
	var revoked []int64
	for _, l := range ours {
		if !wanted[l.ID] {
			revoked = append(revoked, l.ID)
		} else if !all && rand.IntN(len(ours)) >= sample {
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
	leases = slices.DeleteFunc(leases, func(l etcdsnap.Lease) bool {
		stored, _ := s.Store.Lease(l.ID)
		return l.TTL == 0 || !all && l.TTL == stored.TTL
	})
	return s.applyLeases(ctx, leases, revoked)
}

func (s *session) applyLeases(ctx context.Context, leases []etcdsnap.Lease, revoked []int64) error {
	const perStep = stepBytes / 128
	for len(leases)+len(revoked) > 0 {
		n, m := min(len(leases), perStep), min(len(revoked), perStep)
		if err := s.apply(ctx, migrationstate.Step{Leases: leases[:n], Revoked: revoked[:m]}); err != nil {
			return err
		}
		leases, revoked = leases[n:], revoked[m:]
	}
	return nil
}
