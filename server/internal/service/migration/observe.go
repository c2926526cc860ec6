package migration

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// observeTime is how long the leader keeps monitoring etcd after the switchover, to detect stray writes that would
// never reach muster. The etcd credentials are kept until then.
const observeTime = 24 * time.Hour

// observe repeatedly checks that etcd has not changed since the switchover to muster. It returns the first error.
func (s *session) observe(ctx context.Context) error {
	for {
		start := time.Now()
		if _, err := checkUnchanged(ctx, s.source, s.began); err != nil {
			return err
		}
		if s.verified.Load() == nil {
			err := s.withSnapshot(ctx, func(f *etcdsnap.File) error { return s.verifyFinal(ctx, f) })
			if err != nil && !errors.Is(err, rpctypes.ErrGRPCCompacted) { // then nothing is left to compare with
				return err
			}
			s.verified.Store(s.source)
		}
		if err := pause(ctx, start); err != nil {
			return err
		}
	}
}

// verifyFinal compares f, a snapshot of etcd, with muster's data as of the switchover to muster.
func (s *session) verifyFinal(ctx context.Context, f *etcdsnap.File) error {
	final := s.began.Final
	if auth := s.Store.MigratedAuth(); s.users() == final.Users && !sameAuth(auth, f.Auth) {
		return fmt.Errorf("%w: etcd has other users or roles than at the switch", errDiffers)
	}
	if err := s.compareHistory(ctx, f, final.Revision); err != nil {
		return err
	}
	return s.compared.compareChanged(ctx, final.Revision, final.Revision)
}

// checkUnchanged returns etcd's revision. The error wraps errDiffers if etcd has changed since the finished migration r
// switched over to muster.
func checkUnchanged(ctx context.Context, etcd *remote, r *migrationstate.Record) (int64, error) {
	now, err := etcd.summary(ctx)
	if err != nil {
		return 0, err
	}
	if change := changeSinceSwitch(r, now); change != "" {
		err = fmt.Errorf("%w: etcd has changed since the switch: %s", errDiffers, change)
	}
	return now.Revision, err
}

// changeSinceSwitch describes how the data has changed since the switchover to muster, or returns "" if it hasn't.
func changeSinceSwitch(r *migrationstate.Record, now migrationstate.Summary) string {
	if r.Final.Revision == 0 { // an earlier release has recorded only the revision
		return describeChange(migrationstate.Summary{Revision: r.Compared, Leases: now.Leases}, now)
	}
	return describeChange(r.Final, now)
}
