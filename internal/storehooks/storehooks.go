// Package storehooks defines the optional interfaces of a state machine that only muster's own store implements.
package storehooks

import (
	"context"
	"time"

	"github.com/musterhq/muster/statemachine"
)

// Previewer is implemented by machines that need to know commands before they are applied. That lets the server
// serve some requests while Apply is busy with a long command.
type Previewer interface {
	// Preview is called with the commands that this member has appended to its log. After a start, it is called with
	// the commands in the log that are not applied yet. entries replaces all previewed commands whose index is at
	// least first, and may be empty. The commands may not be committed yet, so they must not change the state.
	// Entry.Wanted is false.
	//
	// Preview is called before Apply gets the commands, from another goroutine, and possibly during Apply. It must
	// not block, and must not retain entries after it returns.
	Preview(first uint64, entries []statemachine.Entry)

	// PreviewGap tells the machine that its preview of indexes first through last may be incomplete or wrong. This
	// happens when the member receives a snapshot or can't read its log. The machine can't predict the effect of these
	// entries until it has applied or restored them all. If a later Preview call replaces part of that range, that part
	// is reliable again.
	//
	// PreviewGap is called from the same goroutine as Preview, and must not block.
	PreviewGap(first, last uint64)
}

// Preparer is implemented by machines that can do part of the work of the next
// Checkpoint in advance. Prepare is called before Checkpoint, from another
// goroutine, and possibly during Apply.
type Preparer interface {
	Prepare() error
}

// Sized is implemented by machines that can estimate their checkpoint size. It is meant for machines whose checkpoints
// share files with the live state, so that deleted data occupies disk space until the checkpoint is removed.
type Sized interface {
	// ImageBytes returns the approximate size of a checkpoint taken now.
	// settled is false if the state will soon shrink without further commands.
	// ImageBytes is called every few seconds from another goroutine, possibly
	// during Apply.
	ImageBytes() (size int64, settled bool)
}

// Copier is implemented by Sized machines whose checkpoints are copies if the file system has no hard links.
type Copier interface {
	Sized

	// CopiesFiles reports whether a checkpoint copies the whole state. The result doesn't change after Open.
	CopiesFiles() bool

	// BeginCheckpoint is called instead of Checkpoint if CopiesFiles is true. It returns as soon as later calls of
	// Apply can't change the checkpoint. finish is then called once, concurrently with Apply. It returns when the
	// checkpoint is complete, or soon after ctx has ended.
	BeginCheckpoint(dir string) (finish func(ctx context.Context) error, err error)
}

// Copying returns m as a Copier if its checkpoints are copies, and otherwise nil.
func Copying(m statemachine.Machine) Copier {
	if c, ok := m.(Copier); ok && c.CopiesFiles() {
		return c
	}
	return nil
}

// Waiter is implemented by machines that wait while the disk is full, instead
// of returning an error.
type Waiter interface {
	// WaitsForRoom returns the disk-full error if the machine is waiting for disk space, and nil otherwise. It may be
	// called at any time.
	WaitsForRoom() error

	// Interrupt makes all current and future waits return an error. It is
	// called before Close when the node is about to stop, possibly during any
	// other method.
	Interrupt()
}

// Jumper is implemented by machines whose clients rely on revisions that are never used twice.
type Jumper interface {
	// JumpCommand returns a command that raises the revision above any that the old cluster can have reached by now.
	// The result depends only on the state and the time.
	JumpCommand(now time.Time) []byte
}
