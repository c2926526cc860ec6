// Package statemachine defines the interface between muster and a replicated
// state machine.
//
// A program that embeds muster implements [Machine], which keeps its state on
// disk, or [Memory], which keeps it in memory (see [InMemory]), and passes it
// to muster.Start. Every member applies the same committed commands in the same
// order, so a state machine must be deterministic.
package statemachine

import (
	"errors"
	"time"
)

// ErrUnsavable means that the current state can't be written, but a later state may be. If Checkpoint or Save returns
// an error that wraps it, the node does not stop. It keeps its log, reports the error in Node.Why, and retries after a
// second. Later retries are spaced so that they use at most about 5% of the time. If Hash returns such an error, the
// member skips that round of comparing its state with the other members.
var ErrUnsavable = errors.New("the state can't be saved")

// Entry is one committed command.
type Entry struct {
	Index   uint64 // index of the Raft entry that contains the command; several commands may share one
	Term    uint64 // term of that Raft entry; equal on all members
	Command []byte // as proposed; must not be modified, nor used after Apply returns
	Wanted  bool   // a caller on this member waits for the result; must not influence the state
}

// Result is the result of a command. Only the member on which the command was
// proposed returns it to the caller. It is never sent over the network, so it
// may be any value.
type Result any

// Machine is a replicated state machine. To write one, embed [Base] and implement Open, Apply,
// Checkpoint, Restore and Close.
//
// One goroutine calls its methods: Open first, Close last, and in between
// Apply, Checkpoint and Restore one at a time. Durable and the methods of the
// optional interfaces may be called concurrently. If the program reads the
// state directly, the machine has to synchronise those reads with Apply.
//
// The methods must not wait for their own node: Propose, ReadIndex and the other calls that
// would wait for the state machine return ErrInCallback of package muster.
//
// An error from any method except Open stops the node, because a command that
// failed can't be skipped. See [ErrDamaged] and [ErrUnsavable] for special cases.
type Machine interface {
	// Open loads the state from dir, an existing directory that only the
	// machine uses. It returns the index up to which all entries are part of
	// the state, or 0 if the state is empty.
	Open(dir string) (applied uint64, err error)

	// Apply applies the commands of whole Raft entries in order, and returns one result per entry. The indexes are
	// higher than any applied before. The machine must store the new applied index (through) atomically with the
	// commands' effects; it is at least the Index of the last entry. The slice is empty if the committed entries held
	// no commands. Apply need not sync to disk: after a crash, the log is replayed from the index that Open returns.
	Apply(through uint64, entries []Entry) ([]Result, error)

	// Checkpoint writes a copy of the state, as of the last Apply, to dir, an
	// existing empty directory. It may create subdirectories, and hard links to
	// files that never change. The files must not change afterwards. Checkpoint
	// need not sync them, because the caller does.
	Checkpoint(dir string) error

	// Restore replaces the whole state by the checkpoint in dir, which may come
	// from another member. When it returns, the new state must be durable. The
	// machine must not change dir, but may create hard links to its files.
	// After a crash during Restore, the machine may hold the old state, the new
	// one, or one for which Open returns an index below that of the checkpoint.
	// Restore is then called again.
	Restore(dir string, through uint64) error

	// Close releases the machine's files and other resources.
	Close() error

	// Durable returns the index up to which the state would survive a power failure; 0 is always valid. A node never
	// calls it, so most machines inherit it from [Base]. Implement it to let package mustertest check the machine's
	// syncs.
	Durable() (uint64, error)
}

// Base is embedded in a [Machine], which then need not implement Durable:
//
//	type store struct {
//		statemachine.Base
//		db *bolt.DB
//	}
type Base struct{}

// Durable returns 0.
func (Base) Durable() (uint64, error) { return 0, nil }

// Timekeeper is implemented by a [Machine] or [Memory] that keeps a replicated time, the latest timestamp in any
// applied command. Commands should get their timestamps from muster.Node.CommandTime. Node.Why warns if the replicated
// time is ahead of the clock.
type Timekeeper interface {
	// ReplicatedTime returns the latest time carried by any applied command, or the zero time if there is none. It may
	// be called from any goroutine, even during Apply, and must not block.
	ReplicatedTime() time.Time
}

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
