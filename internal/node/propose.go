package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/statemachine"
)

const (
	// ProposalOverhead is the number of bytes added to each command's size when the pending commands are totalled.
	ProposalOverhead = 64
	// maxBatchBytes limits the size of a batch of several commands, including their overhead. A batch that doesn't fit
	// into the log's cache would be read back from disk before it is applied.
	maxBatchBytes = raftlog.DefaultCacheBytes * 3 / 4
)

// outcomes counts the commands of a batch by outcome. The applied commands come first, followed by those whose outcome
// is unknown. The remaining commands were not applied and will not be.
type outcomes struct{ applied, unknown int }

// Propose replicates a command and returns the result of this member's state machine; see
// muster.Node.Propose.
func (n *Node) Propose(ctx context.Context, cmd []byte) (statemachine.Result, error) {
	var result [1]statemachine.Result
	_, err := n.replicate(ctx, [][]byte{cmd}, result[:], false)
	return result[0], err
}

// ProposeSome replicates a prefix of cmds as one batch; cmds must not be empty. The batch has as many commands as the
// cluster can apply promptly, and at least one. ProposeSome returns the results of the commands that were applied.
// After an error, unknown is the number of commands after those that may still be applied. The rest will not be.
//
// To keep commands in order, the caller must not propose the next batch before ProposeSome has returned, because the
// leader can't detect that an earlier batch was lost in transit.
func (n *Node) ProposeSome(ctx context.Context, cmds [][]byte) (results []statemachine.Result, unknown int, err error) {
	results = make([]statemachine.Result, n.batchLen(ctx, cmds))
	began := time.Now()
	o, err := n.replicate(ctx, cmds[:len(results)], results, false)
	n.backlog.noteBatch(len(results), time.Since(began))
	return results[:o.applied], o.unknown, err
}

// Commit replicates a batch of commands and returns the log index of the last, without waiting for the state machine;
// see private.Node.Commit.
func (n *Node) Commit(ctx context.Context, cmds ...[]byte) (uint64, error) {
	if n.callbacks.inApplier() { // the call would not block the applier, so no alarm would reveal it
		return 0, live.ErrInApplier
	}
	if len(cmds) == 0 {
		return 0, nil
	}
	var result [1]statemachine.Result
	_, err := n.replicate(ctx, cmds, result[:], true)
	index, _ := result[0].(uint64)
	return index, err
}

// batchLen returns how many of cmds go into the next batch. It keeps the batch small enough to be accepted whenever its
// commands would be accepted one by one.
func (n *Node) batchLen(ctx context.Context, cmds [][]byte) int {
	limit := min(maxBatchBytes, (n.cfg.MaxPendingBytes-n.pending.Load())/4, n.reserve.batchLimit())
	maxCost, maxCommands := n.backlog.batchLimit(ctx)
	cmds = cmds[:min(len(cmds), maxCommands)]
	size := 0
	for i, cmd := range cmds {
		size += len(cmd)
		if int64(size+(i+1)*ProposalOverhead) > limit || fair.CostOf(i+1, size) > maxCost || len(cmd) > n.cfg.MaxCommandBytes {
			return max(i, 1)
		}
	}
	return len(cmds)
}

// checkCommands returns the total size of cmds, or an error if they must not be proposed. It runs before the event loop
// sees them, so an error guarantees that they had no effect.
func (n *Node) checkCommands(ctx context.Context, cmds [][]byte) (size int, err error) {
	if err := n.checkRequest(ctx); err != nil {
		return 0, err
	}
	if err := n.CheckHasData(); err != nil {
		return 0, err
	}
	for _, cmd := range cmds {
		if len(cmd) > n.cfg.MaxCommandBytes {
			return 0, fmt.Errorf("%w: %d bytes, at most %d", live.ErrTooLarge, len(cmd), n.cfg.MaxCommandBytes)
		}
		size += len(cmd)
	}
	return size, nil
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

// replicate proposes a batch, and stores the result of each command in results. If commitOnly is true, it waits only
// until the batch is committed, and the only result is the log index of the last command. It returns the error of the
// first command without a result.
func (n *Node) replicate(
	ctx context.Context, cmds [][]byte, results []statemachine.Result, commitOnly bool,
) (outcomes, error) {
	size, err := n.checkCommands(ctx, cmds)
	if err != nil {
		return outcomes{}, err
	}
	client := fair.RequestOf(ctx)
	if client == nil { // the server limits the memory of its clients' requests before it receives them
		size := int64(size + len(cmds)*ProposalOverhead)
		defer n.pending.Add(-size)
		// Commit is exempt from the limit, because waiting proposals may have used it up.
		if n.pending.Add(size) > n.cfg.MaxPendingBytes && !commitOnly {
			return outcomes{}, live.ErrOverloaded
		}
	}
	// Wait for disk space before the backlog. Otherwise the commands that free space would queue behind this one.
	counted, err := n.admit(ctx, client, int64(size))
	if err != nil {
		return outcomes{}, err
	}
	defer n.reserve.done(counted)
	term, _ := ctx.Value(termKey{n}).(uint64)
	for {
		var share fair.Share
		if !commitOnly {
			if err := n.backlog.admit(ctx, client, len(cmds), size, &share); err != nil {
				return outcomes{}, err
			}
			share.Batch = len(cmds) > 1
		}
		o, err := n.proposeOnce(ctx, term, cmds, results, commitOnly)
		switch {
		case commitOnly:
		case o.unknown > 0:
			n.releaseWhenApplied(client, share, err)
		default:
			n.backlog.release(client, share, err)
		}
		if errors.Is(err, errGivenUp) {
			return o, n.backlog.notProposed(ctx)
		}
		// Retry only if the leader has rejected the command, which then was certainly not applied. Don't retry if the
		// caller has tied the command to one term: a rejection means that the leadership has moved.
		if !errors.Is(err, errRejected) || ctx.Err() != nil || term != 0 {
			return o, live.WithContext(ctx, err)
		}
		if o.applied > 0 {
			return o, nil // the rejected commands go into the caller's next batch
		}
	}
}

// errRejected is the error of a proposal that the leader did not add to its log. The command
// was not applied and never will be.
var errRejected = fmt.Errorf("%w: leadership moved", live.ErrNotLeader)

// These errors say why the outcome of a command is unknown.
var (
	errInSnapshot = fmt.Errorf("%w: this member has skipped to a snapshot, which may contain the command", live.ErrUnknownOutcome)
	errFewCopies  = fmt.Errorf("%w: the command may be on fewer disks than the policy's min-copies", live.ErrUnknownOutcome)
)

// releaseWhenApplied frees the in-flight capacity of a proposal whose outcome is unknown. The commands are probably in
// the log, so their capacity stays reserved until they are applied. Otherwise a client with short deadlines could fill
// the log.
func (n *Node) releaseWhenApplied(client *fair.Request, share fair.Share, err error) {
	n.call(func() { // on the event loop, Go can't race with Close
		n.live.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, maxBacklog)
			defer cancel()
			if _, readErr := n.ReadIndex(ctx); readErr == nil {
				err = nil // the commands are applied, or lost
			}
			n.backlog.release(client, share, err)
		})
	})
}

// proposeOnce proposes a batch that has passed admission control, and waits for the results.
func (n *Node) proposeOnce(
	ctx context.Context, term uint64, cmds [][]byte, results []statemachine.Result, commitOnly bool,
) (outcomes, error) {
	p, ok := n.spareProposals.Get().(*proposal)
	if !ok {
		p = &proposal{done: make(chan struct{}, 1)}
	}
	p.cmds, p.results = append(p.oneCmd[:0], cmds...), slices.Grow(p.oneResult[:0], len(results))
	p.term, p.commitOnly, p.traced = term, commitOnly, n.tracer.request(ctx)
	if !n.in.put(func(in *inputs) { in.proposals = append(in.proposals, p) }) {
		return outcomes{}, n.live.StoppedErr()
	}
	// The event loop, the applier or closeAll finishes the proposal, unless a stalled disk
	// blocks them.
	if n.callbacks.awaitRequest(ctx, p.done) {
		o, err := p.outcomes(results)
		*p = proposal{done: p.done} // no other goroutine uses a finished proposal
		n.spareProposals.Put(p)
		return o, err
	}
	// Don't return p to the pool. The event loop or the applier may still use p, and its late result would reach
	// another caller.
	//
	// Only the event loop knows whether the commands have left this node, so wait for it to finish p. If it doesn't do
	// so in time, the outcome is unknown.
	var timeout time.Duration
	if n.ended.Err() == nil {
		n.call(func() { n.cancelProposal(p) })
		timeout = n.live.ElectionTimeout
	}
	o, err := outcomes{unknown: len(cmds)}, live.ErrUnknownOutcome
	if receiveWithin(p.done, timeout) {
		o, err = p.outcomes(results)
	}
	if err != nil && n.callbacks.inApplier() {
		if o.unknown > 0 {
			return o, fmt.Errorf("%w: %w", err, live.ErrInApplier)
		}
		return o, live.ErrInApplier
	}
	return o, err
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
			p.refuse(live.ErrNotMember)
		}
		return
	}
	for _, p := range ps {
		switch {
		case p.canceled:
			continue
		case p.term != 0:
			p.first = n.m.ProposeInTerm(p.term, p.cmds...)
		default:
			p.first = n.m.Propose(p.cmds...)
		}
		if p.commitOnly {
			n.preview.expectCommit(p.first, p.first+uint64(len(p.cmds))-1)
		}
	}
	// Register the proposals before Raft's output is next processed, so that no command is applied before its waiter
	// exists.
	n.waiters.add(ps)
	for _, p := range ps {
		if p.canceled {
			p.refuse(errGivenUp)
		}
	}
}

// cancelProposal finishes a proposal whose context has ended. It is called on the event loop.
func (n *Node) cancelProposal(p *proposal) {
	if p.first == 0 {
		p.canceled = true // either propose will finish p when it receives it, or p is already finished
		return
	}
	// Canceling succeeds only if the replica has not yet proposed or forwarded the commands. Otherwise they may still
	// be applied.
	err := live.ErrUnknownOutcome
	if n.m.CancelProposal(p.first) {
		err = errGivenUp
	}
	n.waiters.failAll(p, err)
}
