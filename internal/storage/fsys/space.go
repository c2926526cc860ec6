package fsys

import (
	"fmt"
	"syscall"
)

// CheckSpace returns an error that wraps ENOSPC if fewer than need bytes are free in
// dir. It returns nil if the free space is unknown.
func CheckSpace(dir string, need int64) error {
	u, err := OS.Usage(dir)
	if err != nil || u.Total == 0 || u.Free >= uint64(need) {
		return nil
	}
	return fmt.Errorf("%w: %d MiB are needed in %s, but only %d MiB are free", syscall.ENOSPC, need>>20+1, dir, u.Free>>20)
}
