package startup

import (
	"math"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// logBytesWithoutData applies to members without data, such as witnesses. It is both their log file size and the
// maximum number of bytes logged between two snapshots.
const logBytesWithoutData = 1 << 20

// maxSegmentBytes is the size of a segment of the log on a large disk.
const maxSegmentBytes = 64 << 20

// logLimit returns a limit in bytes for both a log segment and the entries between two snapshots. The limit is 1/32 of
// the disk, so that the whole log, which can reach three times the limit, takes about a tenth of the disk.
func (c *Config) logLimit() int64 {
	var total int64
	if c.Node.DiskSpace != nil {
		_, total, _ = c.Node.DiskSpace()
	}
	for dir := c.DataDir; c.Node.DiskSpace == nil; dir = filepath.Dir(dir) { // the directory may not exist yet
		if u, err := c.FS.Usage(dir); !fsys.IsMissing(err) || dir == filepath.Dir(dir) {
			total = int64(min(u.Total, math.MaxInt64))
			break
		}
	}
	if total <= 0 {
		return math.MaxInt64
	}
	return max(total/32, 256<<10)
}

// diskSpace returns a function that asks the file system for the free and the total space of dir.
func diskSpace(dir *datadir.Dir) func() (free, total int64, err error) {
	return func() (free, total int64, err error) {
		u, err := dir.FS().Usage(dir.Path())
		return int64(min(u.Free, math.MaxInt64)), int64(min(u.Total, math.MaxInt64)), err
	}
}
