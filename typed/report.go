package typed

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed/internal/exact"
)

// A member may fail on a command that a later version of the program has submitted: it can't decode the command,
// doesn't know it, or panics. If the later version fails too, all members just reject it. If the later version applies
// it, because the program lacks a MinVersion, this member must stop. The member can't tell which is the case, so
// the command is disputed: the member pauses (see pause.go) until the log has the answer.
//
//   - A report (kindReport) lists the rejected commands in a range of sequence numbers. The submitting member adds
//     one before it returns such a failure. While the cluster has an older member, it does so for each result.
//   - A query (kindQuery) asks all members that know the outcome for a report.
//   - If nobody answers, a dismissal (kindDismiss) decides that the command was rejected. That is safe only with
//     envelope.awaitsReport, because then no caller can have got another result. Otherwise the member stops.
//
// The first report or dismissal in the log counts, so all members decide alike, also after a restart.

// report is a log entry by which members with different application versions agree on whether commands have failed.
// There are three kinds: kindReport lists the commands that failed on the sender, kindQuery asks for the outcome of one
// command, and kindDismiss declares that command rejected because no member has responded.
type report struct {
	kind        uint64
	first, last uint64 // sequence numbers
	failures    []failure
}

// failure describes a rejected command.
type failure struct {
	seq   uint64
	cause uint64
	state uint64 // a quick hash of the state after the command; 0 if there is none
}

// The causes for which a command can fail.
const (
	causeError   = 0 // any other error of the apply function
	causeUnknown = 1
	causePanic   = 2
)

// agrees reports whether two program versions failed on a command in the same way: with the same cause or the same
// resulting state hash. Otherwise their states may differ, because a failed command is not rolled back.
func (f failure) agrees(other failure) bool {
	return f.seq == other.seq && (f.cause == other.cause || f.state == other.state && f.state != 0)
}

func appendFailures(b []byte, failures []failure) []byte {
	for _, f := range failures {
		b = appendUvarints(b, f.seq, f.cause, f.state)
	}
	return b
}

// readFailures decodes descriptions of rejected commands up to the end of the data.
func readFailures(r *exact.Input) (all []failure) {
	for len(r.Buffered()) > 0 {
		all = append(all, failure{r.Uvarint(), r.Uvarint(), r.Uvarint()})
	}
	return all
}

func (r *report) covers(seq uint64) bool { return r.first <= seq && seq <= r.last }

func (r *report) envelope() *envelope {
	return &envelope{kind: r.kind, command: appendFailures(appendUvarints(nil, r.first, r.last), r.failures)}
}

func decodeReport(e *envelope) report {
	in := exact.NewInput(e.command, nil)
	return report{kind: e.kind, first: in.Uvarint(), last: in.Uvarint(), failures: readFailures(&in)}
}

const (
	queryInterval = 200 * time.Millisecond
	maxQueries    = 10 // that are committed before a member gives up
)

// sendReports proposes [report] entries until the node stops. They let members with different application versions
// agree on whether a command failed.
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
			// This member has rejected a command from a later application version. If it replayed the log after an
			// upgrade, it might accept that command, and end up with another state. Take a snapshot, so that the
			// command is never replayed.
			if err := node.TakeSnapshot(ctx); err != nil && !errors.Is(err, muster.ErrStopped) {
				m.opt.Logger.Warn("no snapshot could be taken after a command of a later version was rejected", "error", err)
			}
		default:
			err = receive(ctx, node, m.reports.work)
		}
	}
}

// query asks the other members whether a command that failed here has failed for them too. After maxQueries without a
// response, it proposes to reject the command.
func (m *machine[S, C, R]) query(ctx context.Context, node *muster.Node, d *dispute) {
	propose := func(kind uint64) bool {
		x := report{kind: kind, first: d.failure.seq, last: d.failure.seq}
		return proposeOnce(ctx, node, x.envelope()) == nil
	}
	if d.queries.Load() < maxQueries || !d.awaitsReport {
		if propose(kindQuery) && d.queries.Add(1) == 1 {
			d.lastHeld = m.lastHeld.Load()
		}
		return
	}
	// No member responded, so propose rejecting the command. Its submitter may have crashed and left more failing
	// commands in the log. Commands that arrived before the first query have waited just as long, so reject them
	// without querying again.
	for last := d.lastHeld; d != nil && d.awaitsReport && !last.isDone() && propose(kindDismiss); {
		d = m.disputed.Load()
	}
}

// proposeOnce makes one attempt, with a timeout, to propose an entry. The entry must be safe to apply repeatedly.
func proposeOnce(ctx context.Context, node *muster.Node, e *envelope) error {
	s := new(slot)
	_, err := node.Propose(s.limit(muster.WithReserve(ctx), firstTimeout), e.encode())
	_, err = s.checkTimeout(ctx, err)
	return err
}

// versionCheck finds out whether the cluster has a member with a lower application version than this one.
type versionCheck struct {
	checking atomic.Bool  // a check is running, or has ended less than a second ago
	lowest   atomic.Int64 // at the last check that has reached all members
}

// mayHaveOlder reports whether some member may run an older application version than this one. It uses a cached result,
// which it refreshes in the background. A stale result may slow commands down or stop an older member, but loses no
// data.
func (v *versionCheck) mayHaveOlder(node *muster.Node, own int) bool {
	if !v.checking.Load() && !v.checking.Swap(true) {
		go func() {
			defer time.AfterFunc(time.Second, func() { v.checking.Store(false) })
			ctx, cancel := context.WithTimeout(context.Background(), maxTimeout)
			defer cancel()
			if lowest, err := node.SupportedVersion(ctx); err == nil {
				v.lowest.Store(int64(lowest))
			}
		}()
	}
	return v.lowest.Load() < int64(own)
}
