package server

import (
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/statemachine"
)

// reservingNode wraps a node so that commands can use the reserved disk space when the disk is full.
type reservingNode struct {
	member
	reserve *space.Reserve
}

// Propose passes the command to the node, and retries on a full disk while reserved space is being released.
func (n reservingNode) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	return retryOnFullDisk(ctx, n.reserve, func() (statemachine.Result, error) { return n.member.Propose(ctx, command) })
}

// Commit wraps [private.Node.Commit], and retries on a full disk as Propose does.
func (n reservingNode) Commit(ctx context.Context, command []byte) (uint64, error) {
	return retryOnFullDisk(ctx, n.reserve, func() (uint64, error) { return n.member.Commit(ctx, command) })
}

// CommitAll wraps [private.Node.CommitAll], and retries on a full disk as Propose does.
func (n reservingNode) CommitAll(ctx context.Context, commands [][]byte) (uint64, error) {
	return retryOnFullDisk(ctx, n.reserve, func() (uint64, error) { return n.member.CommitAll(ctx, commands) })
}

func retryOnFullDisk[T any](ctx context.Context, r *space.Reserve, propose func() (T, error)) (T, error) {
	for first := time.Now(); ; {
		result, err := propose()
		if !errors.Is(err, muster.ErrDiskFull) || !r.AwaitRoom(ctx, first) {
			return result, err
		}
	}
}
