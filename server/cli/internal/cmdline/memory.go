package cmdline

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// MemoryLimit is the number of bytes that the process may use. Zero means no limit.
type MemoryLimit int64

// CgroupLimit returns the memory limit that Linux control groups set for this process,
// for example for a container or a systemd service. It reads the limit only once.
var CgroupLimit = sync.OnceValue(func() MemoryLimit { return cgroupLimit(os.DirFS("/")) })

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

// cgroupLimit returns the lowest limit of the process's control group and its ancestors;
// see cgroups(7). A container may see only its own group, mounted in place of the root.
func cgroupLimit(root fs.FS) (lowest MemoryLimit) {
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has the file
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(rest, ":")
		mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if slices.Contains(strings.Split(controllers, ","), "memory") { // version 1
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes", "memory.stat"}
		} else if controllers != "" {
			continue
		}
		for dir := path.Join(mount, group); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			for _, file := range files {
				if l := readLimit(root, path.Join(dir, file)); l > 0 && (lowest == 0 || l < lowest) {
					lowest = l
				}
			}
		}
	}
	return lowest
}

// readLimit reads a memory limit from a cgroup file. In cgroup v1, memory.stat reports the lowest limit among the group
// and its ancestors, even ancestors hidden from a container.
func readLimit(root fs.FS, file string) MemoryLimit {
	b, _ := fs.ReadFile(root, file) // a missing file sets no limit
	text := string(b)
	if path.Base(file) == "memory.stat" {
		_, text, _ = strings.Cut(text, "hierarchical_memory_limit ")
		text, _, _ = strings.Cut(text, "\n")
	}
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil || n >= 1<<62 { // without a limit, version 2 has "max" and version 1 a huge number
		return 0
	}
	return MemoryLimit(n)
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
