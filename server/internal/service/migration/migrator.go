package migration

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/service"
)

// Migrator migrates data from etcd into this member's cluster. Its methods may be called
// concurrently.
type Migrator struct {
	*service.Member
	clientPort func() (*tls.Config, error) // see Service
	settings   Settings                    // of this member

	sourceSettings atomic.Pointer[sourceSettings] // as last read while this member led; may be nil

	mu       sync.Mutex
	progress Progress

	leading  atomic.Uint64          // the Record.Seq to which progress and verified belong
	verified atomic.Pointer[remote] // the open connection over which everything was compared, or nil
	checking sync.Mutex             // held while a request for the status reads from etcd

	keys       keyFile
	missingKey atomic.Value // the ID of the key that no member had when last asked, or ""
}

const (
	checkInterval = 200 * time.Millisecond // between looks at the record of an active migration
	maxRetryDelay = 5 * time.Second
)

// lead drives any active migration until this member's term as the leader ends.
func (m *Migrator) lead(ctx context.Context, _ uint64) {
	var upgrade sync.WaitGroup
	defer upgrade.Wait()
	upgrade.Go(func() {
		// Encrypt the credentials that release 0.2.0 has stored in plain text.
		isPlain := func(r *migrationstate.Record) bool {
			return r.Phase == migrationstate.Following && r.Source.HasSecrets()
		}
		for m.awaitRecord(ctx, isPlain) && wait.Sleep(ctx, time.Second) == nil {
			if r := m.Store.Migration(); isPlain(r) {
				_ = m.encryptStored(ctx, r) // the loop retries after an error
			}
		}
	})
	isActive := func(r *migrationstate.Record) bool { return needsSource(r.Control) }
	for m.awaitRecord(ctx, isActive) && wait.Sleep(ctx, checkInterval) == nil {
		if r := m.Store.Migration(); isActive(r) {
			m.runPhase(ctx, r)
		}
	}
}

// awaitRecord waits until ok returns true for the migration's replicated state. It returns false if ctx has ended.
func (m *Migrator) awaitRecord(ctx context.Context, ok func(*migrationstate.Record) bool) bool {
	return m.Changes.Await(ctx, wait.NoTimeout, func() bool { return ok(m.Store.Migration()) })
}

// needsSource reports whether c.Phase requires the leader to connect to etcd: to copy data, to resume etcd's writes
// after an abort, or to look for writes after the switchover to muster.
func needsSource(c migrationstate.Control) bool {
	return c.Phase == migrationstate.Following || c.Phase == migrationstate.Finishing ||
		c.Phase == migrationstate.Aborted && c.Stopped || c.Phase == migrationstate.Finished && c.Deadline != 0
}

// runPhase runs the phase of the migration that r describes. It returns when the migration's
// phase or settings ([migrationstate.Control]) change, or ctx ends.
func (m *Migrator) runPhase(ctx context.Context, r *migrationstate.Record) {
	m.leading.Store(r.Seq)
	defer m.update(func(p *Progress) { *p = Progress{} })
	// The switchover's deadline may come from another member whose clock is ahead. So allow no more than the
	// switchover's full timeout from now.
	deadline := time.Now().Add(min(time.UnixMilli(r.Deadline).Sub(m.Clock.Now()), r.Switch.Timeout))
	work, stop := wait.Go(ctx, func(work context.Context) {
		// If the data of etcd and muster differs, record that even if this member is no longer the leader. The next
		// leader may not be able to detect the difference.
		if s, err := m.retry(work, r, deadline); errors.Is(err, errDiffers) {
			m.update(func(p *Progress) { p.Difference = err.Error() })
			m.recordDifference(m.Context, s.began, err)
		}
	})
	defer stop()
	for wait.Sleep(work, checkInterval) == nil {
		// Watch for the end of the phase and for its deadline. If a proposal below fails, the next iteration repeats
		// it.
		switch now := m.Store.Migration(); {
		case now.Seq != r.Seq && (r.Phase != migrationstate.Finishing || now.Phase != migrationstate.Finished || now.Seq != r.Seq+1):
			return // only the session that makes the switch continues into the next phase
		case now.Phase == migrationstate.Finishing && time.Now().After(deadline):
			p := m.currentProgress()
			why := cmp.Or(p.Problem, p.Activity, "the leader has changed or was restarted")
			_ = m.failFinish(work, r, fmt.Sprintf("timed out after %s: %s", r.Switch.Timeout, why))
		case now.Phase == migrationstate.Finished && m.Clock.Now().UnixMilli() > now.Deadline:
			next := now.Control
			next.Deadline = 0
			_ = m.propose(work, now, migrationstate.Step{Control: &next})
		}
	}
}

// recordDifference records a mismatch between etcd's data and muster's in the replicated migration state. It retries
// until ctx ends. The found argument is the migration state at the time of the comparison.
func (m *Migrator) recordDifference(ctx context.Context, found *migrationstate.Record, difference error) {
	for {
		r := m.Store.Migration()
		finished := r.Phase == migrationstate.Finished
		// Ignore an outdated result: a former leader that missed the switchover sees muster's new writes as a
		// difference.
		if r.Difference() != "" || r.Returned != 0 || finished != (found.Phase == migrationstate.Finished) {
			return
		}
		next := migrationstate.Control{Phase: r.Phase, Source: r.Source, Stopped: r.Stopped, Final: r.Final, Failure: difference.Error()}
		step := migrationstate.Step{Control: &next}
		if !finished {
			next.Phase, step.Compared = migrationstate.Aborted, new(int64)
		}
		if m.propose(ctx, r, step) == nil {
			m.Log.Error("the migration has found a difference; see `muster migrate status`", "err", difference)
			return
		}
		if wait.Sleep(ctx, checkInterval) != nil {
			return
		}
	}
}

// retry runs the current migration phase, reconnecting to etcd with backoff after each error. It stops when etcd and
// muster turn out to have different data, when the phase or settings no longer match r, or when ctx ends. It returns
// the last attempt's [session] and error.
func (m *Migrator) retry(ctx context.Context, r *migrationstate.Record, deadline time.Time) (*session, error) {
	delay, logged := checkInterval, ""
	for attempt := 0; ; attempt++ {
		start, s := time.Now(), &session{Migrator: m, began: r, deadline: deadline}
		err := s.run(ctx, attempt)
		if errors.Is(err, errDiffers) || ctx.Err() != nil || m.Store.Migration().Seq != r.Seq {
			return s, err
		}
		problem := fmt.Sprint(err)
		m.update(func(p *Progress) { p.Problem, p.Activity, p.Rate = problem, "", 0 })
		if time.Since(start) > time.Minute {
			delay, logged = checkInterval, ""
		}
		if problem != logged && r.Phase != migrationstate.Finished { // etcd is meant to be stopped after the switch
			logged = problem
			m.Log.Warn("the migration is interrupted and will be retried", "err", err)
		}
		_ = wait.Sleep(ctx, delay)
		delay = wait.Backoff(delay, checkInterval, maxRetryDelay)
	}
}

// session is the state of a migration on the leader for the lifetime of one connection to
// etcd.
type session struct {
	*Migrator
	began    *migrationstate.Record // the record when the work on the current phase began
	deadline time.Time              // of the phase Finishing
	source   *remote

	syncing  sync.Mutex // held while a snapshot or polled state is copied; guards compared
	compared comparison
}

// run connects to etcd and does the work of the migration's phase.
func (s *session) run(ctx context.Context, attempt int) (err error) {
	r := s.began
	if s.source, err = s.connectSource(ctx, r, attempt); err != nil {
		return err
	}
	defer s.source.close()
	defer s.verified.Store(nil)
	if now, err := s.latest(ctx); err != nil || now.Seq != r.Seq {
		return err
	}
	s.compared = comparison{muster: s.Store, etcd: s.source, revision: s.revision}
	switch {
	case r.Phase == migrationstate.Finishing:
		return s.finish(ctx)
	case r.Phase == migrationstate.Finished:
		return s.observe(ctx)
	case r.Stopped:
		return s.resumeWrites(ctx)
	}
	s.sourceSettings.Store(new(s.source.readSettings(ctx)))
	return runTogether(ctx, s.poll, s.measure, s.follow)
}

// runTogether runs the functions concurrently, and cancels the rest as soon as one returns. It returns the first
// result, except that errDiffers (a mismatch between etcd and muster) takes precedence.
func runTogether(ctx context.Context, functions ...func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	results := make(chan error)
	for _, f := range functions {
		go func() { results <- f(ctx) }()
	}
	first := <-results
	cancel()
	for range functions[1:] {
		if err := <-results; errors.Is(err, errDiffers) && !errors.Is(first, errDiffers) {
			first = err
		}
	}
	return first
}

// latest returns the migration's replicated state, by a linearizable read.
func (m *Migrator) latest(ctx context.Context) (*migrationstate.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := m.Node.ReadIndex(ctx)
	return m.Store.Migration(), err
}

func (m *Migrator) revision() int64 {
	current, _ := m.Store.Revision()
	return current
}

// propose proposes a migration command through Raft and waits until it is applied. The
// command is refused if the migration's phase or settings have changed since r was read.
func (m *Migrator) propose(ctx context.Context, r *migrationstate.Record, step migrationstate.Step) error {
	step.Seq = r.Seq
	if step.Control != nil && !needsSource(*step.Control) {
		step.Control.Source.Credentials = migrationstate.Credentials{}
	}
	command, err := kv.EncodeMigration(&step)
	if err != nil {
		return err
	}
	result, err := m.Node.Propose(ctx, command)
	if errors.Is(err, muster.ErrTooLarge) {
		return wording.Errorf("a value, or the list of users, is too large: restart muster with {--max-request-bytes} %d or more", len(command))
	}
	if reply, _ := result.(kv.Reply); err == nil && reply.Err != nil {
		return fmt.Errorf("%w: %w", muster.ErrRefused, reply.Err)
	}
	return err
}

func (s *session) apply(ctx context.Context, step migrationstate.Step) error {
	return s.propose(ctx, s.began, step)
}
