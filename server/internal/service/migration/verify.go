package migration

import (
	"bytes"
	"context"
	"fmt"
	"hash/maphash"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// Each new connection to etcd begins with a full comparison of the data, because etcd may have been restored from a
// backup meanwhile. It would then have the same cluster ID, but other changes under the same revisions. The comparison
// uses a snapshot, because no other request returns password hashes.

// verify checks muster's keys and history against the etcd snapshot f, and copies any users, roles and lease TTLs that
// differ. The caller must hold s.syncing.
func (s *session) verify(ctx context.Context, f *etcdsnap.File) error {
	s.report(comparing)
	revision := min(s.revision(), f.Revision)
	if err := s.compareHistory(ctx, f, revision); err != nil {
		return err
	}
	if !sameAuth(s.Store.MigratedAuth(), f.Auth) {
		if err := s.apply(ctx, migrationstate.Step{Auth: &f.Auth}); err != nil {
			return err
		}
	}
	changed := slices.DeleteFunc(slices.Clone(f.Leases), func(theirs etcdsnap.Lease) bool {
		ours, ok := s.Store.Lease(theirs.ID)
		return !ok || ours.TTL == theirs.TTL // syncLeases adds missing leases, with their remaining time
	})
	if err := s.applyLeases(ctx, changed, nil); err != nil {
		return err
	}
	// Also compare the number of keys, because compareHistory misses old keys that only etcd has.
	now := s.revision()
	if err := s.compared.compareChanged(ctx, revision, now); err != nil {
		return err
	}
	s.compared.equalAt = now
	return nil
}

// compareHistory checks that the etcd snapshot f and the local store have the same key history up to the given
// revision. It skips revisions that either side has compacted.
func (s *session) compareHistory(ctx context.Context, f *etcdsnap.File, revision int64) error {
	_, compacted := s.Store.Revision()
	if compacted = max(compacted, f.Compacted); compacted > revision {
		return rpctypes.ErrGRPCCompacted
	}
	var ours, theirs int
	err := s.Store.MigratedVersions(ctx, compacted, revision, func(versions []etcdsnap.Change) error {
		for _, c := range versions {
			if c.ModRevision > compacted {
				ours++
			}
		}
		i, err := f.FirstDifferent(versions)
		if err == nil && i >= 0 {
			err = fmt.Errorf("%w: revision %d has other changes in etcd than in muster", errDiffers, versions[i].ModRevision)
		}
		return err
	})
	if err == nil {
		err = f.EachChange(ctx, compacted, revision, func(etcdsnap.Change) { theirs++ })
	}
	if err == nil && ours != theirs {
		err = fmt.Errorf("%w: up to revision %d, etcd has %d changes and muster has %d", errDiffers, revision, theirs, ours)
	}
	return err
}

// compareSnapshots checks that two snapshots have the same users and roles, and the same
// changes in the revisions that both hold.
func compareSnapshots(ctx context.Context, a, b *etcdsnap.File) error {
	if !sameAuth(a.Auth, b.Auth) {
		return errUsersChanged
	}
	after, last := max(a.Compacted, b.Compacted), min(a.Revision, b.Revision)
	var sums [2]maphash.Hash
	sums[1].SetSeed(sums[0].Seed())
	for i, f := range []*etcdsnap.File{a, b} {
		err := f.EachChange(ctx, after, last, func(c etcdsnap.Change) {
			fmt.Fprintln(&sums[i], c.ModRevision, c.CreateRevision, c.Version, c.Lease, len(c.Key), len(c.Value))
			_, _ = sums[i].Write(c.Key) // it never fails
			_, _ = sums[i].Write(c.Value)
		})
		if err != nil {
			return err
		}
	}
	if sums[0].Sum64() != sums[1].Sum64() {
		return fmt.Errorf("%w in their history up to revision %d", errDiffers, last)
	}
	return nil
}

// sameAuth reports whether a and b have the same users, passwords and roles. Both must be
// sorted by name.
func sameAuth(a, b etcdsnap.Auth) bool {
	sameUser := func(a, b *authpb.User) bool {
		return bytes.Equal(a.Name, b.Name) && bytes.Equal(a.Password, b.Password) && slices.Equal(a.Roles, b.Roles) &&
			a.Options.GetNoPassword() == b.Options.GetNoPassword()
	}
	return a.Enabled == b.Enabled && a.Revision == b.Revision && slices.EqualFunc(a.Users, b.Users, sameUser) &&
		slices.EqualFunc(a.Roles, b.Roles, func(a, b *authpb.Role) bool { return proto.Equal(a, b) })
}
