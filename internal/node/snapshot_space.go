package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/units"
)

// snapshotReserve adapts the [reserve] to a program's own state machine. It keeps enough disk space to start and to take
// a snapshot, which is the only way to shorten the log. A member whose space gets tight takes its snapshots early.
type snapshotReserve struct {
	n *Node

	// The state machine's files are measured once for each snapshot, and at each check while the disk is nearly full.
	machineBytes atomic.Int64
	measuredAt   atomic.Uint64 // index of that snapshot
}

func (r *snapshotReserve) hooks() ballast.Hooks {
	return ballast.Hooks{
		Interval:   diskInterval,
		BallastDir: ballast.StartDir,
		Needs:      r.needs,
		Checked:    r.freeSpace,
		Why:        r.why,
		Exempt:     func(ctx context.Context) bool { return ctx.Value(reserveKey{}) != nil },
		Refuse: func(_ context.Context, size int64) error {
			return reserveError{r.n.reserve.state.Load().limiting.why(), size}
		},
	}
}

type reserveKey struct{}

// WithReserve returns a context whose commands may use the reserve; see muster.WithReserve.
func WithReserve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reserveKey{}, true)
}

// needs implements ballast.Hooks.Needs.
func (r *snapshotReserve) needs(s ballast.Space) ballast.Needs {
	disk, v := r.n.cfg.Disk, r.n.live.View()
	needs := ballast.Needs{Unsavable: member.IsUnsavable(v.SnapshotErr), Sending: r.n.streams.isSending()}
	margin, newest := s.Margin().Bytes, disk.Snapshots.Newest()
	if s.Free.Bytes+s.Held.Bytes < 1<<30 {
		needs.Start = ballast.Amount{Bytes: 2*ballast.StartBytes + min(r.n.reserve.largest.Load(), margin), Inodes: ballast.StartInodes}
	}
	var index uint64
	var saved int64
	if newest != nil {
		index, saved = newest.Index, newest.Size()
	}
	logged := disk.Log.Size()
	whole := saved
	exact := s.Free.Bytes < 8*(margin+saved+logged+r.machineBytes.Load()) // measuring is slow, so do it only on a filling disk
	if r.measuredAt.Swap(index) != index || exact {
		r.machineBytes.Store(r.n.machineBytes())
	}
	if exact {
		saved, needs.Begun = disk.Snapshots.Space()
		logged = disk.Log.BytesAfter(index)
	}
	if disk.Snapshots.Newest() != newest {
		return r.n.reserve.measure().Needs // the same commands may have counted both in the log and in the new snapshot
	}
	// The size of the next snapshot is a guess: a state may keep both a command and its result. After the correction
	// of a state that can't be saved, there must also be room for further commands.
	growth := 2 * logged
	if needs.Unsavable {
		growth += logged
	}
	needs.Work.Bytes = max(saved+growth, disk.Snapshots.AbortedBytes())
	// A member that falls behind receives a snapshot, which shares no files with its state, and then writes the new state
	// beside the old one. Assume that member's disk is as large as this one, because a member that is down can't be asked.
	if slices.ContainsFunc(v.Membership.Members, func(m cluster.Member) bool { return m.ID != v.Status.Self.ID && m.NodeRole.StoresData() }) {
		needs.Work.Bytes = max(needs.Work.Bytes, max(whole, r.machineBytes.Load())+logged)
	}
	return needs
}

// freeSpace implements ballast.Hooks.Checked. It begins a snapshot early enough for the commands to continue meanwhile.
func (r *snapshotReserve) freeSpace() {
	st := r.n.reserve.state.Load()
	own := st.own
	if !own.tight() {
		return
	}
	// A snapshot that doesn't fit would fill the disk for nothing, so try one only while commands are refused anyway.
	minBytes, urgent := max(own.Margin/2, own.spare()/3), own.short()
	if own.Available < own.Needed-own.Margin && !st.limiting.short() {
		minBytes, urgent = math.MaxInt64, false
	}
	r.n.call(func() { r.n.m.Snapshots.FreeSpace(minBytes, urgent) })
}

func (r *snapshotReserve) why() (out []event.Reason) {
	st := r.n.reserve.state.Load()
	if st != nil && st.own.short() {
		out = append(out, st.own.why())
	}
	if st != nil && st.limiting.short() && st.limiting.member.ID != st.own.member.ID {
		out = append(out, st.limiting.why())
	}
	return out
}

func (d diskRoom) why() event.Reason {
	explain := diagnose.DiskReserveSnapshot
	switch {
	case d.FewInodes:
		return diagnose.About(d.member.ID, "", diagnose.DiskReserveFewInodes(d.member.Name))
	case d.Unsavable:
		explain = diagnose.DiskReserveUnsavable
	case d.Sending:
		explain = diagnose.DiskReserveSending
	}
	return diagnose.About(d.member.ID, "", explain(d.member.Name, units.Bytes(d.Available), units.Bytes(d.Needed)))
}

// reserveError is the error of a command that would use the reserve.
type reserveError struct {
	why  event.Reason
	size int64
}

func (e reserveError) Error() string {
	return fmt.Sprintf("no disk space for a command of %s: %s; %s", units.Bytes(e.size), e.why.Text, e.why.WayOut)
}

func (reserveError) Unwrap() error { return live.ErrDiskFull }

// The reserve has room for one copy of the state besides the state machine's files and the newest snapshot. Three steps
// need that room: taking a snapshot, receiving one, and restoring the state machine from one. The functions below make
// those steps take turns on a small disk, and first delete the snapshots that are no longer needed.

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
	return n.cfg.Disk.Snapshots.Prune()
}

// makeRoomToTake implements member.Config.BeforeSnapshot.
func (n *Node) makeRoomToTake() error {
	store := n.cfg.Disk.Snapshots
	mustWait := func() bool {
		toCome, _ := n.streams.incoming()
		if n.hasRoom(n.reserve.measure().Work.Bytes + toCome) {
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
		if err := errors.Join(store.Prune(), store.DiscardPartial()); err != nil {
			return nil, err
		}
	}
	m, err := member.New(n.cfg.Config, runtime{n})
	if restores && fsys.IsFull(err) {
		_ = store.Prune() // make room for the next start; the estimate misses files outside the machine's directory
	}
	return m, err
}
