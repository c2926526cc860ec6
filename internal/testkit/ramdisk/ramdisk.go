// Package ramdisk moves the temporary files of quick tests into memory.
//
// Tests that run whole nodes spend half of their time in fsync, and on a busy machine a slow
// fsync causes elections that they don't expect. None of them needs a real disk: power loss
// is tested on package crashfs. At full depth they use the real disk all the same.
package ramdisk

import (
	"os"

	"github.com/musterhq/muster/internal/testkit/depth"
)

const (
	dir = "/dev/shm"
	// minFree is the free space that dir must have. In a container it is often only 64 MiB.
	minFree = 4 << 30
)

// Use points TMPDIR at a file system in memory, if the machine has one. It does nothing if TEST_DEEP or TMPDIR is set.
// TestMain calls it.
func Use() {
	if !depth.Full() && os.Getenv("TMPDIR") == "" && usable(dir) {
		_ = os.Setenv("TMPDIR", dir) // fails only for an invalid name
	}
}
