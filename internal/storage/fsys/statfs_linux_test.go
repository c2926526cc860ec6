package fsys

import (
	"testing"

	"golang.org/x/sys/unix"
)

// VirtualBox reports the same numbers of inodes whatever a shared folder holds.
func TestConstantNumbersOfInodesAreNoLimit(t *testing.T) {
	for s, want := range map[unix.Statfs_t]uint64{
		{Files: 1000, Ffree: 1000}:      0,
		{Files: 1000, Ffree: 1_000_000}: 0,
		{Files: 1000, Ffree: 999}:       1000,
	} {
		if got := usageOf(&s).Inodes; got != want {
			t.Errorf("%d of %d inodes are free: the limit is %d, want %d", s.Ffree, s.Files, got, want)
		}
	}
}

// A size of zero must not look like a full disk, on which a member would receive no snapshot.
func TestFileSystemWithoutASizeHasUnknownSpace(t *testing.T) {
	if u, err := OS.Usage("/proc"); !IsUnsupported(err) {
		t.Errorf("Usage returned %+v, %v", u, err)
	}
}

func TestSpaceIsCountedInFragments(t *testing.T) {
	for _, s := range []unix.Statfs_t{{Bsize: 1 << 20, Frsize: 4096}, {Bsize: 4096}} {
		s.Blocks, s.Bfree, s.Bavail = 10, 3, 2
		if got, want := usageOf(&s), (Usage{Free: 2 * 4096, Total: 10 * 4096}); got != want {
			t.Errorf("Bsize %d, Frsize %d: got %+v, want %+v", s.Bsize, s.Frsize, got, want)
		}
	}
}
