package typed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed/internal/exact"
)

// errPaused is returned for snapshots and hashes while the machine is paused. It pauses when a command from a later
// application version fails, until it learns whether the command failed in that version too; see report.go. The answer
// arrives through the log, so Apply queues further commands in memory instead of blocking. Results and linearizable
// reads wait meanwhile, because the state may be wrong.

var errPaused = unsavable(errors.New("this member waits to learn whether a later version of the program has applied a command"))

// dispute describes a command that failed on this member but was proposed by a newer version of the application. The
// member pauses until it learns whether the command also fails on the newer version.
type dispute struct {
	failure      failure
	awaitsReport bool  // see envelope
	err          error // with which the member stops if it must

	// Only sendReports changes these fields.
	queries  atomic.Int64 // the number that were committed without an answer
	lastHeld *heldEntry   // at the time of the first query
}

// pause holds the log entries that queue up behind a failed command. They wait until this member learns whether the
// command also failed in a later application version; see dispute.
type pause struct {
	held    []*heldEntry // the first is the disputed command, which has its result
	answers []report     // the reports and dismissals; they may be about held commands
}

// heldEntry is a log entry whose result is held back after a command failed on this member. It waits until the member
// learns whether that command also failed on members with a newer application version; see dispute.
type heldEntry struct {
	envelope envelope
	done     chan struct{} // closed when the next two fields are final
	result   statemachine.Result
	err      error
}

func (h *heldEntry) wait(ctx context.Context, node *muster.Node) (statemachine.Result, error) {
	if err := receive(ctx, node, h.done); err != nil {
		return nil, unknownOutcome(ctx, err)
	}
	return h.result, h.err
}

func (h *heldEntry) isDone() bool { return wait.IsClosed(h.done) }

func (m *machine[S, C, R]) isPaused() bool { return m.disputed.Load() != nil }

// isDisputed reports whether the command seq has failed here, and the machine is waiting to learn whether it also
// failed in a later application version. Any goroutine may call it.
func (m *machine[S, C, R]) isDisputed(seq uint64) bool {
	d := m.disputed.Load()
	return d != nil && d.failure.seq == seq
}

// failureBudget limits the cost of hashing the state after a failed command: at most this many elements of its maps and
// slices are hashed. Members compare these hashes.
const failureBudget = 1000

// failureHashRate limits how many times per second the state is hashed after a failed command. Members running an older
// application version need these hashes to check their own state, so the limit is lifted while there are any. Otherwise
// the hashes matter only after a downgrade.
const failureHashRate = 200

// noteRejection records that the last command was rejected. If members with a later application version may have
// accepted it, the machine pauses until it learns their outcome; see dispute.
func (m *machine[S, C, R]) noteRejection(e *envelope, r *rejection) {
	f := failure{seq: m.contents.seq, cause: r.cause}
	disputed := e.program > m.opt.AppVersion && r.cause != causeError
	mayBeAsked := e.version < e.program && e.program <= m.opt.AppVersion // an older member may dispute the command
	if disputed || mayBeAsked && (e.awaitsReport || m.failureHashes.AllowN(time.Unix(0, m.contents.time), 1)) {
		f.state = exact.Sample(m.contents.state, failureBudget)
	}
	m.reports.addFailure(f)
	if mayBeAsked && !e.awaitsReport && !e.exact && r.cause != causeError {
		m.reports.want(f.seq) // a log of muster 0.3.0 has no reports
	}
	if disputed {
		m.disputed.Store(&dispute{failure: f, awaitsReport: e.awaitsReport, err: m.notUnderstood("a command", e.program, r.err)})
		wait.Notify(m.reports.work)
	}
}

// hold queues a log entry while the machine is paused. The machine pauses after a failed command, to learn whether it
// also failed on members with a newer application version. The result argument is set only for that command.
func (m *machine[S, C, R]) hold(e envelope, result statemachine.Result) *heldEntry {
	e.command = bytes.Clone(e.command)
	h := &heldEntry{envelope: e, done: make(chan struct{}), result: result}
	m.pause.held = append(m.pause.held, h)
	m.lastHeld.Store(h)
	return h
}

var errDismissed = errors.New("this member has applied a command that older members have rejected while it was unreachable; " +
	"run the older program on it, or empty its data directory; give such commands a MinVersion")

// applyReport applies a log entry of kind kindQuery, kindReport or kindDismiss. Members running different application
// versions use these entries to agree on whether a command failed; see the report type. An error means that this member
// must stop.
func (m *machine[S, C, R]) applyReport(e *envelope) error {
	x := decodeReport(e)
	known := x.first <= m.contents.seq && !m.isDisputed(x.first)
	switch {
	case x.kind == kindReport:
		m.reports.logged(&x)
	case x.kind == kindQuery && known:
		m.reports.want(x.first)
		if !m.isPaused() {
			m.reports.want(m.contents.seq) // the member that asks may dispute later commands too
		}
	case x.kind == kindDismiss && known && m.reports.contradicts(x.first):
		return errDismissed
	}
	d := m.disputed.Load()
	switch {
	case d == nil:
		return nil
	case x.kind != kindQuery:
		m.pause.answers = append(m.pause.answers, x)
		return m.resume()
	case !d.awaitsReport && d.queries.Load() >= maxQueries:
		return fmt.Errorf("%w (no running member knows whether that version has applied the command)", d.err)
	}
	return nil
}

// resume applies the log entries that were queued during a pause, until the next pause. The machine pauses after a
// failed command, to learn the command's outcome from the members that run a newer application version.
func (m *machine[S, C, R]) resume() (err error) {
	p := &m.pause
	for {
		if d := m.disputed.Load(); d != nil {
			i := slices.IndexFunc(p.answers, func(x report) bool { return x.covers(d.failure.seq) })
			if i < 0 {
				return nil
			}
			if p.answers[i].kind == kindDismiss {
				m.opt.Logger.Warn("a command of a later version is rejected, because no member with that version responds",
					"seq", d.failure.seq)
				m.reports.dismissed.Store(true)
			} else if !slices.ContainsFunc(p.answers[i].failures, d.failure.agrees) {
				return d.err
			}
			p.answers = slices.DeleteFunc(p.answers, func(x report) bool { return x.last <= d.failure.seq })
			m.disputed.Store(nil)
			m.mu.RLock()
			m.reloadReaders() // they have not got the disputed command
			m.mu.RUnlock()
		}
		close(p.held[0].done)
		if p.held = p.held[1:]; len(p.held) == 0 {
			m.endPause()
			return nil
		}
		if p.held[0].result, err = m.applyEntry(&p.held[0].envelope); err != nil {
			return err
		}
	}
}

// endPause resumes the machine after a disputed command; see dispute. The queue is normally empty by now. If a snapshot
// ended the pause, entries may remain; they fail with muster.ErrUnknownOutcome, and their callers retry.
func (m *machine[S, C, R]) endPause() {
	for _, h := range m.pause.held {
		h.result, h.err = nil, muster.ErrUnknownOutcome
		close(h.done)
	}
	m.pause.held, m.pause.answers = nil, nil
	m.disputed.Store(nil)
	m.lastHeld.Store(nil)
	wait.Notify(m.reports.work)
}
