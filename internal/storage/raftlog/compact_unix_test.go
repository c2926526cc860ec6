//go:build unix

package raftlog

import (
	"os"
	"runtime"
	"testing"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// sizedDisk is a file system of 100 GiB whose free space a test decides.
type sizedDisk struct {
	fsys.FS
	free func() uint64
}

func (d sizedDisk) Usage(string) (fsys.Usage, error) {
	return fsys.Usage{Free: d.free(), Total: 100 << 30}, nil
}

func TestSegmentsAreFreedInStepsUnlessThatDelaysCloseOrSpaceIsShort(t *testing.T) {
	for name, c := range map[string]struct {
		free            uint64
		closes, inSteps bool
	}{
		"plenty of space": {free: 50 << 30, inSteps: true},
		"little space":    {free: 3 << 30},
		"during Close":    {free: 50 << 30, closes: true},
	} {
		t.Run(name, func(t *testing.T) {
			var l *Log
			disk := sizedDisk{fsys.OS, func() uint64 {
				for c.closes && l.failure() == nil { // let Close begin before the first step
					runtime.Gosched()
				}
				return c.free
			}}
			l = withTwoSegments(t, t.TempDir(), Options{FS: disk}, 300<<10)
			f, err := os.Open(l.segments[0].path)
			must(t, err)
			defer f.Close()
			must(t, l.Compact(10))
			if c.closes {
				must(t, l.Close())
			}
			l.closing.Wait()
			info, err := f.Stat()
			must(t, err)
			if inSteps := info.Size() < 3000<<10; inSteps != c.inSteps {
				t.Errorf("the removed segment has %d bytes; freed in steps: %t, want %t", info.Size(), inSteps, c.inSteps)
			}
		})
	}
}
