package node

import "errors"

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
