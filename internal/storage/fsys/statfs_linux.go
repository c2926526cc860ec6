package fsys

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// blockSize returns the unit of the block counts in s. On Linux, Bsize is the preferred size
// of a transfer, which can be much larger, for example on virtiofs.
func blockSize(s *unix.Statfs_t) uint64 { return uint64(cmp.Or(s.Frsize, s.Bsize)) }
