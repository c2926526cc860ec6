// Package ramdisk moves the temporary files of quick tests into memory.
//
// Tests that run whole nodes spend half their time in fsync, and on a busy machine a slow fsync triggers unexpected
// elections. These tests don't need a real disk, because power loss is tested with package crashfs. Setting TEST_DEEP
// makes them use one anyway.
package ramdisk

import (
	"os"

	"github.com/musterhq/muster/internal/testkit/depth"
)

const (
	dir = "/dev/shm"
	// minFree is the free space required in dir. Containers often provide only 64 MiB.
	minFree = 4 << 30
)

// Use points TMPDIR at a file system in memory, if the machine has one. It does nothing if TEST_DEEP or TMPDIR is set.
// TestMain calls it.
func Use() {
	if !depth.Full() && os.Getenv("TMPDIR") == "" && usable(dir) {
		_ = os.Setenv("TMPDIR", dir) // fails only for an invalid name
	}
}
