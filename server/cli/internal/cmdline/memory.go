package cmdline

import (
	"math"
	"runtime/debug"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// MemoryLimit is the number of bytes that the process may use. Zero means no limit.
type MemoryLimit int64

// CgroupLimit returns the memory limit that Linux control groups set for this process,
// for example for a container or a systemd service. It reads the limit only once.
var CgroupLimit = sync.OnceValue(func() MemoryLimit {
	limit, _ := memlimit.FromCgroup() // zero if there is no limit, or if it can't be read
	return MemoryLimit(limit)
})

// ProcessLimit returns the lower of [CgroupLimit] and the GOMEMLIMIT with which the process
// was started. It must first be called before the program changes GOMEMLIMIT.
var ProcessLimit = sync.OnceValue(func() MemoryLimit { return CgroupLimit().atMost(debug.SetMemoryLimit(-1)) })

// atMost returns the lower of l and a value of GOMEMLIMIT.
func (l MemoryLimit) atMost(goLimit int64) MemoryLimit {
	if goLimit == math.MaxInt64 || l != 0 && int64(l) < goLimit {
		return l
	}
	return MemoryLimit(goLimit)
}

// CacheBytes returns the size of the store's cache: the usual size, but at most an eighth
// of the limit.
func (l MemoryLimit) CacheBytes(usual int64) int64 {
	if l == 0 {
		return usual
	}
	return max(min(usual, int64(l)/8), 1<<20)
}

// ResponseBytes returns the memory budget for large responses: a quarter of the limit. The garbage that they leave
// takes about another quarter, so half remains for the cache and everything else.
func (l MemoryLimit) ResponseBytes() int64 {
	if l == 0 {
		return 256 << 20
	}
	return max(int64(l)/4, 1<<20)
}

// GoLimit returns the default for GOMEMLIMIT, which keeps garbage from piling up during a run of large requests. The
// result leaves at least a quarter of l for memory that Go does not manage.
func (l MemoryLimit) GoLimit(cacheBytes, responseBytes int64) int64 {
	forRequests := max(1<<30, 2*min(responseBytes, math.MaxInt64/4))
	if l == 0 {
		return cacheBytes + forRequests
	}
	return min(cacheBytes+forRequests, int64(l)/4*3)
}
