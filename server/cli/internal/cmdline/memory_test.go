package cmdline

import (
	"fmt"
	"math"
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/fstest"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

func TestCgroupLimit(t *testing.T) {
	for name, c := range map[string]struct {
		groups string
		files  map[string]string // below /sys/fs/cgroup
		want   MemoryLimit
	}{
		"not Linux": {},
		"container": {"0::/\n", map[string]string{"memory.max": "5000\n"}, 5000},
		"no limit":  {"0::/\n", map[string]string{"memory.max": "max\n", "memory.high": "max\n"}, 0},
		"service": {"0::/system.slice/muster.service\n", map[string]string{
			"system.slice/muster.service/memory.max": "5000\n", "system.slice/muster.service/memory.high": "4000\n",
		}, 4000},
		"lower limit of an ancestor": {"0::/a/b:c\n", map[string]string{"a/b:c/memory.max": "5000\n", "a/memory.max": "3000\n"}, 3000},
		"container with version 1": {"5:cpu,cpuacct:/x\n4:memory:/docker/1f\n0::/\n", map[string]string{
			"memory/memory.limit_in_bytes": "5000\n", "x/memory.max": "1\n",
		}, 5000},
		"hidden ancestor with version 1": {"4:memory:/ecs/task/1f\n", map[string]string{
			"memory/memory.limit_in_bytes": "9223372036854771712\n",
			"memory/memory.stat":           "cache 1\nhierarchical_memory_limit 3000\nhierarchical_memsw_limit 6000\n",
		}, 3000},
		"no limit with version 1":     {"4:memory:/\n", map[string]string{"memory/memory.limit_in_bytes": "9223372036854771712\n"}, 0},
		"group outside the namespace": {"0::/../other\n", map[string]string{"memory.max": "5000\n"}, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.groups)}}
		for file, text := range c.files {
			root["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := cgroupLimit(root); got != c.want {
			t.Errorf("%s: limit %d, want %d", name, got, c.want)
		}
	}
}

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
