package cmdline

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

func TestHeapGrowthFollowsTheLoadAndThePointers(t *testing.T) {
	for name, c := range map[string]struct {
		heap
		want int
	}{
		"idle":                      {heap{live: 20e6, scanned: 9e6, rate: 1e3}, minPercent},
		"a light load":              {heap{live: 20e6, scanned: 9e6, rate: 1e6}, 45},
		"four times the load":       {heap{live: 20e6, scanned: 9e6, rate: 4e6}, 90},
		"four times the pointers":   {heap{live: 20e6, scanned: 36e6, rate: 1e6}, 90},
		"a full cache":              {heap{live: 120e6, scanned: 9e6, rate: 16e6}, 30},
		"a flood":                   {heap{live: 8 << 20, scanned: 9e6, rate: 1e9}, 400},
		"a flood with a large heap": {heap{live: 500e6, scanned: 300e6, rate: 1e9}, 100},
	} {
		if got := gcPercent(c.heap); got != c.want {
			t.Errorf("%s: GOGC is %d, want %d", name, got, c.want)
		}
	}
}

func TestIdleProcessReturnsTheMemoryOfABurst(t *testing.T) {
	defer debug.SetGCPercent(100)
	TuneGC(t.Context())
	burst := make([]byte, 256<<20)
	runtime.GC()
	runtime.KeepAlive(burst)
	eventually.NoError(t, "the memory is returned", func() error {
		var m runtime.MemStats
		if runtime.ReadMemStats(&m); m.HeapSys-m.HeapReleased > 64<<20 {
			return fmt.Errorf("the heap holds %d bytes", m.HeapSys-m.HeapReleased)
		}
		return nil
	})
}

// A release costs a collection, and page faults when the memory is used again.
func TestMemoryIsReleasedTwiceAfterABurstAndNeverAtASteadyLoad(t *testing.T) {
	for name, c := range map[string]struct {
		first, later float64 // rates
		want         []int   // seconds
	}{
		"a heavy load":                {100e6, 60e6, nil},
		"the end of a light load":     {1e6, 0, nil},
		"a burst":                     {100e6, 0, []int{10, 41}},
		"a burst during a light load": {100e6, 1e6, []int{10, 41}},
	} {
		var b burstDetector
		var got []int
		for second := range 300 {
			h := heap{at: time.Unix(int64(second), 0), rate: c.later}
			if second < 10 {
				h.rate = c.first
			}
			if b.releaseIsDue(h) {
				got = append(got, second)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: released after %v seconds, want %v", name, got, c.want)
		}
	}
}
