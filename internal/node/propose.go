package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// ProposalOverhead is the number of bytes added to each command's size when the pending commands are totalled.
const ProposalOverhead = 64

// proposal is a command whose caller waits for the result.
type proposal struct {
	cmd      []byte
	term     uint64 // the only term in which cmd may be appended; 0: any
	early    bool   // the proposal is finished when it is committed, with its log index as the result
	seq      uint64 // number of the command, set by the event loop; 0: not proposed
	canceled bool   // the context ended before the event loop got the proposal; owned by the event loop
	done     chan struct{}
	result   statemachine.Result
	err      error
	traced   *timeline.Request // nil if the proposal is not traced
}

// Finish delivers the result to the goroutine that waits for the proposal. It must be
// called exactly once: by the code that removes the proposal from the node's waiters,
// or that rejects the proposal before adding it there.
func (p *proposal) Finish(r statemachine.Result, err error) {
	p.result, p.err = r, err
	p.done <- struct{}{}
}

// Propose replicates a command and returns the result of this member's state machine; see
// muster.Node.Propose.
func (n *Node) Propose(ctx context.Context, cmd []byte) (statemachine.Result, error) {
	return n.replicate(ctx, cmd, false)
}

// Commit replicates a command and returns its log index, without waiting for the state machine; see
// private.Node.Commit.
func (n *Node) Commit(ctx context.Context, cmd []byte) (uint64, error) {
	if n.callbacks.inApplier() { // the call would not block the applier, so no alarm would reveal it
		return 0, live.ErrInApplier
	}
	result, err := n.replicate(ctx, cmd, true)
	index, _ := result.(uint64)
	return index, err
}

// CommitAll is like Commit for several commands; see private.Node.CommitAll.
func (n *Node) CommitAll(ctx context.Context, cmds [][]byte) (last uint64, err error) {
	if n.callbacks.inApplier() {
		return 0, live.ErrInApplier
	}
	term, _ := ctx.Value(termKey{n}).(uint64)
	ps := make([]*proposal, len(cmds))
	var size int64
	for i, cmd := range cmds {
		size += int64(len(cmd))
		if err := n.checkCommand(ctx, cmd); err != nil {
			return 0, err
		}
		ps[i] = &proposal{cmd: cmd, term: term, early: true, done: make(chan struct{}, 1)}
	}
	if size, err = n.admit(ctx, nil, size); err != nil {
		return 0, err
	}
	defer n.reserve.done(size)
	if !n.in.put(func(in *inputs) { in.proposals = append(in.proposals, ps...) }) {
		return 0, n.live.StoppedErr()
	}
	for _, p := range ps {
		if !n.callbacks.awaitRequest(ctx, p.done) || p.err != nil {
			n.call(func() {
				for _, p := range ps {
					n.cancelProposal(p)
				}
			})
			// One command of the batch has failed or timed out. The others may have been committed, so the outcome of
			// the batch is unknown.
			return 0, live.WithContext(ctx, live.ErrUnknownOutcome)
		}
		index, _ := p.result.(uint64)
		last = max(last, index)
	}
	return last, nil
}

// checkCommand returns an error if cmd must not be proposed. It runs before the event loop sees cmd, so an error
// guarantees that the command had no effect.
func (n *Node) checkCommand(ctx context.Context, cmd []byte) error {
	if err := n.checkRequest(ctx); err != nil {
		return err
	}
	if err := n.CheckHasData(); err != nil {
		return err
	}
	if len(cmd) > n.cfg.MaxCommandBytes {
		return fmt.Errorf("%w: %d bytes, at most %d", live.ErrTooLarge, len(cmd), n.cfg.MaxCommandBytes)
	}
	return nil
}

// admit waits until the disks have room for commands of the given size, and returns an error if this member can't
// propose them. Otherwise the caller must pass the result to reserve.done when the proposal has ended.
func (n *Node) admit(ctx context.Context, client *fair.Request, size int64) (counted int64, err error) {
	if counted, err = n.reserve.admit(ctx, client, size); err != nil {
		return 0, err
	}
	full := n.disk.full()
	if full != nil {
		for first := time.Now(); full != nil && n.AwaitRoom(ctx, first); {
			full = n.disk.full()
		}
	}
	switch {
	case full != nil:
		err = fmt.Errorf("%w: %w", live.ErrDiskFull, full)
	case n.live.View().CutOff:
		err = errCutOff
	default:
		return counted, nil
	}
	n.reserve.done(counted)
	return 0, err
}

// replicate implements both Propose (early is false) and Commit (early is true).
func (n *Node) replicate(ctx context.Context, cmd []byte, early bool) (statemachine.Result, error) {
	if err := n.checkCommand(ctx, cmd); err != nil {
		return nil, err
	}
	client := fair.RequestOf(ctx)
	if client == nil { // the server limits the memory of its clients' requests before it receives them
		size := int64(len(cmd)) + ProposalOverhead
		defer n.pending.Add(-size)
		if n.pending.Add(size) > n.cfg.MaxPendingBytes && !early { // Commit is exempt: waiting proposals may use up the limit
			return nil, live.ErrOverloaded
		}
	}
	// Wait for disk space before the backlog. Otherwise the commands that free space would queue behind this one.
	counted, err := n.admit(ctx, client, int64(len(cmd)))
	if err != nil {
		return nil, err
	}
	defer n.reserve.done(counted)
	term, _ := ctx.Value(termKey{n}).(uint64)
	for {
		var share fair.Share
		if !early {
			if err := n.backlog.admit(ctx, client, len(cmd), &share); err != nil {
				return nil, err
			}
		}
		result, err := n.proposeOnce(ctx, term, cmd, early)
		if !early {
			n.releaseShare(client, share, err)
		}
		if errors.Is(err, errGivenUp) {
			return nil, n.backlog.notProposed(ctx)
		}
		// Retry only if the leader has rejected the command, which then was certainly not applied. Don't retry if the
		// caller has tied the command to one term: a rejection means that the leadership has moved.
		if !errors.Is(err, errRejected) || ctx.Err() != nil || term != 0 {
			return result, live.WithContext(ctx, err)
		}
	}
}

// errRejected is the error of a proposal that the leader did not add to its log. The command
// was not applied and never will be.
var errRejected = fmt.Errorf("%w: leadership moved", live.ErrNotLeader)

// releaseShare frees the in-flight capacity that a proposal has reserved. err is the proposal's error.
func (n *Node) releaseShare(client *fair.Request, share fair.Share, err error) {
	if !errors.Is(err, live.ErrUnknownOutcome) {
		n.backlog.release(client, share, err)
		return
	}
	// The command is probably in the log, so keep its capacity reserved until it is applied. Otherwise a client with
	// short deadlines could fill the log.
	n.call(func() { // on the event loop, Go can't race with Close
		n.live.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, maxBacklog)
			defer cancel()
			if _, readErr := n.ReadIndex(ctx); readErr == nil {
				err = nil // the command is applied, or lost
			}
			n.backlog.release(client, share, err)
		})
	})
}

// proposeOnce proposes a command that has passed admission control, and waits for the result.
func (n *Node) proposeOnce(ctx context.Context, term uint64, cmd []byte, early bool) (statemachine.Result, error) {
	p, ok := n.spareProposals.Get().(*proposal)
	if !ok {
		p = &proposal{done: make(chan struct{}, 1)}
	}
	p.cmd, p.term, p.early, p.traced = cmd, term, early, n.tracer.request(ctx)
	if !n.in.put(func(in *inputs) { in.proposals = append(in.proposals, p) }) {
		return nil, n.live.StoppedErr()
	}
	// The event loop, the applier or closeAll finishes the proposal, unless a stalled disk
	// blocks them.
	if n.callbacks.awaitRequest(ctx, p.done) {
		result, err := p.result, p.err
		*p = proposal{done: p.done} // nobody uses p after Finish
		n.spareProposals.Put(p)
		return result, err
	}
	// Don't return p to the pool. The event loop or the applier may still use p, and its late result would reach
	// another caller.
	//
	// Only the event loop knows whether the command has left this node, so wait for its verdict. Without a verdict
	// the outcome is unknown.
	var timeout time.Duration
	if n.ended.Err() == nil {
		n.call(func() { n.cancelProposal(p) })
		timeout = n.live.ElectionTimeout
	}
	result, err := p.unfinished(timeout)
	if err != nil && n.callbacks.inApplier() {
		if errors.Is(err, live.ErrUnknownOutcome) {
			return nil, fmt.Errorf("%w: %w", err, live.ErrInApplier)
		}
		return nil, live.ErrInApplier
	}
	return result, err
}

// unfinished waits for p's result, and returns ErrUnknownOutcome if no result arrives
// within timeout.
func (p *proposal) unfinished(timeout time.Duration) (statemachine.Result, error) {
	select {
	case <-p.done:
		return p.result, p.err
	default:
	}
	select {
	case <-p.done:
		return p.result, p.err
	case <-time.After(timeout):
		return nil, live.ErrUnknownOutcome
	}
}

// errGivenUp is the error of a proposal whose context ended before the command was proposed.
var errGivenUp = errors.New("the request ended before the command was proposed")

// propose passes commands to the member. It is called on the event loop.
func (n *Node) propose(ps []*proposal) {
	if len(ps) == 0 {
		return
	}
	if !n.m.InCluster() {
		for _, p := range ps {
			p.Finish(nil, live.ErrNotMember)
		}
		return
	}
	for _, p := range ps {
		switch {
		case p.canceled:
		case p.term != 0:
			p.seq = n.m.ProposeInTerm(p.term, p.cmd)
		default:
			p.seq = n.m.Propose(p.cmd)
		}
		if p.early && p.seq != 0 {
			n.preview.expectCommit(p.seq)
		}
	}
	// Register the proposals before Raft's output is next processed, so that no command is applied before its waiter
	// exists.
	n.waiters.add(ps)
	for _, p := range ps {
		if p.canceled {
			p.Finish(nil, errGivenUp)
		}
	}
}

// cancelProposal finishes a proposal whose context has ended. It is called on the event loop.
func (n *Node) cancelProposal(p *proposal) {
	if p.seq == 0 {
		p.canceled = true // propose has not got p yet and will finish it, or p is finished already
		return
	}
	if n.waiters.get(p.seq) != p {
		return // p is finished, or the applier is about to finish it
	}
	// Canceling succeeds only if the replica has not yet proposed or forwarded the command. Otherwise it may still be
	// applied.
	if n.m.CancelProposal(p.seq) {
		n.waiters.take(p.seq)
		p.Finish(nil, errGivenUp)
		return
	}
	// The applier may have taken p since the check above. Only the goroutine that takes p may finish it.
	if n.waiters.take(p.seq) == p {
		p.Finish(nil, live.ErrUnknownOutcome)
	}
}

// waiters holds the unfinished proposals of this node.
type waiters struct {
	mu    sync.Mutex
	bySeq map[uint64]*proposal
}

// add adds the proposals that were assigned a sequence number.
func (w *waiters) add(ps []*proposal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range ps {
		if p.seq != 0 {
			w.bySeq[p.seq] = p
		}
	}
}

func (w *waiters) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.bySeq)
}

func (w *waiters) get(seq uint64) *proposal {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.bySeq[seq]
}

// take removes and returns the proposal with the given number, or returns nil if there is
// none. The caller must finish the proposal.
func (w *waiters) take(seq uint64) *proposal {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.bySeq[seq]
	delete(w.bySeq, seq)
	return p
}

// drain removes and returns all proposals.
func (w *waiters) drain() []*proposal {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := slices.Collect(maps.Values(w.bySeq))
	clear(w.bySeq)
	return out
}
