package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/migration/record"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/statemachine"
)

// Node is the member that runs a Migrator. Package muster documents its methods.
type Node interface {
	Propose(ctx context.Context, command []byte) (statemachine.Result, error)
	ReadIndex(ctx context.Context) (uint64, error)
	Status() *cluster.Status
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
}

// Migrator migrates data from etcd into this member's cluster. Its methods may be called
// concurrently.
type Migrator struct {
	Node  Node
	Store *kv.Store
	Log   *slog.Logger

	mu       sync.Mutex
	progress Progress
}

const (
	checkInterval = 200 * time.Millisecond // between looks at the record and the leader
	maxRetryDelay = 5 * time.Second
)

// Run drives any active migration while this member is the leader. It returns when ctx
// ends.
func (m *Migrator) Run(ctx context.Context) {
	for sleep(ctx, checkInterval) == nil {
		if r := m.Store.Migration(); needsSource(r.Control) && m.leads() {
			m.lead(ctx, r)
		}
	}
}

// needsSource reports whether c.Phase requires the leader to connect to etcd: to copy
// data, or to resume etcd's writes after an abort.
func needsSource(c record.Control) bool {
	return c.Phase == record.Following || c.Phase == record.Finishing || c.Phase == record.Aborted && c.Stopped
}

func (m *Migrator) leads() bool {
	st := m.Node.Status()
	return st.Leader != 0 && st.Leader == st.Self.ID
}

// lead runs the phase of the migration that r describes. It returns when the migration's
// phase or settings ([record.Control]) change, this member loses leadership, or ctx ends.
func (m *Migrator) lead(ctx context.Context, r *record.Record) {
	defer m.update(func(p *Progress) { *p = Progress{} })
	var worker sync.WaitGroup
	defer worker.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	worker.Go(func() { m.retry(ctx, r) })
	for start := time.Now(); sleep(ctx, checkInterval) == nil && m.leads() && m.Store.Migration().Seq == r.Seq; {
		if r.Phase == record.Finishing && time.Since(start) > r.Switch.Timeout {
			p := m.localStatus()
			_ = m.failFinish(ctx, r, fmt.Sprintf("timed out after %s: %s", r.Switch.Timeout, cmp.Or(p.Problem, p.Activity))) // repeated until it succeeds
		}
	}
}

// retry connects to etcd and runs the migration, and starts again with backoff after each
// error. It returns once the migration's phase or settings have changed since r was read,
// or ctx ends.
func (m *Migrator) retry(ctx context.Context, r *record.Record) {
	delay, logged := checkInterval, ""
	for attempt := 0; ; attempt++ {
		start := time.Now()
		err := m.runSession(ctx, r, attempt)
		if ctx.Err() != nil || m.Store.Migration().Seq != r.Seq {
			return
		}
		problem := fmt.Sprint(err)
		m.update(func(p *Progress) { p.Problem, p.Activity, p.Rate = problem, "", 0 })
		if time.Since(start) > time.Minute {
			delay, logged = checkInterval, ""
		}
		if problem != logged {
			logged = problem
			m.Log.Warn("the migration is interrupted and will be retried", "err", err)
		}
		_ = sleep(ctx, delay)
		delay = min(2*delay, maxRetryDelay)
	}
}

// session is the state of a migration on the leader for the lifetime of one connection to
// etcd.
type session struct {
	*Migrator
	began  *record.Record // the record when the work began
	source *remote
}

func (m *Migrator) runSession(ctx context.Context, r *record.Record, attempt int) error {
	source, err := connect(ctx, r.Source, attempt)
	if err != nil {
		return err
	}
	defer source.close()
	if now, err := m.latest(ctx); err != nil || now.Seq != r.Seq {
		return err
	}
	s := &session{m, r, source}
	if r.Stopped && r.Phase != record.Finishing {
		return s.resumeWrites(ctx)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.measure(ctx) })
	group.Go(func() error { return s.follow(ctx) })
	if r.Phase == record.Finishing {
		group.Go(func() error { return s.finish(ctx) })
	} else {
		group.Go(func() error { return s.poll(ctx) })
	}
	return group.Wait()
}

// latest returns the migration's replicated state, by a linearizable read.
func (m *Migrator) latest(ctx context.Context) (*record.Record, error) {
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
func (m *Migrator) propose(ctx context.Context, r *record.Record, step record.Step) error {
	step.Seq = r.Seq
	if step.Control != nil && !needsSource(*step.Control) {
		step.Control.Source.Credentials = record.Credentials{}
	}
	command, err := kv.EncodeMigration(&step)
	if err != nil {
		return err
	}
	result, err := m.Node.Propose(ctx, command)
	if errors.Is(err, muster.ErrTooLarge) {
		return fmt.Errorf("a value, or the list of users, is too large: restart muster with --max-request-bytes %d or more", len(command))
	}
	if reply, _ := result.(kv.Reply); err == nil && reply.Err != nil {
		return fmt.Errorf("%w: %w", muster.ErrRefused, reply.Err)
	}
	return err
}

func (s *session) apply(ctx context.Context, step record.Step) error {
	return s.propose(ctx, s.began, step)
}
