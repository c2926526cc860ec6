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
	"github.com/musterhq/muster/internal/etcd/migrationstate"
	"github.com/musterhq/muster/internal/etcd/service/lessor"
	"github.com/musterhq/muster/internal/etcd/service/migration"
	"github.com/musterhq/muster/kv"
)

func (s *Server) migrationStatus(ctx context.Context, _ *http.Request) (any, error) {
	return s.migrator.Status(ctx)
}

func (s *Server) startMigration(ctx context.Context, r *http.Request) (any, error) {
	var source migrationstate.Cluster
	if err := decodeBody(r, &source); err != nil {
		return nil, err
	}
	return Done{Done: "the migration has started"}, s.migrator.Start(ctx, source)
}

func (s *Server) finishMigration(ctx context.Context, r *http.Request) (any, error) {
	options := migrationstate.Switch{LeaseGrace: migration.DefaultLeaseGrace}
	if err := decodeBody(r, &options); err != nil {
		return nil, err
	}
	return Done{Done: "the leader is finishing the migration"}, s.migrator.Finish(ctx, options)
}

func (s *Server) abortMigration(ctx context.Context, _ *http.Request) (any, error) {
	return Done{Done: "the migration is aborted"}, s.migrator.Abort(ctx)
}

func (s *Server) noteMigrationBack(ctx context.Context, r *http.Request) (any, error) {
	var back migration.Return
	if err := decodeBody(r, &back); err != nil {
		return nil, err
	}
	return Done{Done: "the move back to etcd is noted"}, s.migrator.NoteReturn(ctx, back)
}

// decodeBody decodes the JSON body of a request, which may be empty.
func decodeBody(r *http.Request, v any) error {
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(v); err != nil && err != io.EOF {
		return fmt.Errorf("%w: the body must be a JSON object of at most 1 MiB: %w", muster.ErrConfig, err)
	}
	return nil
}

// whyMigration returns a reason that explains why a migration from etcd makes the cluster
// refuse requests, or nil if no migration is unfinished.
func whyMigration(r *migrationstate.Record) []event.Reason {
	why := diagnose.Migrating
	switch {
	case !r.ReadOnly():
		return nil
	case r.Difference() != "":
		return []event.Reason{diagnose.MigrationDiffers(r.Difference(), strings.Join(r.Source.Endpoints, ","))}
	case r.Phase == migrationstate.Aborted:
		why = diagnose.MigrationAborted
	case r.Incomplete():
		why = diagnose.MigratingCopying
	}
	return []event.Reason{why(strings.Join(r.Source.Endpoints, ","))}
}

// idleWhileMigrating wraps the node for the lessor and the compactor. During a migration
// from etcd it reports that there is no leader, which keeps both idle: only etcd may then
// expire leases and compact.
type idleWhileMigrating struct {
	member
	store *kv.Store
}

// Glance returns the node's status summary, with Leader set to 0 during a migration.
func (n idleWhileMigrating) Glance() cluster.Glance {
	g := n.member.Glance()
	if n.store.Migration().ReadOnly() {
		g.Leader = 0
	}
	return g
}

// migratingLeases wraps the lessor to handle lease requests during a migration from etcd,
// when muster's leader does not track the expiry of leases.
type migratingLeases struct {
	*lessor.Keeper
	store *kv.Store
}

// Renew renews the leases and returns their TTLs. During a migration it returns
// kv.ErrMigrating.
func (l migratingLeases) Renew(ctx context.Context, ids []int64) ([]int64, error) {
	if l.store.Migration().ReadOnly() {
		return nil, kv.ErrMigrating
	}
	return l.Keeper.Renew(ctx, ids)
}

// Left returns the remaining and the granted TTL of a lease in seconds, and whether the
// lease exists. During a migration, the remaining TTL is the value that was copied from
// etcd.
func (l migratingLeases) Left(ctx context.Context, id int64) (left, granted int64, ok bool, err error) {
	if l.store.Migration().ReadOnly() {
		lease, ok := l.store.Lease(id)
		return min(cmp.Or(lease.Remaining, lease.TTL), lease.TTL), lease.TTL, ok, nil
	}
	return l.Keeper.Left(ctx, id)
}
