package typed

import (
	"errors"

	"github.com/musterhq/muster"
)

// Errors of this package. Compare them with errors.Is.
var (
	// ErrRejected means that the apply function returned an error for the command. The error that [Replica.Submit]
	// returns has the text of that error, and wraps it.
	//
	// If a command is retried with its idempotency key, or its outcome reaches the member in a snapshot, the caller
	// gets a decoded copy of the error. errors.Is then compares the text of the target with that of each error in the
	// original chain. errors.As also finds the errors in the chain, except those that exceed 16 KiB or have a field
	// that can't be encoded, such as an interface.
	ErrRejected = errors.New("command rejected")

	// ErrUnknownCommand is the error that the apply function should return, before it changes the state, for a command
	// that it doesn't know. The command is then rejected. But if a member with a later application version has
	// submitted and applied the command, this member stops, because their states would differ.
	ErrUnknownCommand = errors.New("unknown command")

	// ErrPanicked means that the apply function panicked. Such an error also matches ErrRejected. Each member logs the
	// stack and continues with whatever state the function left behind, because stopping would put the whole cluster in
	// a crash loop. As with ErrUnknownCommand, a member stops only if a newer application version has applied the
	// command differently.
	ErrPanicked = errors.New("the apply function panicked")

	// ErrKeyReused means that the idempotency key was used for a different command before. The
	// command was not applied.
	ErrKeyReused = errors.New("the idempotency key was used for a different command")

	// ErrTooManyKeys means that the idempotency key is new, and the cluster already remembers [Options.MaxKeys] keys.
	// The command was not applied. The error's text says when a key expires; the call may be repeated then.
	ErrTooManyKeys = errors.New("too many idempotency keys")

	// ErrResultLost means that the command was applied once, but its result or rejection is not
	// available: it can't be encoded, it has a field that this version lacks, or it was dropped
	// because of [Options.MaxResultBytes].
	ErrResultLost = errors.New("the command was applied, but its result is lost")
)

// nodeErrors are the errors of muster that a submission may return.
var nodeErrors = []error{
	muster.ErrUnknownOutcome, muster.ErrNotLeader, muster.ErrOverloaded, muster.ErrDiskFull, muster.ErrNotMember,
	muster.ErrRefused, muster.ErrStopped, muster.ErrTooLarge, muster.ErrConfig, muster.ErrTooFewCopies, muster.ErrWitness,
	muster.ErrStateDiffers,
}
