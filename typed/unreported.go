package typed

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/typed/internal/exact"
)

const (
	maxFailures         = 1 << 16 // that a member remembers
	maxReportedFailures = 128     // in one report
)

// reports holds command outcomes for members that run an older application version, and tracks which outcomes have yet
// to be reported to them. It is not replicated.
type reports struct {
	work      chan struct{} // wakes sendReports
	dismissed atomic.Bool   // a command was dismissed, so sendReports must take a snapshot

	mu         sync.Mutex
	after      uint64                   // the outcomes up to this sequence number are not known
	failures   []failure                // of the later commands, in ascending order
	wanted     map[uint64]chan struct{} // by sequence number; closed when the log has the report
	unreported []uint64                 // the commands that older members may still dismiss, in ascending order
}

// save encodes, for a snapshot, the commands whose outcomes have not yet been reported to members on an older
// application version. It writes their count, their sequence numbers, and all failures since the first such command. A
// member that loads the snapshot needs these to notice when an older member rejects a command that was accepted here.
func (r *reports) save() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.unreported) == 0 {
		return nil
	}
	b := appendUvarints(appendUvarints(nil, uint64(len(r.unreported))), r.unreported...)
	return appendFailures(b, r.between(r.unreported[0], math.MaxUint64))
}

// load is the inverse of save: it restores the unreported command outcomes from a snapshot taken at sequence number
// seq.
func (r *reports) load(seq uint64, saved []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	in := exact.NewInput(saved, nil)
	r.after, r.unreported = seq, nil
	for range in.Length() {
		r.unreported = append(r.unreported, in.Uvarint())
		r.after = r.unreported[0] - 1
	}
	r.failures = readFailures(&in)
	r.finish(0, r.after)
}

func (r *reports) addUnreported(seq uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreported = append(r.unreported, seq)
}

// lastUnreported returns the sequence number of the newest command whose outcome is not yet reported to older members,
// or 0.
func (r *reports) lastUnreported() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.unreported) == 0 {
		return 0
	}
	return r.unreported[len(r.unreported)-1]
}

func (r *reports) addFailure(f failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures = append(r.failures, f); len(r.failures) > maxFailures {
		r.after, r.failures = r.failures[0].seq, r.failures[1:]
		r.finish(0, r.after)
	}
}

// finish records that the outcomes of the commands in [first, last] no longer need reporting to older members, and
// wakes their waiters. The caller must hold r.mu.
func (r *reports) finish(first, last uint64) {
	r.unreported = slices.DeleteFunc(r.unreported, func(seq uint64) bool { return first <= seq && seq <= last })
	for seq, done := range r.wanted {
		if first <= seq && seq <= last {
			close(done)
			delete(r.wanted, seq)
		}
	}
}

// logged records that the report x is in the Raft log, so the command outcomes that it covers need no further report.
func (r *reports) logged(x *report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.finish(x.first, x.last)
}

// contradicts reports whether a command's dismissal conflicts with this member's state: the command succeeded here, but
// that was not reported in the log. Members running an older application version dismiss (reject) a command that they
// can't apply if no member reports its outcome.
func (r *reports) contradicts(dismissed uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.unreported, dismissed) && len(r.between(dismissed, dismissed)) == 0
}

// between returns the rejected commands in a range of sequence numbers. The caller holds mu.
func (r *reports) between(first, last uint64) []failure {
	later := r.failures[sort.Search(len(r.failures), func(i int) bool { return r.failures[i].seq >= first }):]
	return later[:sort.Search(len(later), func(i int) bool { return later[i].seq > last })]
}

// want schedules a log entry that reports whether command seq failed, for members running an older application version.
// It returns a channel that is closed once the report is in the log, or nil if this member doesn't know the outcome.
// This member must have applied the command, and must not be waiting for a report itself.
func (r *reports) want(seq uint64) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if seq > r.after && r.wanted[seq] == nil {
		if r.wanted == nil {
			r.wanted = map[uint64]chan struct{}{}
		}
		r.wanted[seq] = make(chan struct{})
		wait.Notify(r.work)
	}
	return r.wanted[seq]
}

var errNoReport = errors.New("a snapshot has replaced the command before older members had learned its outcome")

// await waits until the log holds a report of each command's outcome, which members on an older application version
// need. It returns errNoReport if this member loads a snapshot first. The outcome is then unknown, because the snapshot
// may come from an older member that rejected the command.
func (r *reports) await(ctx context.Context, node *muster.Node, seqs ...uint64) error {
	reported := make([]<-chan struct{}, len(seqs))
	for i, seq := range seqs { // request all reports before waiting, so that one report can cover them all
		reported[i] = r.want(seq)
	}
	for i, done := range reported {
		if done == nil {
			continue
		}
		if err := receive(ctx, node, done); err != nil {
			return err
		}
		r.mu.Lock()
		replaced := seqs[i] <= r.after
		r.mu.Unlock()
		if replaced {
			return errNoReport
		}
	}
	return nil
}

// next returns the next report to propose, or nil if none is needed. A report tells members with an older application
// version which commands have failed.
func (r *reports) next() *report {
	r.mu.Lock()
	defer r.mu.Unlock()
	wanted := slices.Collect(maps.Keys(r.wanted))
	if len(wanted) == 0 {
		return nil
	}
	x := &report{kind: kindReport, first: slices.Min(wanted), last: slices.Max(wanted)}
	if len(r.unreported) > 0 {
		x.first = min(x.first, r.unreported[0]) // its caller may have given up, but later results depend on it
	}
	if x.failures = r.between(x.first, x.last); len(x.failures) > maxReportedFailures {
		x.failures = x.failures[:maxReportedFailures]
		x.last = x.failures[maxReportedFailures-1].seq
	}
	return x
}
