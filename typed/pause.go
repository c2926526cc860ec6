package typed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// A machine pauses at a disputed command; see report.go. The answer comes later in the log, so the machine can't
// block. It holds the following commands in memory instead. Meanwhile it gives no result, linearizable read,
// snapshot or hash, because its state may be wrong.

var errPaused = unsavable(errors.New("this member waits to learn whether a later version of the program has applied a command"))

// dispute is a command of a later version on which this member has failed.
type dispute struct {
	failure      failure
	awaitsReport bool  // see envelope
	err          error // with which the member stops if it must

	// Only sendReports changes these fields.
	queries  atomic.Int64 // the number that were committed without an answer
	lastHeld *heldEntry   // at the time of the first query
}

// pause holds the entries since a disputed command.
type pause struct {
	held    []*heldEntry // the first is the disputed command, which has its result
	answers []report     // the reports and dismissals; they may be about held commands
}

// heldEntry is an entry whose result is delayed by a pause.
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

func (h *heldEntry) isDone() bool {
	select {
	case <-h.done:
		return true
	default:
		return false
	}
}

func (m *machine[S, C, R]) isPaused() bool { return m.disputed.Load() != nil }

// isDisputed reports whether the machine pauses at the command. Any goroutine may call it.
func (m *machine[S, C, R]) isDisputed(seq uint64) bool {
	d := m.disputed.Load()
	return d != nil && d.failure.seq == seq
}

// failureBudget is the number of elements of the state that are hashed for a failure.
const failureBudget = 1000

// failureHashRate limits these hashes, for each second, while no member is older. They are then only needed if a
// member goes back to an earlier version.
const failureHashRate = 200

// noteRejection records that the last command was rejected, and begins a pause if the command is disputed.
func (m *machine[S, C, R]) noteRejection(e *envelope, r *rejection) {
	f := failure{seq: m.contents.seq, cause: r.cause}
	disputed := e.program > m.opt.AppVersion && r.cause != causeError
	mayBeAsked := e.version < e.program && e.program <= m.opt.AppVersion // an older member may dispute the command
	if disputed || mayBeAsked && (e.awaitsReport || m.failureHashes.AllowN(time.Unix(0, m.contents.time), 1)) {
		h := hasher{unordered: true, shallow: true}
		f.state = mix(1, h.hash(reflect.ValueOf(m.contents.state).Elem(), failureBudget))
	}
	m.reports.addFailure(f)
	if mayBeAsked && !e.awaitsReport && !e.exact && r.cause != causeError {
		m.reports.want(f.seq) // muster 0.3.0 may have submitted the command, and reports nothing
	}
	if disputed {
		m.disputed.Store(&dispute{failure: f, awaitsReport: e.awaitsReport, err: m.notUnderstood("a command", e.program, r.err)})
		m.reports.wake()
	}
}

// hold adds an entry to the pause. Only the disputed command has a result.
func (m *machine[S, C, R]) hold(e envelope, result statemachine.Result) *heldEntry {
	e.command = bytes.Clone(e.command)
	h := &heldEntry{envelope: e, done: make(chan struct{}), result: result}
	m.pause.held = append(m.pause.held, h)
	m.lastHeld.Store(h)
	return h
}

var errDismissed = errors.New("this member has applied a command that older members have rejected while it was unreachable; " +
	"run the older program on it, or empty its data directory; give such commands a MinVersion")

// applyReport applies a report, a query or a dismissal. An error means that the member must stop.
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

// resume applies the held entries, up to a disputed command that has no answer yet.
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

// endPause ends a pause. If entries are still held, a snapshot has replaced them, and their callers retry.
func (m *machine[S, C, R]) endPause() {
	for _, h := range m.pause.held {
		h.result, h.err = nil, muster.ErrUnknownOutcome
		close(h.done)
	}
	m.pause.held, m.pause.answers = nil, nil
	m.disputed.Store(nil)
	m.lastHeld.Store(nil)
	m.reports.wake()
}
