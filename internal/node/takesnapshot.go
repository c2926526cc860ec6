package node

import (
	"context"

	"github.com/musterhq/muster/internal/wait"
)

// TakeSnapshot returns when the node's snapshot has everything that was applied before the call; see
// muster.Node.TakeSnapshot.
func (n *Node) TakeSnapshot(ctx context.Context) error {
	if err := n.checkCaller(ctx); err != nil {
		return err
	}
	applied := n.live.applied.Load()
	if applied == 0 {
		return ErrNotMember
	}
	for {
		taken, err := onLoop(ctx, n, func() bool {
			img, release := n.m.SnapshotFor(applied)
			if img != nil {
				release()
			}
			return img != nil
		})
		if taken {
			return n.cfg.Disk.Snapshots.Prune(1)
		}
		if err == nil {
			err = wait.Sleep(ctx, snapshotPoll)
		}
		if err != nil {
			return err
		}
	}
}
