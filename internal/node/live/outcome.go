package live

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Package muster exports and documents these errors.
var (
	ErrUnknownOutcome = errors.New("outcome unknown: no answer in time")
	ErrApprovalHeld   = errors.New("only the leader knows of the approval until the node has joined and caught up")
	ErrNotLeader      = errors.New("no leader")
	ErrOverloaded     = errors.New("overloaded: too many requests are waiting")
	ErrDiskFull       = errors.New("the disk of this member is full: it takes no writes until there is room")
	ErrInCallback     = errors.New("this call is not allowed in a callback")
	ErrNotMember      = errors.New("not a member of a cluster yet")
	ErrRefused        = errors.New("refused")
	ErrSkipped        = errors.New("the command was skipped, because an earlier one has failed")
	ErrStalled        = errors.New("the disk has stalled")
	ErrStopped        = errors.New("the node has stopped")
	ErrTooLarge       = errors.New("command too large")
	ErrTooFewCopies   = errors.New("writes are refused while they would be on fewer disks than the policy's min-copies")
	ErrWitness        = errors.New("this node is a witness, and has no data")
	ErrUnreachable    = errors.New("member unreachable")
)

// WithContext adds the error of ctx to err, if ctx has ended and err is not nil.
func WithContext(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	cause := ctx.Err()
	if deadline, ok := ctx.Deadline(); ok && cause == nil && !time.Now().Before(deadline) {
		cause = context.DeadlineExceeded // the deadline of a connection may pass before ctx ends
	}
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// ErrInApplier is returned if the state machine calls a method that would wait for the state machine.
var ErrInApplier = fmt.Errorf("%w: the method waits for the state machine, so call it from another goroutine", ErrInCallback)
