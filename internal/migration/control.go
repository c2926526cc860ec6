package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/migration/record"
)

// These are the defaults of the options for finishing a migration; see [record.Switch].
const (
	DefaultQuiet      = 3 * time.Second
	DefaultLeaseGrace = 30 * time.Second
	DefaultTimeout    = 2 * time.Minute
)

func refusedf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", muster.ErrRefused, fmt.Sprintf(format, args...))
}

var errNotStarted = refusedf("no migration is running; `muster migrate --from ENDPOINTS` starts one")

// Start begins to copy the etcd cluster described by source into this cluster, which must
// be empty. If a migration is already running or was aborted, Start continues that
// migration with the endpoints and credentials in source.
func (m *Migrator) Start(ctx context.Context, source record.Cluster) error {
	if len(source.Endpoints) == 0 {
		return fmt.Errorf("%w: the source has no endpoints", muster.ErrConfig)
	}
	r, err := m.latest(ctx)
	if err != nil {
		return err
	}
	if r.ReadOnly() {
		source.ID = r.Source.ID
	} else if err := m.checkNewCluster(ctx); err != nil {
		return err
	}
	remote, err := connect(ctx, source, 0)
	if err != nil {
		return refusedf("%v", err)
	}
	defer remote.close()
	if remote.cluster.ID == m.Node.Status().ClusterID.Uint64() {
		return refusedf("--from names this cluster itself; it must name etcd, and --endpoint must name muster")
	}
	if _, err := pb.NewAuthClient(remote.conn).RoleList(ctx, &pb.AuthRoleListRequest{}); errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		return refusedf("can't take a snapshot of etcd: %v", errNeedsRoot)
	}
	next := record.Control{Phase: record.Following, Source: remote.cluster, Stopped: r.ReadOnly() && r.Stopped}
	return m.propose(ctx, r, record.Step{Control: &next, Compared: new(int64)})
}

// checkNewCluster returns an error unless the store is empty and every member is running
// a release that supports migrations.
func (m *Migrator) checkNewCluster(ctx context.Context) error {
	if m.revision() > 1 || len(m.Store.Leases()) > 0 || m.Store.Auth().Revision() > 1 {
		return refusedf("this cluster has or had keys, leases, users or roles; a migration needs a new cluster")
	}
	for _, member := range m.Node.Status().Members {
		if _, err := m.Node.Ask(ctx, member.ID, []byte{RequestType}); err != nil {
			return refusedf("member %s is down, or its release does not support migrations; start or upgrade it: %v", member.Name, err)
		}
	}
	return nil
}

// Finish tells the leader to finish the migration. [Migrator.Status] shows the result.
func (m *Migrator) Finish(ctx context.Context, options record.Switch) error {
	r, err := m.latest(ctx)
	switch {
	case err != nil, r.Phase == record.Finished:
		return err
	case r.Phase == "", r.Phase == record.Aborted:
		return errNotStarted
	case !r.Copied:
		return refusedf("the cluster is still copying the snapshot of etcd; `muster migrate status` shows the progress")
	}
	options.Quiet, options.Timeout = cmp.Or(options.Quiet, DefaultQuiet), cmp.Or(options.Timeout, DefaultTimeout)
	// If an earlier attempt has stopped the writes, they must stay stopped.
	options.StopWrites = options.StopWrites || r.Stopped
	next := record.Control{Phase: record.Finishing, Source: r.Source, Switch: options, Stopped: options.StopWrites}
	return m.propose(ctx, r, record.Step{Control: &next})
}

// Abort stops copying from etcd. This cluster keeps the data copied so far, and stays
// read-only.
func (m *Migrator) Abort(ctx context.Context) error {
	r, err := m.latest(ctx)
	switch {
	case err != nil, r.Phase == record.Aborted:
		return err
	case r.Phase == "":
		return errNotStarted
	case r.Phase == record.Finished:
		return refusedf("the migration is finished, and this cluster takes writes; `muster migrate back` returns to etcd")
	}
	return m.propose(ctx, r, record.Step{Control: &record.Control{Phase: record.Aborted, Source: r.Source, Stopped: r.Stopped}})
}
