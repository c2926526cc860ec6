package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/internal/storage/etcdsnap"
)

// errCannotRepeat is wrapped by the errors of Back when a change made in muster can't be
// reproduced through etcd's API.
var errCannotRepeat = errors.New("a change made in muster can't be copied to etcd")

// Back copies the writes of a muster cluster (from) to an etcd cluster (to), which must
// have been restored from a snapshot of muster. Each revision is replayed as one
// transaction, so that etcd assigns the same revision number. Nothing else may write to
// etcd. Back returns the final revision once writes to muster have ended and the two
// clusters hold the same data. It retries after temporary errors until ctx ends, and
// passes progress messages to report.
//
// Back keeps no state besides etcd's revision, so it can be called again after an error.
func Back(ctx context.Context, from, to record.Cluster, options record.Switch, report func(activity string)) (revision int64, err error) {
	b := &back{options: options, report: report}
	for attempt := 0; ; attempt++ {
		revision, err = b.attempt(ctx, from, to, attempt)
		if errors.Is(err, errDiffers) || errors.Is(err, errCannotRepeat) || errors.Is(err, errHistoryLost) {
			err = fmt.Errorf("%w; restore etcd from a new snapshot of muster, and try again", err)
			break
		}
		if err == nil || errors.Is(err, errSameCluster) || errors.Is(err, errAlarm) || ctx.Err() != nil {
			break
		}
		report("retrying: " + err.Error())
		_ = sleep(ctx, checkInterval)
	}
	if err != nil && b.stoppedBefore { // that call may have succeeded, so etcd may be in use
		return 0, fmt.Errorf("%w; an earlier run has stopped muster's writes, and `etcdctl alarm disarm` resumes them", err)
	}
	if err != nil && b.stopped {
		if rerr := resume(context.WithoutCancel(ctx), from); rerr != nil {
			err = fmt.Errorf("%w; muster may refuse writes until you run `etcdctl alarm disarm`: %w", err, rerr)
		}
	}
	return revision, err
}

var (
	errSameCluster = errors.New("--to and --endpoint name the same cluster")
	errAlarm       = errors.New("etcd refuses writes because it has an alarm; check `etcdctl alarm list`, then run `etcdctl alarm disarm`")
)

// resume clears the alarm by which a migration has stopped writes to the cluster c.
func resume(ctx context.Context, c record.Cluster) error {
	r, err := connect(ctx, c, 0)
	if err != nil {
		return err
	}
	defer r.close()
	return r.setAlarm(ctx, pb.AlarmRequest_DEACTIVATE)
}

// back holds the state of one call of [Back], which copies muster's writes to etcd.
type back struct {
	options       record.Switch
	report        func(activity string)
	muster, etcd  *remote
	copied        atomic.Int64 // etcd's revision
	compared      comparison
	stopped       bool // this call may have stopped muster's writes
	stoppedBefore bool // an earlier call has stopped them
}

func (b *back) attempt(ctx context.Context, from, to record.Cluster, attempt int) (last int64, err error) {
	if b.muster, err = connect(ctx, from, attempt); err != nil {
		return 0, err
	}
	defer b.muster.close()
	if b.etcd, err = connect(ctx, to, attempt); err != nil {
		return 0, err
	}
	defer b.etcd.close()
	if b.etcd.cluster.ID == b.muster.cluster.ID {
		return 0, errSameCluster
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return b.keepLeases(ctx) })
	group.Go(func() (err error) { // a watch would not notice a member that stops responding
		for err == nil {
			_ = sleep(ctx, time.Second)
			_, err = b.muster.revision(ctx)
		}
		return err
	})
	group.Go(func() error {
		if err := b.checkCopy(ctx); err != nil {
			return err
		}
		group.Go(func() error {
			return b.muster.watch(ctx, b.copied.Load(), func(changes []*mvccpb.KeyValue) error { return b.repeat(ctx, changes) })
		})
		b.stopped = b.options.StopWrites
		revision, err := switchover{b.options, b.muster, b.copied.Load, b.report, b.synchronize}.run(ctx)
		if err == nil {
			last = revision
			cancel()
		}
		return err
	})
	if err := group.Wait(); last == 0 {
		return 0, err
	}
	return last, nil
}

// checkCopy returns an error unless etcd's data equals muster's data as of etcd's current
// revision. It runs before any write is replayed in etcd.
func (b *back) checkCopy(ctx context.Context) error {
	alarms, err := b.muster.alarms(ctx)
	if err != nil {
		return err
	}
	if !b.stopped {
		b.stoppedBefore = slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.MemberID == etcdsnap.MigrationAlarm })
	}
	if alarms, err = b.etcd.alarms(ctx); err != nil || len(alarms) > 0 {
		return cmp.Or(err, errAlarm)
	}
	revision, err := b.etcd.revision(ctx)
	if err != nil {
		return err
	}
	b.copied.Store(revision)
	b.compared.muster, b.compared.etcd, b.compared.revision = b.muster, b.etcd, b.copied.Load
	b.report("comparing both sides")
	err = b.synchronize(ctx, false)
	if errors.Is(err, rpctypes.ErrGRPCCompacted) || errors.Is(err, rpctypes.ErrGRPCFutureRev) {
		return fmt.Errorf("%w: etcd is at revision %d, which muster has compacted or not reached", errDiffers, revision)
	}
	return err
}

// synchronize checks that etcd and muster have the same keys, users and roles. If last is
// true, writes to muster have ended: synchronize then also copies the leases to etcd, and
// checks that no other client has written there.
func (b *back) synchronize(ctx context.Context, last bool) error {
	var auth [2]*pb.AuthStatusResponse
	for i, r := range []*remote{b.muster, b.etcd} {
		var err error
		if auth[i], err = pb.NewAuthClient(r.conn).AuthStatus(ctx, &pb.AuthStatusRequest{}); err != nil {
			return err
		}
	}
	if auth[0].Enabled != auth[1].Enabled || auth[0].AuthRevision != auth[1].AuthRevision {
		return fmt.Errorf("%w: users or roles have changed since the snapshot", errCannotRepeat)
	}
	if err := b.compared.advance(ctx); err != nil || !last {
		return err
	}
	if err := b.syncLeases(ctx); err != nil {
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

var errOtherWriter = fmt.Errorf("%w: another client has written to etcd, or a lease has expired there", errDiffers)

// keepLeases keeps all leases in etcd alive until an error occurs. An expiring lease
// would delete its keys, and etcd's revisions would no longer match muster's.
func (b *back) keepLeases(ctx context.Context) error {
	for {
		ids, err := b.etcd.leases(ctx)
		if err != nil {
			return err
		}
		stream, err := b.etcd.LeaseKeepAlive(ctx)
		if err != nil {
			return err
		}
		go func() { // Recv returns the errors
			for id := range ids {
				_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
			}
			_ = stream.CloseSend()
		}()
		for err == nil {
			_, err = stream.Recv()
		}
		if err != io.EOF {
			return err
		}
		_ = sleep(ctx, 500*time.Millisecond) // the shortest TTL is 2 s
	}
}

// syncLeases grants and revokes leases in etcd until etcd has the same leases as muster.
// Replaying watch events is not enough, because a lease without keys causes no events.
func (b *back) syncLeases(ctx context.Context) error {
	theirs, err := b.etcd.leases(ctx)
	if err != nil {
		return err
	}
	ours, err := b.muster.leases(ctx)
	if err != nil {
		return err
	}
	if err := catchUp(ctx, b.muster, b.copied.Load); err != nil { // until the keys of revoked leases are deleted
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for id := range ours {
		if !theirs[id] {
			group.Go(func() error { return b.grant(ctx, id) })
		}
	}
	for id := range theirs {
		if !ours[id] {
			group.Go(func() error {
				_, err := b.etcd.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
				return err
			})
		}
	}
	return group.Wait()
}
