package node

import (
	"errors"
	"fmt"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// proposal is a batch of commands whose caller waits for the results.
//
// Results arrive in order, and a failure also fails all later commands. The proposal is finished when every command has
// a result or has failed.
type proposal struct {
	cmds       [][]byte
	term       uint64            // the only term in which cmds may be appended; 0: any
	commitOnly bool              // set by Commit: wait only for the last command's commit, and return its index
	traced     *timeline.Request // nil if the proposal is not traced

	// Owned by the event loop.
	first    uint64 // sequence number of the first command; 0: not proposed
	canceled bool   // the context ended before the event loop received the proposal

	// Guarded by waiters.mu.
	next, end uint64 // the commands in [next, end) have not reached the applier, and have not failed
	err       error  // error of the command whose sequence number is end
	unknown   int    // number of commands, starting at end, whose outcome is unknown

	// Owned by the goroutine that calls Finish: the applier, or the event loop for a call of Commit.
	results []statemachine.Result
	lost    int // number of commands for which Finish got an error

	unfinished atomic.Int64  // number of awaited commands that have no result and have not failed
	done       chan struct{} // receives a value when the proposal is finished

	// Memory for cmds and results, so that a single command needs no allocation.
	oneCmd    [1][]byte
	oneResult [1]statemachine.Result
}

// Finish implements member.Waiter. It must be called once each time [waiters.take] returns p, in the order of the
// commands. An error means that the outcome is unknown.
func (p *proposal) Finish(r statemachine.Result, err error) {
	if err == nil {
		p.results = append(p.results, r)
	} else {
		p.lost++
	}
	p.finish(1)
}

// finish counts the given number of commands as finished, and wakes the caller if none remain. p must not be used
// afterwards.
func (p *proposal) finish(commands uint64) {
	if p.unfinished.Add(-int64(commands)) == 0 {
		p.done <- struct{}{}
	}
}

// refuse finishes a proposal that was never added to the waiters.
func (p *proposal) refuse(err error) {
	p.err = err
	p.done <- struct{}{}
}

// receiveWithin receives from c, and returns false if the timeout passes first. The timeout may be zero.
func receiveWithin(c <-chan struct{}, timeout time.Duration) bool {
	select {
	case <-c:
		return true
	default:
	}
	select {
	case <-c:
		return true
	case <-time.After(timeout):
		return false
	}
}

// outcomes copies the results of a finished proposal into results. It returns the counts of applied and unknown
// commands, and the error of the first command without a result.
func (p *proposal) outcomes(results []statemachine.Result) (outcomes, error) {
	o, err := outcomes{copy(results, p.results), p.lost + p.unknown}, p.err
	if p.lost > 0 {
		err = live.ErrUnknownOutcome
	}
	// Commit waits only for its last command. If a leader has dropped that command, the earlier ones may still be
	// committed, so the outcome of the batch is unknown.
	dropped := err != nil && o.unknown == 0 && p.first != 0 && !errors.Is(err, errGivenUp)
	if p.commitOnly && len(p.cmds) > 1 && dropped {
		return outcomes{unknown: len(p.cmds)}, fmt.Errorf("%w: the last command has failed: %s", live.ErrUnknownOutcome, err.Error())
	}
	return o, err
}

// waiters holds this node's proposals that are waiting for the result of at least one command.
type waiters struct {
	mu   sync.Mutex
	list []*proposal // in the order of their sequence numbers, which is also the order in which they are applied
}

// add adds the proposals that were assigned sequence numbers.
func (w *waiters) add(ps []*proposal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range ps {
		if p.first == 0 {
			continue
		}
		if p.next, p.end = p.first, p.first+uint64(len(p.cmds)); p.commitOnly {
			p.next = p.end - 1
		}
		p.unfinished.Store(int64(p.end - p.next))
		w.list = append(w.list, p)
	}
}

func (w *waiters) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.list)
}

// awaits reports whether a proposal is waiting for the command with sequence number seq.
func (w *waiters) awaits(seq uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.find(seq) >= 0
}

// find returns the index in w.list of the proposal that is waiting for command seq, or -1. The caller must hold w.mu.
func (w *waiters) find(seq uint64) int {
	i := 0
	if len(w.list) > 0 && w.list[0].end <= seq {
		i = sort.Search(len(w.list), func(i int) bool { return w.list[i].end > seq })
	}
	if i == len(w.list) || seq < w.list[i].next {
		return -1
	}
	return i
}

// take returns the proposal that is waiting for command seq, or nil if there is none. The caller must pass the
// command's result to [proposal.Finish]. If an earlier command of the batch was skipped, it may be in a snapshot, so
// take fails the rest of the batch with errInSnapshot and returns nil.
func (w *waiters) take(seq uint64) *proposal {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := w.find(seq)
	if i < 0 {
		return nil
	}
	p := w.list[i]
	if seq > p.next {
		w.failAt(i, p.next, errInSnapshot)
		return nil
	}
	p.next++
	w.removeIfDone(i)
	return p
}

// fail fails command seq and the later commands of its batch with err.
func (w *waiters) fail(seq uint64, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i := w.find(seq); i >= 0 {
		w.failAt(i, seq, err)
	}
}

// failAll fails all commands for which p is still waiting.
func (w *waiters) failAll(p *proposal, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.next < p.end {
		w.failAt(w.find(p.next), p.next, err)
	}
}

// drain fails the remaining commands of all proposals.
func (w *waiters) drain(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.list) > 0 {
		w.failAt(0, w.list[0].next, err)
	}
}

// failAt fails command seq and the later commands of w.list[i]. The caller must hold w.mu.
func (w *waiters) failAt(i int, seq uint64, err error) {
	p := w.list[i]
	failed := p.end - seq
	if p.end, p.err = seq, err; errors.Is(err, live.ErrUnknownOutcome) {
		p.unknown += int(failed)
	} else {
		p.unknown = 0 // no command is applied after one that is dropped
	}
	w.removeIfDone(i)
	p.finish(failed)
}

// removeIfDone removes w.list[i] if it is waiting for no more commands. i is usually 0, so removeIfDone closes the gap
// by shifting the earlier proposals, not the later ones. The caller must hold w.mu.
func (w *waiters) removeIfDone(i int) {
	if p := w.list[i]; p.next < p.end {
		return
	}
	copy(w.list[1:], w.list[:i])
	if w.list[0] = nil; len(w.list) == 1 {
		w.list = w.list[:0] // keep the memory for the next proposal
	} else {
		w.list = w.list[1:]
	}
}
