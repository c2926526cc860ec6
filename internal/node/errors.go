package node

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// Package muster exports and documents these errors.
var (
	ErrUnknownOutcome = errors.New("outcome unknown: no answer in time")
	ErrNotLeader      = errors.New("no leader")
	ErrOverloaded     = errors.New("overloaded: too many requests are waiting")
	ErrDiskFull       = errors.New("the disk of this member is full: it takes no writes until there is room")
	ErrNotMember      = errors.New("not a member of a cluster yet")
	ErrRefused        = errors.New("refused")
	ErrStalled        = errors.New("the disk has stalled")
	ErrStopped        = errors.New("the node has stopped")
	ErrTooLarge       = errors.New("command too large")
	ErrUnreachable    = errors.New("member unreachable")
)

// RefusedError is an ErrRefused with the reason for the refusal.
type RefusedError struct {
	Code   string // stable snake_case name
	Reason string // one sentence that says why, and what to do about it
}

// Error implements error.
func (e *RefusedError) Error() string { return fmt.Sprintf("%v: %s", ErrRefused, e.Reason) }

// Unwrap returns ErrRefused.
func (e *RefusedError) Unwrap() error { return ErrRefused }

// RefusalCode returns Code. Callers that can't import this type can ask for an interface with
// this method.
func (e *RefusedError) RefusalCode() string { return e.Code }

// AnswerError is the error that the Answer function of another member returned.
type AnswerError struct {
	From cluster.NodeID
	Text string
}

// Error implements error.
func (e *AnswerError) Error() string { return fmt.Sprintf("%s answers: %s", e.From, e.Text) }
