package statemachine

import "errors"

// ErrDamaged means that files of a state machine or of a checkpoint are damaged or missing.
// Any method of a [Machine] may return an error that wraps it.
//
// If Open does, the node moves the machine's files aside, calls Open again with an empty
// directory, and rebuilds the state from a snapshot and the log. If another method does, the
// node stops, and its next start rebuilds the state.
var ErrDamaged = errors.New("damaged state")

// Verifier is implemented by machines that can tell whether their files are intact. A node
// has its own checksums of each checkpoint, but they can't reveal damage that is older than
// the checkpoint.
//
// The methods are called from any goroutine, concurrently with all other methods. They return
// an error that wraps [ErrDamaged] if they find damage. Before reading n bytes they call
// pace(n), which may sleep. If pace returns an error, they return that error.
type Verifier interface {
	// Verify checks the files of the current state for damage.
	Verify(pace func(n int) error) error

	// VerifyCheckpoint checks that Restore(dir, through) would find a complete checkpoint. It only has to read the
	// listed files, whose paths are relative to dir. It must not modify dir. It may be called before Open.
	VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error

	// Damaged returns a channel that receives an error when the machine finds damage by
	// itself, for example while it serves a read. The channel may be nil.
	Damaged() <-chan error
}
