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
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// These are the defaults of the options for finishing a migration; see [migrationstate.Switch].
const (
	DefaultQuiet      = 3 * time.Second
	DefaultLeaseGrace = 30 * time.Second
	DefaultTimeout    = 2 * time.Minute
)

func refusedf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", muster.ErrRefused, fmt.Sprintf(format, args...))
}

var errNotStarted = refusedf("no migration is running; `muster migrate --from ENDPOINTS` starts one")

func refuseDiffering(r *migrationstate.Record) error {
	return refusedf("%s; start all members with empty data directories, and migrate again", r.Difference())
}

// Start begins copying the source etcd cluster into this cluster, which must be empty. If a migration is running or was
// aborted, Start resumes it with source's endpoints and credentials. After the switchover to muster, its only use is to
// replace stored credentials that fail to decrypt.
func (m *Migrator) Start(ctx context.Context, source migrationstate.Cluster) error {
	if len(source.Endpoints) == 0 {
		return fmt.Errorf("%w: the source has no endpoints", muster.ErrConfig)
	}
	source.Encrypted, source.KeyID = "", "" // otherwise a caller could make the leader send stored credentials elsewhere
	r, err := m.latest(ctx)
	if err != nil {
		return err
	}
	if r.Phase == migrationstate.Aborted && r.Difference() != "" {
		return refuseDiffering(r)
	}
	next := migrationstate.Control{Phase: migrationstate.Following, Stopped: r.ReadOnly() && r.Stopped}
	step := migrationstate.Step{Control: &next, Compared: new(int64)}
	if r.Phase == migrationstate.Finished && r.Source.KeyID != "" {
		if _, err := m.decryptSource(ctx, r); err != nil {
			next, step.Compared = r.Control, nil
		}
	}
	if r.ReadOnly() || next.Phase == migrationstate.Finished {
		source.ID = r.Source.ID
	} else if m.revision() > 1 || len(m.Store.Leases()) > 0 || m.Store.Auth().Revision() > 1 {
		return refusedf("this cluster has or had keys, leases, users or roles; a migration needs a new cluster")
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
	// Refuse a new migration if the source has prefix quotas that this cluster lacks. Ignore a failure to list them:
	// the source may be an etcd, and the switchover checks again. A running migration skips the check, so that it can
	// always get new endpoints and credentials.
	if !r.ReadOnly() && next.Phase != migrationstate.Finished {
		if theirs, err := remote.listQuotas(ctx); err == nil && lacks(m.quotas(), theirs) {
			return refusedf("%v. Move the source by replacing its members, which also keeps its other settings.\n"+
				"Or set the same quotas here, and run this command again:%s", errQuotas, commandsToSet(m.quotas(), theirs))
		}
	}
	if next.Source, err = m.protect(ctx, r, remote.cluster); err != nil {
		return err
	}
	if !r.ReadOnly() {
		if err := m.Node.Require(ctx, clusterversion.Migration); err != nil {
			return err
		}
	}
	return m.propose(ctx, r, step)
}

// FinishOptions is the body of POST /v1/migration/finish.
type FinishOptions struct {
	migrationstate.Switch
	// StopWrites replaces the field of Switch. If it is nil, the migration stops the source's writes, but refuses to
	// finish if that could disable the source's checks of permissions.
	StopWrites *bool `json:"stop_writes,omitempty"`
	// SkipClientCheck allows the switchover even if etcd's clients can't connect with their present TLS settings.
	SkipClientCheck bool `json:"skip_client_check,omitempty"`
}

// Finish tells the leader to finish the migration. [Migrator.Status] shows the result.
func (m *Migrator) Finish(ctx context.Context, options FinishOptions) error {
	r, err := m.latest(ctx)
	switch {
	case err != nil, r.Phase == migrationstate.Finished:
		return err
	case r.Difference() != "":
		return refuseDiffering(r)
	case r.Phase == "", r.Phase == migrationstate.Aborted:
		return errNotStarted
	case !r.Copied:
		return refusedf("the cluster is still copying the snapshot of etcd; `muster migrate status` shows the progress")
	}
	source, err := m.decryptSource(ctx, r)
	if err != nil {
		return refusedf("%v", err)
	}
	if !options.SkipClientCheck {
		if err := m.checkClients(ctx, source); err != nil {
			return err
		}
	}
	if options.StopWrites == nil && !r.Stopped {
		if err := checkAlarmIsSafe(ctx, source); err != nil {
			return err
		}
	}
	options.Quiet, options.Timeout = cmp.Or(options.Quiet, DefaultQuiet), cmp.Or(options.Timeout, DefaultTimeout)
	// If an earlier attempt has stopped the writes, they must stay stopped.
	stop := options.StopWrites == nil || *options.StopWrites || r.Stopped
	options.Switch.StopWrites = stop
	next := migrationstate.Control{Phase: migrationstate.Finishing, Source: r.Source, Switch: options.Switch, Stopped: stop}
	next.Deadline = m.Clock.Now().Add(options.Timeout).UnixMilli()
	err = m.propose(ctx, r, migrationstate.Step{Control: &next})
	if now := m.Store.Migration(); errors.Is(err, muster.ErrRefused) && r.Source.HasSecrets() && now.Source.KeyID != "" {
		return m.Finish(ctx, options) // the leader has just encrypted the credentials, after an upgrade
	}
	return err
}

// Abort stops copying from etcd. This cluster keeps the data copied so far, and stays
// read-only.
func (m *Migrator) Abort(ctx context.Context) error {
	r, err := m.latest(ctx)
	switch {
	case err != nil, r.Phase == migrationstate.Aborted:
		return err
	case r.Phase == "":
		return errNotStarted
	case r.Phase == migrationstate.Finished:
		return refusedf("the migration is finished; `muster migrate back` returns to etcd")
	}
	next := migrationstate.Control{Phase: migrationstate.Aborted, Source: r.Source, Stopped: r.Stopped}
	return m.propose(ctx, r, migrationstate.Step{Control: &next})
}

// Return is the body of POST /v1/migration/back, and the result of `muster migrate back`.
type Return struct {
	Revision int64 `json:"revision"` // at which etcd and muster held the same data
}

// NoteReturn records that [Back] has succeeded, so that the status of a finished migration
// no longer directs clients to muster. In other phases it does nothing.
func (m *Migrator) NoteReturn(ctx context.Context, back Return) error {
	r, err := m.latest(ctx)
	if err != nil || r.Phase != migrationstate.Finished {
		return err
	}
	if back.Revision < 1 || back.Revision > m.revision() {
		return fmt.Errorf("%w: this cluster has no revision %d", muster.ErrConfig, back.Revision)
	}
	next := migrationstate.Control{Phase: r.Phase, Source: r.Source, Returned: back.Revision}
	return m.propose(ctx, r, migrationstate.Step{Control: &next})
}
