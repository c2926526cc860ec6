package migration

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/internal/storage/etcdsnap"
)

// setAlarm raises or clears the CORRUPT alarm, to stop or resume writes to the remote
// cluster. Nothing else in etcd's API stops all writes of keys: NOSPACE still allows
// deletes and lets leases expire. Reads, watches, keep-alives and changes of users work
// despite the alarm.
func (r *remote) setAlarm(ctx context.Context, action pb.AlarmRequest_AlarmAction) error {
	_, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: etcdsnap.MigrationAlarm, Alarm: pb.AlarmType_CORRUPT})
	return err
}

// alarms returns the raised alarms.
func (r *remote) alarms(ctx context.Context) ([]*pb.AlarmMember, error) {
	resp, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	return resp.GetAlarms(), err
}

// catchUp reads the current revision of source, and waits until the destination cluster
// has reached that revision. copied() must return the destination's revision.
func catchUp(ctx context.Context, source *remote, copied func() int64) error {
	revision, err := source.revision(ctx)
	for err == nil && copied() < revision {
		err = sleep(ctx, 10*time.Millisecond)
	}
	return err
}

// switchover is the final phase of a migration, from etcd to muster or back. It waits
// until writes to the old cluster have ended and the new cluster has the same data.
type switchover struct {
	record.Switch
	source *remote
	copied func() int64 // returns the revision of the copy
	report func(activity string)
	// synchronize copies state that watch events don't carry, such as leases, and compares
	// the old cluster with the new cluster. last is true once writes to the old cluster have
	// ended.
	synchronize func(ctx context.Context, last bool) error
}

// run waits until writes to the old cluster have ended and the new cluster holds the same
// data. It returns the old cluster's final revision.
func (s switchover) run(ctx context.Context) (int64, error) {
	// Do the slow work while clients can still write. Each round compares only the keys that
	// changed during the previous round. Writes are not stopped as long as the new cluster
	// lags by more than maxLag.
	for rounds, lag := 0, time.Duration(0); rounds < 2 || lag > maxLag; rounds++ {
		var err error
		if lag, err = s.round(ctx, false); err != nil {
			return 0, err
		}
	}
	for {
		before, err := s.endWrites(ctx, s.Quiet)
		if err != nil {
			return 0, err
		}
		if _, err := s.round(ctx, true); err != nil {
			return 0, err
		}
		if after, err := s.endWrites(ctx, 0); err != nil || after == before {
			return after, err
		}
	}
}

// maxLag is how closely the new cluster must have caught up before a switchover stops
// writes to the old cluster.
const maxLag = 2 * time.Second

// round waits for the new cluster to reach the old cluster's revision, and then calls
// s.synchronize(ctx, last). lag is the duration of the wait.
func (s switchover) round(ctx context.Context, last bool) (lag time.Duration, err error) {
	s.report("catching up")
	start := time.Now()
	if err := catchUp(ctx, s.source, s.copied); err != nil {
		return 0, err
	}
	lag = time.Since(start)
	s.report("comparing both sides")
	return lag, s.synchronize(ctx, last)
}

// endWrites returns the old cluster's revision once writes to that cluster have ended.
// With s.StopWrites, it stops them by raising an alarm. Otherwise it waits for a period
// without writes; quiet is the length of that period.
func (s switchover) endWrites(ctx context.Context, quiet time.Duration) (int64, error) {
	if s.StopWrites {
		if err := s.source.setAlarm(ctx, pb.AlarmRequest_ACTIVATE); err != nil {
			return 0, fmt.Errorf("stop the writes: %w", err)
		}
		return s.source.revision(ctx)
	}
	for last, since := int64(0), time.Now(); ; {
		revision, err := s.source.revision(ctx)
		if revision != last {
			last, since = revision, time.Now()
		}
		if err != nil || time.Since(since) >= quiet {
			return revision, err
		}
		s.report(fmt.Sprintf("waiting for %s without a write; stop the clients, or use --stop-writes", quiet))
		_ = sleep(ctx, checkInterval) // the next request returns the error
	}
}

// finish waits for etcd's last write to be copied, and then lets this cluster accept
// writes. If etcd and muster turn out to differ, the migration goes back to the phase
// Following instead.
func (s *session) finish(ctx context.Context) error {
	if err := catchUp(ctx, s.source, s.copiedRevision); err != nil {
		return err
	}
	if err := s.syncAuth(ctx, true); err != nil {
		return err
	}
	revision, err := switchover{s.began.Switch, s.source, s.copiedRevision, s.report, s.synchronize}.run(ctx)
	if errors.Is(err, errDiffers) {
		return s.failFinish(ctx, s.began, err.Error())
	}
	if err != nil {
		return err
	}
	next := record.Control{Phase: record.Finished, Source: s.began.Source, Stopped: s.began.Stopped}
	if err = s.apply(ctx, record.Step{Control: &next, After: s.Store.Migration().Last, Revision: revision}); err == nil {
		s.Log.Info("the migration is finished, and the cluster takes writes", "revision", revision)
	}
	return err
}

// failFinish records why the migration could not be finished, and sets its phase back to
// Following. Writes to etcd are resumed only after that change is applied, so etcd and
// muster never accept writes at the same time.
func (m *Migrator) failFinish(ctx context.Context, r *record.Record, why string) error {
	m.Log.Warn("the migration can't be finished", "err", why)
	return m.propose(ctx, r, record.Step{Control: &record.Control{Phase: record.Following, Source: r.Source, Stopped: r.Stopped, Failure: why}})
}

// resumeWrites clears the alarm that stops writes to etcd, and notes this in the
// migration's replicated state.
func (s *session) resumeWrites(ctx context.Context) error {
	if err := s.source.setAlarm(ctx, pb.AlarmRequest_DEACTIVATE); err != nil {
		return fmt.Errorf("clear the alarm that stops etcd's writes: %w", err)
	}
	next := s.began.Control
	next.Stopped = false
	return s.apply(ctx, record.Step{Control: &next})
}
