package node

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// The [reserve] keeps room for one copy of the state besides the state machine's files and the newest snapshot. Three
// steps need that room: taking a snapshot, receiving one, and restoring the state machine from one. The functions in this
// file make those steps take turns on a small disk, and first delete the snapshots that are no longer needed.

// hasRoom reports whether the disk has room for the given number of bytes plus half of its margin. It returns true if
// the free space is unknown.
func (n *Node) hasRoom(bytes int64) bool {
	free, total, err := n.cfg.DiskSpace()
	return err != nil || total <= 0 || free >= bytes+ballast.Margin(total)/2
}

// machineBytes returns the disk space that the state machine's files take. It is 0 for a state in memory.
func (n *Node) machineBytes() int64 { return fsys.TreeBytes(n.cfg.Dir.FS(), n.cfg.Dir.MachinePath()) }

// pruneAfter calls release on the event loop, and then deletes the older snapshots that are not in use.
func (n *Node) pruneAfter(release func()) error {
	if _, err := onLoop(n.ctx, n, func() struct{} { release(); return struct{}{} }); err != nil {
		return err
	}
	return n.cfg.Disk.Snapshots.Prune(1)
}

// makeRoomToTake implements member.Config.BeforeSnapshot.
func (n *Node) makeRoomToTake() error {
	store := n.cfg.Disk.Snapshots
	mustWait := func() bool {
		toCome, _ := n.streams.incoming()
		if d := n.reserve.measure(); n.hasRoom(d.Needed - d.Margin + toCome) {
			return false
		}
		_, others := store.Space()
		return others > 0
	}
	if !mustWait() {
		return nil
	}
	if err := n.pruneAfter(n.m.Snapshots.UseNewest); err != nil || !mustWait() {
		return err
	}
	// A member that catches up from the log would otherwise keep the files of an interrupted transfer for ever.
	if err := store.DiscardPartial(); err != nil || !mustWait() {
		return err
	}
	return member.ErrCaptureBusy // until the transfer or the backup of another snapshot has ended
}

// makeRoomToReceive implements snapshot.Store.BeforeReceive.
func (n *Node) makeRoomToReceive(bytes int64) error {
	newest := n.cfg.Disk.Snapshots.Newest()
	if newest == nil || n.hasRoom(bytes+2*max(newest.Size(), n.machineBytes())) {
		return nil
	}
	if err := n.pruneAfter(n.m.Snapshots.UseNewest); err != nil {
		return err
	}
	_, arriving := n.streams.incoming() // the previous snapshot may not have reached the event loop yet
	busy, err := onLoop(n.ctx, n, n.m.Snapshots.PrepareToReceive)
	if busy || arriving {
		return fmt.Errorf("%w: the disk has no room for this one until the other is finished", snapshot.ErrBusy)
	}
	return err
}

// mustFreeToRestore reports whether the older snapshots must be deleted before the state machine is restored from snap.
// Restore writes a second copy of the state, whose size is only a guess.
//
// It returns false for a state in memory: Restore writes no files then, and if snap can't be loaded, the older snapshot
// is the member's only copy of its state. A state machine on disk still has its own files in that case.
func (n *Node) mustFreeToRestore(snap *snapshot.Snapshot) bool {
	files := n.machineBytes()
	return files > 0 && !n.hasRoom(2*max(snap.Size(), files))
}

// makeRoomToRestore runs on the applier before it restores the state machine from snap. By then snap is verified and
// durable, and the log begins after it, so no start needs an older snapshot.
func (n *Node) makeRoomToRestore(snap *snapshot.Snapshot) error {
	if !n.mustFreeToRestore(snap) {
		return nil
	}
	store := n.cfg.Disk.Snapshots
	return n.cfg.Room.Retry(func() error {
		if err := errors.Join(n.pruneAfter(n.m.Snapshots.ReleaseReplaced), store.DiscardPartial()); err != nil {
			return err
		}
		// A failed Restore stops the node, so wait for the space of a snapshot that is still being written or read.
		if _, others := store.Space(); others > 0 && !n.hasRoom(max(snap.Size(), n.machineBytes())) {
			return fmt.Errorf("restore the snapshot at index %d while an older one is in use: %w", snap.Index, fsys.ErrFull)
		}
		return nil
	})
}

// newMember calls member.New, which finishes an interrupted installation of a snapshot.
func (n *Node) newMember() (*member.Member, error) {
	store := n.cfg.Disk.Snapshots
	snap := store.Newest()
	restores := snap != nil && n.cfg.Disk.Opened < snap.Index // package repair has then verified snap
	if restores && n.mustFreeToRestore(snap) {
		if err := errors.Join(store.Prune(1), store.DiscardPartial()); err != nil {
			return nil, err
		}
	}
	m, err := member.New(n.cfg.Config, (*runtime)(n))
	if restores && fsys.IsFull(err) {
		_ = store.Prune(1) // make room for the next start; the estimate misses files outside the machine's directory
	}
	return m, err
}
