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

// setAlarm raises or clears the alarm CORRUPT. It is the only way to stop all writes of keys through
// etcd's API: NOSPACE still allows deletes and lets leases expire. Reads, watches,
// keep-alives and changes of users continue.
func (r *remote) setAlarm(ctx context.Context, action pb.AlarmRequest_AlarmAction) error {
	_, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: etcdsnap.MigrationAlarm, Alarm: pb.AlarmType_CORRUPT})
	return err
}

// alarms returns the raised alarms.
func (r *remote) alarms(ctx context.Context) ([]*pb.AlarmMember, error) {
	resp, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	return resp.GetAlarms(), err
}

// catchUp waits until copied returns at least the revision that the source has now.
func catchUp(ctx context.Context, source *remote, copied func() int64) error {
	revision, err := source.revision(ctx)
	for err == nil && copied() < revision {
		err = sleep(ctx, 10*time.Millisecond)
	}
	return err
}

// switchover ends a migration in either direction.
type switchover struct {
	record.Switch
	source *remote
	copied func() int64 // returns the revision of the copy
	report func(activity string)
	// synchronize copies everything except keys, and compares both sides. last is true
	// once the source's writes have ended.
	synchronize func(ctx context.Context, last bool) error
}

// run returns the source's last revision when its writes have ended and both sides hold the
// same data.
func (s switchover) run(ctx context.Context) (int64, error) {
	// Do the slow work while clients can still write. Each round compares only the keys
	// that changed during the previous one. If the copy can't keep up, writes never stop.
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

// maxLag is how far the copy may be behind when the source's writes are stopped.
const maxLag = 2 * time.Second

// round waits for the copy to catch up, and calls synchronize. It returns how long it waited.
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

// endWrites stops the source's writes, or waits until there was none for the time quiet.
// It returns the source's revision.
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

// finish opens the cluster for writes, or returns to following if the two sides differ.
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

// failFinish returns to following. The source's writes are resumed only after this step
// is applied, so that both sides never take writes at once.
func (m *Migrator) failFinish(ctx context.Context, r *record.Record, why string) error {
	m.Log.Warn("the migration can't be finished", "err", why)
	return m.propose(ctx, r, record.Step{Control: &record.Control{Phase: record.Following, Source: r.Source, Stopped: r.Stopped, Failure: why}})
}

// resumeWrites lets the source take writes again.
func (s *session) resumeWrites(ctx context.Context) error {
	if err := s.source.setAlarm(ctx, pb.AlarmRequest_DEACTIVATE); err != nil {
		return fmt.Errorf("clear the alarm that stops etcd's writes: %w", err)
	}
	next := s.began.Control
	next.Stopped = false
	return s.apply(ctx, record.Step{Control: &next})
}
