package cmdline

import (
	"fmt"
	"math"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

func TestSizesFitTheLimit(t *testing.T) {
	for _, c := range []struct{ limit, cache, responses, goLimit int64 }{ // MiB
		{0, 128, 256, 1152}, {8192, 128, 2048, 4224}, {2048, 128, 512, 1152}, {1024, 128, 256, 768}, {256, 32, 64, 192}, {4, 1, 1, 3},
	} {
		l := MemoryLimit(c.limit << 20)
		cache, responses := l.CacheBytes(128<<20), l.ResponseBytes()
		if goLimit := l.GoLimit(cache, responses); cache>>20 != c.cache || responses>>20 != c.responses || goLimit>>20 != c.goLimit {
			t.Errorf("cache %d MiB, responses %d MiB and GOMEMLIMIT %d MiB, want %+v", cache>>20, responses>>20, goLimit>>20, c)
		}
	}
}

func TestTheLowerLimitCounts(t *testing.T) {
	for _, c := range []struct{ cgroup, goLimit, want int64 }{
		{0, math.MaxInt64, 0}, {100, math.MaxInt64, 100}, {0, 50, 50}, {100, 50, 50}, {100, 200, 100},
	} {
		if got := MemoryLimit(c.cgroup).atMost(c.goLimit); int64(got) != c.want {
			t.Errorf("got %d, want %+v", got, c)
		}
	}
}

func TestGOGCFollowsTheShareOfPointers(t *testing.T) {
	TuneGC(t.Context())
	expect := func(heap any, want uint64) {
		t.Helper()
		defer runtime.KeepAlive(heap)
		gogc := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		eventually.NoError(t, fmt.Sprintf("GOGC is about %d with a %T on the heap", want, heap), func() error {
			runtime.GC()
			time.Sleep(10 * time.Millisecond) // GOGC is set after the collection
			if metrics.Read(gogc); gogc[0].Value.Uint64() < want*4/5 || gogc[0].Value.Uint64() > want*5/4 {
				return fmt.Errorf("it is %d", gogc[0].Value.Uint64())
			}
			return nil
		})
	}
	expect(make([]byte, 64<<20), minPercent)
	expect(make([]*int, 8<<20), maxPercent)
}

// Large values have no pointers, but would cause a collection every few requests.
func TestGOGCRisesWithTheAllocationRate(t *testing.T) {
	for perSecond, want := range map[float64]int{
		1e6: minPercent, 2e6: 30, 10e6: 67, // light loads
		20e6: 33, 50e6: 33, 200e6: 60, 1e9: maxPercent,
	} {
		previous := heap{at: time.Now()}
		now := heap{at: previous.at.Add(time.Second), live: 100e6, scanned: 3e6, allocated: perSecond}
		if got := gcPercent(previous, now); got != want {
			t.Errorf("%g bytes a second: GOGC is %d, want %d", perSecond, got, want)
		}
	}
}

func TestASmallHeapMayTripleOnlyAtALightLoad(t *testing.T) {
	for perSecond, want := range map[float64]int{1e3: minPercent, 4e6: 200, 50e6: 100} {
		previous := heap{at: time.Now()}
		now := heap{at: previous.at.Add(time.Second), live: 20e6, scanned: 1e6, allocated: perSecond}
		if got := gcPercent(previous, now); got != want {
			t.Errorf("%g bytes a second: GOGC is %d, want %d", perSecond, got, want)
		}
	}
}
