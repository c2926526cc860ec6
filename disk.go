package muster

import (
	"context"
	"math"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// TakeSnapshot takes a snapshot now, unless the last one has everything that is applied. It returns when the older
// snapshots are deleted, except those that are being sent. A node takes snapshots by itself; see
// [Config.SnapshotLogBytes]. TakeSnapshot is for a state machine whose snapshots keep files on disk that it has
// deleted. While the disk is full, it keeps trying.
//
// Errors: ErrNotMember, ErrInCallback, ErrStopped, those of the disk, and the error of ctx.
func (n *Node) TakeSnapshot(ctx context.Context) error { return n.node().TakeSnapshot(ctx) }

// maxSegmentBytes is the size of a segment of the log on a large disk.
const maxSegmentBytes = 64 << 20

// logLimit returns the most bytes that one segment of the log, and the log between two snapshots, should have. The log
// keeps up to three times as much, which is a tenth of the disk.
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
