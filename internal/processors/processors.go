// Package processors runs a lightly loaded server on one processor.
//
// A request passes through several goroutines, one after the other. At each step the Go scheduler wakes a thread for an
// idle processor, which finds no work and sleeps again. That doesn't happen while GOMAXPROCS is 1. It saves a tenth of
// a member's CPU time at 50 to 200 updates a second, and a sixth for one client's reads, with about the same p99.
package processors

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// The process is busy during an interval if it uses more than busyCPU, or if the timer at its end is more than maxDelay
// late. The delay reveals a process that would use more CPU time, but has to share its cores.
const (
	interval = 100 * time.Millisecond
	busyCPU  = interval / 2
	maxDelay = 5 * time.Millisecond

	quietIntervals = 10 // after so many intervals in a row that are not busy, the process uses one processor
)

// limiter switches a process between one processor and all.
type limiter struct {
	cpuTime func() time.Duration
	useOne  func() (previous int)
	useAll  func()

	quiet atomic.Int64 // number of intervals since the process was busy
	mu    sync.Mutex   // held during a switch
	all   atomic.Int64 // the previous GOMAXPROCS while it is lowered to 1; otherwise 0
}

var process = limiter{
	cpuTime: cpuTime,
	useOne:  func() int { return runtime.GOMAXPROCS(1) },
	useAll:  runtime.SetDefaultGOMAXPROCS,
}

// Adapt sets GOMAXPROCS to 1 while the process has little to do, and to its default otherwise, until ctx ends. Only a
// program that owns its process may call it. Except on Linux, it returns at once.
func Adapt(ctx context.Context) {
	if runtime.GOOS == "linux" && runtime.GOMAXPROCS(0) > 1 {
		process.run(ctx)
	}
}

// UseAll makes all processors available for at least a second. Call it before work that keeps a processor for many
// milliseconds, so that other requests don't wait for that work. If UseAll has to change GOMAXPROCS, it waits for a
// running garbage collection. It does nothing unless [Adapt] is running.
func UseAll() { process.busy() }

// BeforeBlocking lets other goroutines run first while the process uses one processor. Call it before a system call that
// waits for the disk. Such a call keeps its processor until the runtime notices the wait, which can take milliseconds.
func BeforeBlocking() {
	if process.all.Load() != 0 {
		runtime.Gosched()
	}
}

// Count returns the number of processors that the process uses when it is busy.
func Count() int {
	process.mu.Lock()
	defer process.mu.Unlock()
	return max(runtime.GOMAXPROCS(0), int(process.all.Load()))
}

func (l *limiter) run(ctx context.Context) {
	defer l.busy()
	for used := l.cpuTime(); ; {
		due := time.Now().Add(wait.UntilTick(interval))
		if wait.Sleep(ctx, time.Until(due)) != nil {
			return
		}
		before := used
		if used = l.cpuTime(); used-before > busyCPU || time.Since(due) > maxDelay {
			l.busy()
		} else if l.quiet.Add(1) > quietIntervals && l.all.Load() == 0 {
			l.mu.Lock()
			l.all.Store(int64(l.useOne()))
			l.mu.Unlock()
			if l.quiet.Load() == 0 { // UseAll was called during the switch, and may have had no effect
				l.busy()
			}
		}
	}
}

func (l *limiter) busy() {
	if l.quiet.Store(0); l.all.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.useAll()
	l.all.Store(0)
}
