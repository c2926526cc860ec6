package node

import (
	"context"
	"errors"
	"fmt"
)

// Package muster exports and documents these errors.
var (
	ErrUnknownOutcome = errors.New("outcome unknown: no answer in time")
	ErrNotLeader      = errors.New("no leader")
	ErrOverloaded     = errors.New("overloaded: too many requests are waiting")
	ErrDiskFull       = errors.New("the disk of this member is full: it takes no writes until there is room")
	ErrInCallback     = errors.New("this call is not allowed in a callback")
	ErrNotMember      = errors.New("not a member of a cluster yet")
	ErrRefused        = errors.New("refused")
	ErrStalled        = errors.New("the disk has stalled")
	ErrStopped        = errors.New("the node has stopped")
	ErrTooLarge       = errors.New("command too large")
	ErrUnreachable    = errors.New("member unreachable")
)

// withContext adds the error of ctx to err, if ctx has ended and err is not nil.
func withContext(ctx context.Context, err error) error {
	if ended := ctx.Err(); err != nil && ended != nil && !errors.Is(err, ended) {
		return fmt.Errorf("%w: %w", err, ended)
	}
	return err
}
