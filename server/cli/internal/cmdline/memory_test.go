package cmdline

import (
	"math"
	"testing"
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
