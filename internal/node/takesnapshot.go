package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wait"
)

// snapshotPoll is how often a caller checks whether its snapshot has been taken.
const snapshotPoll = 20 * time.Millisecond

// TakeSnapshot returns when the node's snapshot has everything that was applied before the call; see
// muster.Node.TakeSnapshot.
func (n *Node) TakeSnapshot(ctx context.Context) error {
	if err := n.checkCaller(ctx); err != nil {
		return err
	}
	if n.live.Applied.Load() == 0 {
		return live.ErrNotMember
	}
	// Use the commit index. The applied index may be too low, because Propose returns before the event loop learns that
	// its command is applied.
	index, err := onLoop(ctx, n, func() uint64 { _, committed := n.m.Indexes(); return committed })
	if err != nil {
		return err
	}
	for {
		_, err := n.awaitSnapshot(ctx, index, func(_ *snapshot.Snapshot, release func()) { release() })
		if err == nil {
			return n.cfg.Disk.Snapshots.Prune()
		}
		if !errors.Is(err, live.ErrDiskFull) {
			return err
		}
	}
}

// awaitSnapshot returns a snapshot at or after the given index, triggering a new one if necessary. It first passes the
// snapshot to the hold callback, which runs on the event loop and is responsible for releasing it.
//
// It returns ErrDiskFull if a snapshot attempt runs out of space, and the state machine's error if saving the state
// fails twice. Attempts that began before the call are ignored, because they saw an older state.
func (n *Node) awaitSnapshot(
	ctx context.Context, index uint64, hold func(snap *snapshot.Snapshot, release func()),
) (*snapshot.Snapshot, error) {
	seen, err := onLoop(ctx, n, func() uint64 { return n.m.Snapshots.Attempts() })
	if err != nil {
		return nil, err
	}
	type result struct {
		snap *snapshot.Snapshot
		err  error
	}
	var failedOnce bool
	poll := func() result {
		if attempt, err := n.m.Snapshots.LastResult(); attempt > seen {
			seen = attempt
			switch {
			case fsys.IsFull(err), errors.Is(err, snapshot.ErrNoSpace):
				return result{err: fmt.Errorf("%w: %w", live.ErrDiskFull, err)}
			case member.IsUnsavable(err) && failedOnce:
				return result{err: err}
			case member.IsUnsavable(err):
				failedOnce = true
			}
		}
		snap, release := n.m.Snapshots.Request(index)
		if snap != nil {
			hold(snap, release)
		}
		return result{snap: snap}
	}
	for {
		r, err := onLoop(ctx, n, poll)
		if err = cmp.Or(err, r.err); err != nil || r.snap != nil {
			return r.snap, err
		}
		if err := wait.Sleep(ctx, snapshotPoll); err != nil {
			return nil, err
		}
	}
}
