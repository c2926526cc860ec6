package muster

import (
	"context"
	"math"
	"path/filepath"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/storage/fsys"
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

// maxSegmentBytes is the size of a segment of the log on a large disk.
const maxSegmentBytes = 64 << 20

// logLimit returns a limit in bytes for both a log segment and the entries between two snapshots. The limit is 1/32 of
// the disk, so that the whole log, which can reach three times the limit, takes about a tenth of the disk.
func logLimit(cfg Config, fs fsys.FS) int64 {
	var total int64
	if cfg.DiskSpace != nil {
		_, total, _ = cfg.DiskSpace()
	}
	for dir := cfg.DataDir; cfg.DiskSpace == nil; dir = filepath.Dir(dir) { // the directory may not exist yet
		if u, err := fs.Usage(dir); err == nil || dir == filepath.Dir(dir) {
			total = int64(min(u.Total, math.MaxInt64))
			break
		}
	}
	if total <= 0 {
		return math.MaxInt64
	}
	return max(total/32, 256<<10)
}
