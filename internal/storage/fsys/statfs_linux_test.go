package fsys

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestSpaceIsCountedInFragments(t *testing.T) {
	for _, s := range []unix.Statfs_t{{Bsize: 1 << 20, Frsize: 4096}, {Bsize: 4096}} {
		s.Blocks, s.Bfree, s.Bavail = 10, 3, 2
		if got, want := usageOf(&s), (Usage{Free: 2 * 4096, Total: 10 * 4096}); got != want {
			t.Errorf("Bsize %d, Frsize %d: got %+v, want %+v", s.Bsize, s.Frsize, got, want)
		}
	}
}
