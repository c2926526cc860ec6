package muster

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/musterhq/muster/event"
)

// WaitError is returned by a call that gave up waiting for a cluster, a leader or a quorum. It wraps the call's error
// and adds the reasons from [Node.Why].
type WaitError struct {
	Err     error          // matches ErrNotMember, ErrNotLeader, ErrUnknownOutcome, ErrTooFewCopies or a context's error
	Reasons []event.Reason // at the time of the failure; shared with other errors, so it must not be modified
}

// Error returns the text of Err, followed by the texts of the first three reasons.
func (e *WaitError) Error() string {
	var texts []string
	for _, r := range e.Reasons[:min(len(e.Reasons), 3)] {
		texts = append(texts, r.Text)
	}
	return e.Err.Error() + ": " + strings.Join(texts, "; ")
}

// Unwrap returns Err.
func (e *WaitError) Unwrap() error { return e.Err }

// Explain adds the reasons from [Node.Why] to a timeout, or to an error about a missing cluster, leader or quorum.
// The result is a [*WaitError]. Explain returns err unchanged if err is nil, is any other error or already contains a
// WaitError, or if there are no reasons.
//
// The methods of Node and [Authority] explain their errors themselves. Call Explain where your program waits for the
// cluster in another way, for example for a change of its state.
func (n *Node) Explain(err error) error {
	if err == nil {
		return nil
	}
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	_, explained := errors.AsType[*WaitError](err)
	waited := is(ErrNotMember, ErrNotLeader, ErrUnknownOutcome, ErrTooFewCopies, context.DeadlineExceeded, context.Canceled)
	hasCause := is(ErrRefused, ErrStopped, ErrInCallback, ErrDiskFull, ErrStateDiffers)
	if explained || !waited || hasCause {
		return err
	}
	if why := n.node().RecentWhy(); len(why) > 0 {
		return &WaitError{Err: err, Reasons: why}
	}
	return err
}
