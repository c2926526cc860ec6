package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
)

// setAlarm raises or clears the CORRUPT alarm, to stop or resume writes to the remote
// cluster. Nothing else in etcd's API stops all writes of keys: NOSPACE still allows
// deletes and lets leases expire. Reads, watches, keep-alives and changes of users work
// despite the alarm.
func (r *remote) setAlarm(ctx context.Context, action pb.AlarmRequest_AlarmAction) error {
	req := &pb.AlarmRequest{Action: action, MemberID: etcdsnap.MigrationAlarm, Alarm: pb.AlarmType_CORRUPT}
	_, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, req)
	return err
}

// alarms returns the raised alarms.
func (r *remote) alarms(ctx context.Context) ([]*pb.AlarmMember, error) {
	resp, err := pb.NewMaintenanceClient(r.conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	return resp.GetAlarms(), err
}

func hasMigrationAlarm(alarms []*pb.AlarmMember) bool {
	return slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.MemberID == etcdsnap.MigrationAlarm })
}

// errDisarmed aborts a switchover if the alarm that blocks writes is missing. An operator who clears that alarm wants
// to keep the old cluster.
var errDisarmed = errors.New("the alarm that stops the writes was cleared during the switch, or could not be raised")

// checkStopped verifies that the migration's alarm still blocks writes to the cluster. If not, it returns errDisarmed.
func (r *remote) checkStopped(ctx context.Context) error {
	alarms, err := r.alarms(ctx)
	if err == nil && !hasMigrationAlarm(alarms) {
		return errDisarmed
	}
	return err
}

// catchUp reads the current revision of source, and waits until the destination cluster
// has reached that revision. copied() must return the destination's revision.
func catchUp(ctx context.Context, source *remote, copied func() int64) error {
	revision, err := source.revision(ctx)
	for err == nil && copied() < revision {
		err = wait.Sleep(ctx, 10*time.Millisecond)
	}
	return err
}

// switchover is the final phase of a migration, from etcd to muster or back. It waits
// until writes to the old cluster have ended and the new cluster has the same data.
type switchover struct {
	migrationstate.Switch
	source *remote
	copied func() int64 // returns the revision of the copy
	report func(activity string)
	// synchronize copies state that watch events don't carry, such as leases, and compares
	// the old cluster with the new cluster. last is true once writes to the old cluster have
	// ended.
	synchronize func(ctx context.Context, last bool) error
	stop        func(context.Context) error                           // stops the writes of the old cluster
	summary     func(context.Context) (migrationstate.Summary, error) // of the new cluster
}

// run waits until writes to the old cluster have ended and the new cluster holds the same
// data. It returns a summary of that data.
func (s switchover) run(ctx context.Context) (final migrationstate.Summary, err error) {
	// Do the slow comparison before stopping client writes. Each round compares only the keys that changed during the
	// previous round. Repeat until the new cluster lags by at most maxLag.
	for rounds, lag := 0, time.Duration(0); rounds < 2 || lag > maxLag; rounds++ {
		if lag, err = s.round(ctx, false); err != nil {
			return final, err
		}
	}
	for {
		before, err := s.endWrites(ctx)
		if err != nil {
			return final, err
		}
		if _, err := s.round(ctx, true); err != nil {
			return final, err
		}
		// Equal revisions are not enough, so also compare a summary of each cluster's data. Changes to users and leases
		// create no revision, and users can be changed even while writes are stopped.
		if final, err = s.summary(ctx); err != nil {
			return final, err
		}
		after, err := s.source.summary(ctx)
		if err == nil && s.StopWrites {
			err = s.source.checkStopped(ctx)
		}
		if err != nil || after.Revision == before && describeChange(final, after) == "" {
			return final, err
		}
	}
}

// maxLag is the most that the new cluster may lag when a switchover stops writes to the old cluster.
const maxLag = 2 * time.Second

// round runs one round of the switchover: it waits for the new cluster to reach the old cluster's revision, and then
// synchronizes the two. lag is the time spent catching up.
func (s switchover) round(ctx context.Context, last bool) (lag time.Duration, err error) {
	s.report("catching up")
	start := time.Now()
	if err := catchUp(ctx, s.source, s.copied); err != nil {
		return 0, err
	}
	lag = time.Since(start)
	s.report(comparing)
	return lag, s.synchronize(ctx, last)
}

// endWrites returns the old cluster's revision once writes to that cluster have ended.
// With s.StopWrites, it stops them by raising an alarm. Otherwise it waits for s.Quiet
// without a write.
func (s switchover) endWrites(ctx context.Context) (int64, error) {
	if s.StopWrites {
		if err := s.stop(ctx); err != nil {
			return 0, fmt.Errorf("stop the writes: %w", err)
		}
		return s.source.revision(ctx)
	}
	for last, since := int64(0), time.Now(); ; {
		revision, err := s.source.revision(ctx)
		if revision != last {
			last, since = revision, time.Now()
		}
		if err != nil || time.Since(since) >= s.Quiet {
			return revision, err
		}
		s.report(fmt.Sprintf("waiting for %s without a write; stop the clients, or leave out --stop-writes=false", s.Quiet))
		_ = wait.Sleep(ctx, checkInterval) // the next request returns the error
	}
}

// finish waits for etcd's last write to be copied, and lets this cluster accept writes. It then keeps checking that
// etcd stays unchanged.
func (s *session) finish(ctx context.Context) error {
	if err := s.checkDeadline(ctx); err != nil {
		return err
	}
	// Check that all members have the same data. Only the leader is compared with etcd, but clients will read from any
	// member.
	if err := s.CheckMembers(ctx); err != nil {
		return s.failFinish(ctx, s.began, err.Error())
	}
	var final migrationstate.Summary
	err := runTogether(ctx, s.measure, s.follow, func(ctx context.Context) (err error) {
		final, err = switchover{
			Switch: s.began.Switch,
			source: s.source,
			copied: s.copiedRevision,
			report: s.report,
			synchronize: func(ctx context.Context, last bool) error {
				if err := s.synchronize(ctx, last); err != nil {
					return err
				}
				return s.checkQuotas(ctx, s.source)
			},
			stop:    s.stopWrites,
			summary: func(context.Context) (migrationstate.Summary, error) { return s.summary(), nil },
		}.run(ctx)
		return err
	})
	if errors.Is(err, errDisarmed) || errors.Is(err, errQuotas) {
		return s.failFinish(ctx, s.began, err.Error())
	}
	if err = cmp.Or(err, s.checkDeadline(ctx)); err != nil {
		return err
	}
	next := migrationstate.Control{Phase: migrationstate.Finished, Source: s.began.Source, Stopped: s.began.Stopped, Final: final}
	next.Deadline = s.Clock.Now().Add(observeTime).UnixMilli()
	if err := s.apply(ctx, migrationstate.Step{Control: &next, After: s.Store.Migration().Last, Revision: final.Revision}); err != nil {
		return err
	}
	s.Log.Info("the migration is finished, and the cluster takes writes", "revision", final.Revision)
	s.began = s.Store.Migration()
	return s.observe(ctx)
}

// checkDeadline returns an error if the attempt to finish the migration has timed out or been canceled. On a timeout,
// it first waits for [Migrator.lead] to cancel ctx, so the error is always ctx.Err().
func (s *session) checkDeadline(ctx context.Context) error {
	if time.Now().After(s.deadline) {
		<-ctx.Done()
	}
	return ctx.Err()
}

// stopWrites blocks writes to etcd by raising an alarm. It does so at most once per switchover attempt: if an operator
// cleared the alarm while muster was down, the next leader must not raise it again.
func (s *session) stopWrites(ctx context.Context) error {
	if s.Store.Migration().Alarmed {
		return s.source.checkStopped(ctx)
	}
	// Note the alarm in the replicated state before raising it in etcd, so that the next leader knows of it. This
	// proposal fails if another leader has already ended the switchover.
	if err := cmp.Or(s.apply(ctx, migrationstate.Step{Alarmed: true}), s.checkDeadline(ctx)); err != nil {
		return err
	}
	s.Log.Warn("the migration stops etcd's writes; if muster fails before the switch, " +
		"run `etcdctl alarm disarm` against etcd to resume them")
	// Wait for the response even if ctx ends. An abandoned request could arrive after a later request that clears
	// the alarm, and stop the writes again.
	return s.source.setAlarm(context.WithoutCancel(ctx), pb.AlarmRequest_ACTIVATE)
}

// failFinish records why the migration could not be finished, and sets its phase back to
// Following. Writes to etcd are resumed only after that change is applied, so etcd and
// muster never accept writes at the same time.
func (m *Migrator) failFinish(ctx context.Context, r *migrationstate.Record, why string) error {
	m.Log.Warn("the migration can't be finished", "err", why)
	next := migrationstate.Control{Phase: migrationstate.Following, Source: r.Source, Stopped: r.Stopped, Failure: why}
	return m.propose(ctx, r, migrationstate.Step{Control: &next})
}

// resumeWrites clears the alarm that stops writes to etcd, and notes this in the
// migration's replicated state.
func (s *session) resumeWrites(ctx context.Context) error {
	if err := s.source.setAlarm(ctx, pb.AlarmRequest_DEACTIVATE); err != nil {
		return fmt.Errorf("clear the alarm that stops etcd's writes: %w", err)
	}
	next := s.began.Control
	next.Stopped = false
	return s.apply(ctx, migrationstate.Step{Control: &next})
}
