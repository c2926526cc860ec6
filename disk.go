package muster

import (
	"context"

	"github.com/musterhq/muster/internal/node"
)

// TakeSnapshot takes a snapshot now, unless the newest snapshot already has all applied entries. It then deletes the
// older snapshots, except those that are being sent. While the disk is full, it keeps trying.
//
// The snapshot contains every command for which [Node.Propose] has returned a result on this member. TakeSnapshot needs
// no quorum. To include the commands that other members have acknowledged, call [Node.ReadIndex] first.
//
// Most programs don't need TakeSnapshot, because a node takes snapshots by itself; see [Config.SnapshotLogBytes]. It
// frees disk space if a snapshot holds links to files that the state machine has since deleted.
//
// Errors: ErrNotMember, ErrInCallback, ErrStopped, those of the disk, and the error of ctx. If two attempts, a second
// apart, fail with [statemachine.ErrUnsavable], TakeSnapshot returns the second error.
func (n *Node) TakeSnapshot(ctx context.Context) error {
	return n.Explain(n.node().TakeSnapshot(ctx))
}

// WithReserve returns a context that lets commands use the disk space that the members keep in reserve. Other commands
// get [ErrDiskFull] when only that space is left. Use the context for commands that delete data or correct a state that
// can't be saved, and for rare, small commands that must not wait. A command still fails if the disk is completely full.
//
// Deleting data helps only if the next snapshot is smaller. If the state is in a file that never shrinks, such as bbolt's,
// let Checkpoint write only the live data, as examples/bbolt does.
func WithReserve(ctx context.Context) context.Context { return node.WithReserve(ctx) }
