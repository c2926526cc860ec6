package typed

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
)

// A member may fail on a command that a later version of the program has submitted: it can't decode the command,
// doesn't know it, or panics. If the later version fails too, the command is only bad. If the later version applies
// it, because the program lacks a MinVersion, this member must stop. The member can't tell which is the case, so
// the command is disputed: the member pauses (see pause.go) until the log has the answer.
//
//   - A report (kindReport) lists the rejected commands in a range of sequence numbers. The submitting member adds
//     one before it returns such a failure. While the cluster has an older member, it does so for each result.
//   - A query (kindQuery) asks all members that know the outcome for a report.
//   - If nobody answers, a dismissal (kindDismiss) decides that the command was rejected. That is safe only with
//     envelope.reported, because then no caller can have got another result. Otherwise the member stops.
//
// The first report or dismissal in the log counts, so all members decide alike, also after a restart.

// report is the content of a report, a query or a dismissal. The last two are about one command.
type report struct {
	kind        uint64
	first, last uint64 // sequence numbers
	failures    []failure
}

// failure is the sequence number of a rejected command times two, plus one after a panic. The two cases
// differ, because a panic may have changed the state.
type failure uint64

func failureOf(seq uint64, panicked bool) failure {
	if panicked {
		return failure(seq<<1 | 1)
	}
	return failure(seq << 1)
}

func (f failure) seq() uint64 { return uint64(f >> 1) }

func (r *report) covers(seq uint64) bool { return r.first <= seq && seq <= r.last }

// envelope encodes r as uvarints: first, last, and each failure minus twice first.
func (r *report) envelope() *envelope {
	b := appendUvarints(nil, r.first, r.last)
	for _, f := range r.failures {
		b = appendUvarints(b, uint64(f)-2*r.first)
	}
	return &envelope{kind: r.kind, command: b}
}

func decodeReport(e *envelope) report {
	in := reader{data: e.command}
	r := report{kind: e.kind, first: in.uvarint(), last: in.uvarint()}
	for len(in.data) > 0 {
		r.failures = append(r.failures, failure(in.uvarint()+2*r.first))
	}
	return r
}

const (
	maxFailures         = 1 << 16 // that a member remembers
	maxReportedFailures = 256     // in one report
)

// reports holds what this member can report, and what it should. None of that is replicated.
type reports struct {
	work      chan struct{} // wakes sendReports
	dismissed atomic.Bool   // a dismissal has ended a dispute since the last snapshot of sendReports

	mu       sync.Mutex
	after    uint64                   // the outcomes up to this sequence number are not known
	failures []failure                // of the later commands, in ascending order
	wanted   map[uint64]chan struct{} // by sequence number; closed when the log has the report
	highest  uint64                   // the highest sequence number in any report
}

func (r *reports) wake() {
	select {
	case r.work <- struct{}{}:
	default:
	}
}

// reset is called when a snapshot has replaced the commands up to seq.
func (r *reports) reset(seq uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.after, r.failures = seq, nil
	r.finish(0, seq)
}

func (r *reports) addFailure(f failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures = append(r.failures, f); len(r.failures) > maxFailures {
		r.after, r.failures = r.failures[0].seq(), r.failures[1:]
		r.finish(0, r.after)
	}
}

// finish ends the wait for the reports of a range of commands. The caller holds mu.
func (r *reports) finish(first, last uint64) {
	for seq, done := range r.wanted {
		if first <= seq && seq <= last {
			close(done)
			delete(r.wanted, seq)
		}
	}
}

// logged is called for each report in the log.
func (r *reports) logged(x *report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.highest = max(r.highest, x.last)
	r.finish(x.first, x.last)
}

// contradicts reports whether the log has no report of the command, and this member has accepted it.
func (r *reports) contradicts(dismissed uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return dismissed > max(r.after, r.highest) && len(r.between(dismissed, dismissed)) == 0
}

// between returns the failures in a range of commands. The caller holds mu.
func (r *reports) between(first, last uint64) []failure {
	i, _ := slices.BinarySearch(r.failures, failureOf(first, false))
	j, _ := slices.BinarySearch(r.failures, failureOf(last+1, false))
	return r.failures[i:j]
}

// want makes this member report a command that it has applied, and that is not disputed. The result is closed when
// the log has a report. It is nil if the member doesn't know the outcome.
func (r *reports) want(seq uint64) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if seq > r.after && r.wanted[seq] == nil {
		if r.wanted == nil {
			r.wanted = map[uint64]chan struct{}{}
		}
		r.wanted[seq] = make(chan struct{})
		r.wake()
	}
	return r.wanted[seq]
}

// await calls want, and waits for the report.
func (r *reports) await(ctx context.Context, node *muster.Node, seq uint64) error {
	if done := r.want(seq); done != nil {
		return receive(ctx, node, done)
	}
	return nil
}

// next returns a report of the wanted commands, or nil if there are none.
func (r *reports) next() *report {
	r.mu.Lock()
	defer r.mu.Unlock()
	wanted := slices.Collect(maps.Keys(r.wanted))
	if len(wanted) == 0 {
		return nil
	}
	x := &report{kind: kindReport, first: slices.Min(wanted), last: slices.Max(wanted)}
	if x.failures = r.between(x.first, x.last); len(x.failures) > maxReportedFailures {
		x.failures = x.failures[:maxReportedFailures]
		x.last = x.failures[maxReportedFailures-1].seq()
	}
	return x
}

const (
	queryInterval = 200 * time.Millisecond
	maxQueries    = 10 // that are committed before a member gives up
)

// sendReports proposes this member's reports, queries and dismissals. It returns when the node has stopped.
func (m *machine[S, C, R]) sendReports(node *muster.Node) {
	ctx := context.Background()
	for err := error(nil); err == nil; {
		switch x, d := m.reports.next(), m.disputed.Load(); {
		case x != nil:
			if proposeOnce(ctx, node, x.envelope()) != nil {
				err = receive(ctx, node, time.After(queryInterval))
			}
		case d != nil:
			select {
			case <-time.After(queryInterval): // the submitting member usually reports without a query
				m.query(ctx, node, d)
			case <-m.reports.work:
			case <-node.Done():
				return
			}
		case m.reports.dismissed.Swap(false):
			// After an upgrade this member might accept the dismissed command, so it must not apply it again.
			if err := node.TakeSnapshot(ctx); err != nil && !errors.Is(err, muster.ErrStopped) {
				m.opt.Logger.Warn("no snapshot could be taken after a command of a later version was rejected", "error", err)
			}
		default:
			err = receive(ctx, node, m.reports.work)
		}
	}
}

// query asks for a report of the disputed command, or dismisses the command if that has been in vain.
func (m *machine[S, C, R]) query(ctx context.Context, node *muster.Node, d *dispute) {
	propose := func(kind uint64) bool {
		x := report{kind: kind, first: d.failure.seq(), last: d.failure.seq()}
		return proposeOnce(ctx, node, x.envelope()) == nil
	}
	if d.queries.Load() < maxQueries || !d.reported {
		if propose(kindQuery) && d.queries.Add(1) == 1 {
			d.lastHeld = m.lastHeld.Load()
		}
		return
	}
	// More bad commands may have been in flight when the submitting member failed. They need no timeout of their own,
	// but those that came after the first query do: their member may be up.
	for last := d.lastHeld; d != nil && d.reported && !last.isDone() && propose(kindDismiss); {
		d = m.disputed.Load()
	}
}

// proposeOnce proposes an entry that may be applied any number of times, and waits for a limited time.
func proposeOnce(ctx context.Context, node *muster.Node, e *envelope) error {
	_, _, err := new(slot).attempt(ctx, node, e.encode(), firstTimeout)
	return err
}

// versionCheck finds out whether the cluster has a member with a lower application version than this one.
type versionCheck struct {
	checks   limiter
	checking atomic.Bool
	lowest   atomic.Int64 // at the last check that has reached all members
}

// mayHaveOlder returns the result of the last check, and begins the next one if it is due. An outdated result
// costs time or makes an older member stop, but loses nothing.
func (v *versionCheck) mayHaveOlder(node *muster.Node, own int) bool {
	if v.checks.allow() && !v.checking.Swap(true) {
		go func() {
			defer v.checking.Store(false)
			ctx, cancel := context.WithTimeout(context.Background(), maxTimeout)
			defer cancel()
			if lowest, err := node.SupportedVersion(ctx); err == nil {
				v.lowest.Store(int64(lowest))
			}
		}()
	}
	return v.lowest.Load() < int64(own)
}
