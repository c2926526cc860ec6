package statemachine

import (
	"context"
	"io"
)

// Capturer is implemented by machines that can capture their state much faster than they can
// write it, for example in a read transaction. The node then calls Capture instead of
// Checkpoint, and writes the snapshot while it applies further commands.
type Capturer interface {
	// Capture returns the state as of the last Apply. Later calls of Apply must not change the
	// result. Capture is called between two calls of Apply, so it should return quickly.
	//
	// The node closes the result before it calls Capture again, and before Restore and Close.
	Capture() (Captured, error)
}

// Captured is the state of a [Capturer] at one index. Its methods are called by one goroutine,
// concurrently with Apply.
type Captured interface {
	// Checkpoint writes the state to dir, as [Machine.Checkpoint] would have done at the time
	// of the capture. It is called at most once. It should return soon after ctx has ended.
	Checkpoint(ctx context.Context, dir string) error

	// Close releases the captured state.
	Close() error
}

// MemoryCapturer is a [Capturer] for a [Memory]. It suits a state that is cheap to copy, such
// as a copy-on-write tree, or a map whose values never change.
type MemoryCapturer interface {
	// Capture returns a copy of the state that later calls of Apply don't change. It is called
	// between two calls of Apply, so it should return quickly. The node saves the copy in another
	// goroutine, and has finished with it before it calls Capture again or Load.
	Capture() Saver
}

// Saver is a copy of the state of a [Memory].
type Saver interface {
	// Save writes the state in the format of [Memory.Save].
	Save(w io.Writer) error
}

// Hasher is implemented by a [Machine] or [Memory] to let members compare their states. All members hash their state at
// the same log index, and Node.Why reports any member whose hash differs. Members that support different features or
// application versions are not compared.
//
// Hashes also detect changes in Apply's behavior. A member saves its latest hashes, including one taken on close, and
// checks them when it replays its log. A new application version may hash differently, so after an upgrade a mismatch
// is only logged, unless the machine is a [Summarizer]. After a rollback, the hashes of the higher version are ignored.
// After a crash, the commands since the last saved hash are not checked.
type Hasher interface {
	// Hash returns a hash of the state as of the last Apply. Equal states must have equal hashes, whether they were
	// built by Apply or restored from a snapshot.
	//
	// No command is applied until Hash returns. A machine with a large state should therefore maintain its hash
	// incrementally, or implement Capture. If Capture returns a Hasher, the node hashes that instead, concurrently with
	// Apply.
	Hash() (uint64, error)
}
