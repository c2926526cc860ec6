package typed

import (
	"errors"
	"slices"

	"github.com/musterhq/muster"
)

// Errors of this package. Compare them with errors.Is.
var (
	// ErrRejected means that the apply function returned an error for the command. The error
	// that [Replica.Submit] returns has the text of that error, and wraps it.
	//
	// A repeated command gets a copy of the first error. The copy holds only the texts of that error
	// and of the errors that it wraps. So errors.Is matches any error with one of these texts, and
	// errors.As finds nothing.
	ErrRejected = errors.New("command rejected")

	// ErrUnknownCommand is for the apply function to return, before it changes the state, for a
	// command that it doesn't know. If a member with a later application version has submitted
	// the command, this member stops, because other members may have applied the command.
	// Otherwise the command is rejected.
	ErrUnknownCommand = errors.New("unknown command")

	// ErrPanicked means that the apply function panicked. The members log the stack and continue
	// with the state as the function left it, because a command that stopped one member would stop
	// all, at every start. If a member with a later application version has submitted the command,
	// this member stops instead. Such an error is also an ErrRejected.
	ErrPanicked = errors.New("the apply function panicked")

	// ErrKeyReused means that the idempotency key was used for a different command before. The
	// command was not applied.
	ErrKeyReused = errors.New("the idempotency key was used for a different command")

	// ErrResultLost means that the command was applied once, but its result or rejection is not
	// available: it can't be encoded, or it was dropped because of [Options.MaxResultBytes].
	ErrResultLost = errors.New("the command was applied, but its result is lost")
)

// rejection is an error of the apply function.
type rejection struct {
	err   error    // nil in a copy
	texts []string // of err, and then of all errors that err wraps
}

// maxTexts limits the number of wrapped errors that a rejection records.
const maxTexts = 16

func newRejection(err error) *rejection {
	r := &rejection{err: err}
	r.record(err)
	return r
}

func (r *rejection) record(err error) {
	if err == nil || len(r.texts) == maxTexts {
		return
	}
	r.texts = append(r.texts, err.Error())
	r.record(errors.Unwrap(err))
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range joined.Unwrap() {
			r.record(e)
		}
	}
}

func (r *rejection) Error() string { return r.texts[0] }

func (r *rejection) Unwrap() error { return r.err }

// Is compares texts if r is a copy, because an error has no other identity that is the same in
// another process. An application's error may have the same text as one of muster's by chance.
func (r *rejection) Is(target error) bool {
	if target == ErrRejected {
		return true
	}
	return r.err == nil && slices.Contains(r.texts, target.Error()) && !slices.Contains(nodeErrors, target)
}

// nodeErrors are the errors of muster that a submission may return.
var nodeErrors = []error{
	muster.ErrUnknownOutcome, muster.ErrNotLeader, muster.ErrOverloaded, muster.ErrDiskFull, muster.ErrNotMember,
	muster.ErrRefused, muster.ErrStopped, muster.ErrTooLarge, muster.ErrConfig,
}
