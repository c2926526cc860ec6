package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// Back copies the writes of a muster cluster (from) to an etcd cluster (to), which must
// have been restored from a snapshot of muster. Each revision is replayed as one
// transaction, so that etcd assigns the same revision number. Nothing else may write to
// etcd. Back returns the final revision once writes to muster have ended and the two
// clusters hold the same data. It retries after temporary errors until ctx ends, and
// passes progress messages to report.
//
// Back keeps no state besides etcd's revision, so it can be called again after an error.
//
// changed reports whether this call has copied a revision, or has stopped muster's writes.
func Back(
	ctx context.Context, from, to migrationstate.Cluster, options migrationstate.Switch, report func(activity string),
) (revision int64, changed bool, err error) {
	b := &back{options: options, report: report, keeper: keeper{leases: map[int64]keptLease{}}}
	ctx, stop := wait.Go(ctx, func(ctx context.Context) { b.keeper.run(ctx, from, to) })
	defer stop()
	for attempt := 0; ; attempt++ {
		if revision, err = b.attempt(ctx, from, to, attempt); err == nil {
			return revision, revision != b.first || b.stopped && !b.stoppedBefore, nil
		}
		if isPermanent(err) {
			return 0, false, b.giveUp(ctx, from, err)
		}
		if ctx.Err() == nil {
			report("retrying: " + err.Error())
		}
		if wait.Sleep(ctx, checkInterval) != nil {
			return 0, false, b.giveUp(ctx, from, context.Cause(ctx))
		}
	}
}

var (
	errSameCluster = errors.New("--to and --endpoint name the same cluster")
	errAlarm       = errors.New("etcd refuses writes because it has an alarm; check `etcdctl alarm list`, then run `etcdctl alarm disarm`")
	errLimits      = errors.New("restart etcd with a higher --max-request-bytes or --max-txn-ops, and run this command again")
	errOldEtcd     = errors.New("the way back needs etcd 3.5 or later")
	errTempDir     = errors.New("set TMPDIR to a directory with room for a snapshot of each cluster")

	errOtherWriter  = fmt.Errorf("%w: another client has written to etcd, or a lease has expired there", errDiffers)
	errUsersChanged = fmt.Errorf("%w: users or roles have changed since the snapshot", errDiffers)
)

// isPermanent reports whether err makes it pointless to retry the migration back to etcd.
func isPermanent(err error) bool {
	permanent := []error{
		errDiffers, errHistoryLost, errSameCluster, errAlarm, errLimits, errOldEtcd, errTempDir, errDisarmed, errQuotas,
		snapshot.ErrScratch,
	}
	return slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) })
}

// giveUp ends a failed migration back to etcd. If this call of [Back] has stopped writes to muster, giveUp allows them
// again. It returns err, with a description of the state in which the clusters are left.
func (b *back) giveUp(ctx context.Context, muster migrationstate.Cluster, err error) error {
	if errors.Is(err, errDiffers) || errors.Is(err, errHistoryLost) {
		err = fmt.Errorf("%w; unless the clients already use etcd, restore it from a new snapshot of muster, and try again", err)
	}
	switch {
	case b.stoppedBefore: // that call may have succeeded, so etcd may be in use
		return fmt.Errorf("%w; an earlier run has stopped muster's writes, and `muster alarm disarm` resumes them", err)
	case !b.stopped:
		return fmt.Errorf("%w; this run has not stopped muster's writes", err)
	}
	if rerr := resume(context.WithoutCancel(ctx), muster); rerr != nil {
		return fmt.Errorf("%w; muster may refuse writes until you run `muster alarm disarm`: %w", err, rerr)
	}
	return fmt.Errorf("%w; muster takes writes again", err)
}

// resume re-enables writes to cluster c by clearing the alarm that a migration raised.
func resume(ctx context.Context, c migrationstate.Cluster) error {
	r, err := connect(ctx, c, 0)
	if err != nil {
		return err
	}
	defer r.close()
	return r.setAlarm(ctx, pb.AlarmRequest_DEACTIVATE)
}

// back holds the state of one call of [Back], which copies muster's writes to etcd.
type back struct {
	options       migrationstate.Switch
	report        func(activity string)
	muster, etcd  *remote
	copied        atomic.Int64 // etcd's revision
	first         int64        // etcd's revision before this call
	compared      comparison
	stopped       bool // this call may have stopped muster's writes
	stoppedBefore bool // an earlier call has stopped them
	alarmed       bool // muster has confirmed this call's alarm

	keeper keeper
	minTTL int64        // etcd raises shorter TTLs to this one
	newest atomic.Int64 // a recent revision of muster

	replaying     sync.Mutex      // held while keys or leases are written to etcd; guards leaseCopiedAt
	leaseCopiedAt map[int64]int64 // by lease ID: a revision that muster had before the lease was copied
}

func (b *back) attempt(ctx context.Context, from, to migrationstate.Cluster, attempt int) (last int64, err error) {
	if b.muster, err = preferLeader(ctx, from, attempt); err != nil {
		return 0, err
	}
	defer b.muster.close()
	if b.etcd, err = preferLeader(ctx, to, attempt); err != nil {
		return 0, err
	}
	defer b.etcd.close()
	if b.etcd.cluster.ID == b.muster.cluster.ID {
		return 0, errSameCluster
	}
	b.leaseCopiedAt = map[int64]int64{}
	err = runTogether(ctx, b.probe, func(ctx context.Context) error {
		if err := b.checkCopy(ctx); err != nil {
			return err
		}
		if err := b.readMinTTL(ctx); err != nil {
			return err
		}
		return runTogether(ctx, b.replay, func(ctx context.Context) (err error) {
			last, err = b.finish(ctx)
			return err
		})
	})
	return last, err
}

// preferLeader is like connect, but connects to the leader if it is among the endpoints.
func preferLeader(ctx context.Context, c migrationstate.Cluster, first int) (*remote, error) {
	if r := connectToLeader(ctx, c); r != nil {
		return r, nil
	}
	return connect(ctx, c, first) // for its error
}

// probe polls the revisions of etcd and muster until a request fails. This detects an unresponsive member, which a
// watch or a download would not notice.
func (b *back) probe(ctx context.Context) error {
	for {
		revision, err := b.muster.revision(ctx)
		if err == nil {
			b.newest.Store(revision)
			_, err = b.etcd.revision(ctx)
		}
		if err != nil {
			return err
		}
		_ = wait.Sleep(ctx, time.Second) // the next request returns the error
	}
}

// finish compares the data of both clusters, switches over from muster to etcd, and returns the final revision.
func (b *back) finish(ctx context.Context) (int64, error) {
	if err := b.verify(ctx); errors.Is(err, syscall.ENOSPC) {
		return 0, fmt.Errorf("%w; %w", err, errTempDir)
	} else if err != nil {
		return 0, err
	}
	final, err := switchover{
		Switch:      b.options,
		source:      b.muster,
		copied:      b.copied.Load,
		report:      b.report,
		synchronize: b.synchronize,
		stop:        b.stopWrites,
		summary:     b.etcd.summary,
	}.run(ctx)
	return final.Revision, err
}

// verify takes a snapshot of each cluster and compares their history, users, passwords and roles.
func (b *back) verify(ctx context.Context) error {
	return snapshot.UseScratch(fsys.FromContext(ctx), "", func(dir string) error {
		b.report("comparing snapshots of both sides in " + dir)
		theirs, err := b.etcd.snapshot(ctx, dir, "etcd", func(string) {})
		if err != nil {
			return err
		}
		ours, err := b.muster.snapshot(ctx, dir, "muster", func(string) {})
		if err != nil {
			return err
		}
		return compareSnapshots(ctx, ours, theirs)
	})
}

// stopWrites raises the alarm that stops writes to muster, unless an operator has cleared it during this call of
// [Back].
func (b *back) stopWrites(ctx context.Context) error {
	if b.alarmed {
		return b.muster.checkStopped(ctx)
	}
	b.report("stopping muster's writes; if this command is killed, run it again, or resume them with `muster alarm disarm`")
	// Wait for the response even if ctx ends. An abandoned request could arrive after a later request that clears
	// the alarm, and stop the writes again.
	err := b.muster.setAlarm(context.WithoutCancel(ctx), pb.AlarmRequest_ACTIVATE)
	b.stopped, b.alarmed = true, err == nil
	return err
}

// checkCopy returns an error unless etcd's data equals muster's data as of etcd's current
// revision. It runs before any write is replayed in etcd.
func (b *back) checkCopy(ctx context.Context) error {
	alarms, err := b.muster.alarms(ctx)
	if err != nil {
		return err
	}
	if !b.stopped {
		b.stoppedBefore = hasMigrationAlarm(alarms)
	}
	if alarms, err = b.etcd.alarms(ctx); err != nil || len(alarms) > 0 {
		return cmp.Or(err, errAlarm)
	}
	revision, err := b.etcd.revision(ctx)
	if err != nil {
		return err
	}
	b.copied.Store(revision)
	b.first = cmp.Or(b.first, revision)
	b.compared = comparison{muster: b.muster, etcd: b.etcd, revision: b.copied.Load}
	b.report(comparing)
	err = b.compare(ctx)
	if errors.Is(err, rpctypes.ErrGRPCCompacted) || errors.Is(err, rpctypes.ErrGRPCFutureRev) {
		return fmt.Errorf("%w: etcd is at revision %d, which muster has compacted or not reached", errDiffers, revision)
	}
	return err
}

// compare checks that etcd and muster have the same keys, and the same version of their
// users and roles.
func (b *back) compare(ctx context.Context) error {
	ours, ourErr := b.muster.users(ctx)
	theirs, theirErr := b.etcd.users(ctx)
	if theirs.Revision == 0 {
		return errOldEtcd
	}
	if err := cmp.Or(ourErr, theirErr); err != nil || ours != theirs {
		return cmp.Or(err, errUsersChanged)
	}
	return b.compared.advance(ctx)
}

// synchronize compares etcd's data with muster's, copies muster's leases to etcd, and checks that no other client has
// written to etcd. last marks the final round, after writes to muster have stopped.
func (b *back) synchronize(ctx context.Context, last bool) error {
	if err := b.compare(ctx); err != nil {
		return err
	}
	if err := b.checkQuotas(ctx, last); err != nil {
		return err
	}
	if last { // a client may just have renewed its lease in muster
		if err := b.keeper.renewAll(ctx); err != nil {
			return err
		}
	}
	if err := b.syncLeases(ctx, last); err != nil {
		return err
	}
	theirs, err := b.etcd.revision(ctx)
	if err != nil {
		return err
	}
	ours, err := b.muster.revision(ctx)
	if err == nil && theirs > ours {
		return errOtherWriter
	}
	return err
}
