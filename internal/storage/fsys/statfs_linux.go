package fsys

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// blockSize returns the size of the blocks counted in s. It prefers Frsize because on Linux, Bsize is the optimal I/O
// size, which can be much larger, for example on virtiofs.
func blockSize(s *unix.Statfs_t) uint64 { return uint64(cmp.Or(s.Frsize, s.Bsize)) }
