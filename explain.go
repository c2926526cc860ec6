package muster

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/musterhq/muster/event"
)

// WaitError is the error of a call that has waited in vain for a cluster, a leader or a quorum. It adds the reasons of
// [Node.Why] to the error that says what became of the call.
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

// Explain wraps an error of waiting in a [*WaitError]. It returns err unchanged if err is nil, is another kind of
// error, or contains a WaitError already, and if the node has no reason to wait.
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
