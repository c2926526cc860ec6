package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/lessor"
	"github.com/musterhq/muster/internal/migration"
	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/kv"
)

func (s *Server) migrationStatus(ctx context.Context, _ *http.Request) (any, error) {
	return s.migrator.Status(ctx)
}

func (s *Server) startMigration(ctx context.Context, r *http.Request) (any, error) {
	var source record.Cluster
	if err := decodeBody(r, &source); err != nil {
		return nil, err
	}
	return Done{Done: "the migration has started"}, s.migrator.Start(ctx, source)
}

func (s *Server) finishMigration(ctx context.Context, r *http.Request) (any, error) {
	options := record.Switch{LeaseGrace: migration.DefaultLeaseGrace}
	if err := decodeBody(r, &options); err != nil {
		return nil, err
	}
	return Done{Done: "the leader is finishing the migration"}, s.migrator.Finish(ctx, options)
}

func (s *Server) abortMigration(ctx context.Context, _ *http.Request) (any, error) {
	return Done{Done: "the migration is aborted"}, s.migrator.Abort(ctx)
}

// decodeBody decodes the JSON body of a request, which may be empty.
func decodeBody(r *http.Request, v any) error {
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(v); err != nil && err != io.EOF {
		return fmt.Errorf("%w: the body must be a JSON object of at most 1 MiB: %w", muster.ErrConfig, err)
	}
	return nil
}

// whyMigration returns the reason why a migration refuses requests, if it does.
func whyMigration(r *record.Record) []event.Reason {
	key := "migrating"
	switch {
	case !r.ReadOnly():
		return nil
	case r.Phase == record.Aborted:
		key = "migration_aborted"
	case r.Incomplete():
		key = "migrating:copying"
	}
	return []event.Reason{diagnose.Reason(key, "endpoints", strings.Join(r.Source.Endpoints, ","))}
}

// idleWhileMigrating is the member as the lessor and the compactor see it. It reports no
// leader during a migration, because only etcd may then expire leases and compact.
type idleWhileMigrating struct {
	member
	store *kv.Store
}

// Glance implements member.
func (n idleWhileMigrating) Glance() cluster.Glance {
	g := n.member.Glance()
	if n.store.Migration().ReadOnly() {
		g.Leader = 0
	}
	return g
}

// migratingLeases serves requests about leases also during a migration, when no leader
// counts their time.
type migratingLeases struct {
	*lessor.Keeper
	store *kv.Store
}

// Renew implements etcdapi.Leases.
func (l migratingLeases) Renew(ctx context.Context, ids []int64) ([]int64, error) {
	if l.store.Migration().ReadOnly() {
		return nil, kv.ErrMigrating
	}
	return l.Keeper.Renew(ctx, ids)
}

// Left implements etcdapi.Leases. During a migration it returns the time that the lease had
// left when it was copied.
func (l migratingLeases) Left(ctx context.Context, id int64) (left, granted int64, ok bool, err error) {
	if l.store.Migration().ReadOnly() {
		lease, ok := l.store.Lease(id)
		return min(cmp.Or(lease.Remaining, lease.TTL), lease.TTL), lease.TTL, ok, nil
	}
	return l.Keeper.Left(ctx, id)
}
