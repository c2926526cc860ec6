package typed

import (
	"errors"

	"github.com/musterhq/muster"
)

// Errors of this package. Compare them with errors.Is.
var (
	// ErrRejected means that the apply function returned an error for the command. The error
	// that [Replica.Submit] returns has the text of that error, and wraps it.
	//
	// A command that is repeated with its key, or whose outcome reaches the member in a snapshot, gets a copy of
	// that error. errors.Is matches any error with the text of that error or of one that it wraps. errors.As finds
	// these errors too, up to 16 KiB each, unless they have a field that can't be encoded, such as an interface.
	ErrRejected = errors.New("command rejected")

	// ErrUnknownCommand is for the apply function to return, before it changes the state, for a
	// command that it doesn't know. The command is rejected. Only if a member with a later application version has
	// submitted and applied the command, this member stops, because their states would differ.
	ErrUnknownCommand = errors.New("unknown command")

	// ErrPanicked means that the apply function panicked. The members log the stack and continue
	// with the state as the function left it, because a command that stopped one member would stop
	// all, at every start. As with ErrUnknownCommand, this member stops only if a later application version
	// has changed the state differently. Such an error is also an ErrRejected.
	ErrPanicked = errors.New("the apply function panicked")

	// ErrKeyReused means that the idempotency key was used for a different command before. The
	// command was not applied.
	ErrKeyReused = errors.New("the idempotency key was used for a different command")

	// ErrResultLost means that the command was applied once, but its result or rejection is not
	// available: it can't be encoded, it has a field that this version lacks, or it was dropped
	// because of [Options.MaxResultBytes].
	ErrResultLost = errors.New("the command was applied, but its result is lost")
)

// nodeErrors are the errors of muster that a submission may return.
var nodeErrors = []error{
	muster.ErrUnknownOutcome, muster.ErrNotLeader, muster.ErrOverloaded, muster.ErrDiskFull, muster.ErrNotMember,
	muster.ErrRefused, muster.ErrStopped, muster.ErrTooLarge, muster.ErrConfig, muster.ErrTooFewCopies, muster.ErrWitness,
}
