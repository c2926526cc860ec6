package processors

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAQuietProcessUsesOneProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inUse, load, used, delay atomic.Int64
		inUse.Store(8)
		l := limiter{
			cpuTime: func() time.Duration {
				time.Sleep(time.Duration(delay.Swap(0)))
				return time.Duration(used.Add(load.Load()))
			},
			useOne: func() int { return int(inUse.Swap(1)) },
			useAll: func() { inUse.Store(8) },
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go l.run(ctx)
		expect := func(what string, after time.Duration, want int64) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := inUse.Load(); got != want {
				t.Errorf("%s: %d processors, want %d", what, got, want)
			}
		}
		expect("at the start", interval/2, 8)
		load.Store(int64(busyCPU))
		expect("at a light load", 2*time.Second, 1)
		load.Store(int64(interval))
		expect("at a heavy load", interval, 8)
		expect("while it lasts", time.Minute, 8)
		load.Store(0)
		expect("just after it", time.Second, 8)
		expect("later", interval, 1)
		delay.Store(int64(2 * maxDelay))
		expect("on shared cores", interval, 8)
		expect("later", 2*time.Second, 1)
		l.busy()
		expect("before long work", 0, 8)
		expect("during long work", time.Second, 8)
		expect("later", interval, 1)
		cancel()
		expect("at the end", 0, 8)
	})
}

func TestUseAllDuringTheSwitchToOneProcessorIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inUse atomic.Int64
		l := limiter{cpuTime: func() time.Duration { return 0 }, useAll: func() { inUse.Store(8) }}
		l.useOne = func() int {
			l.busy()
			inUse.Store(1)
			return 8
		}
		go l.run(t.Context())
		time.Sleep((quietIntervals + 2) * interval)
		if got := inUse.Load(); got != 8 {
			t.Errorf("%d processors, want 8", got)
		}
	})
}

// A pool that is sized while the process is quiet must be large enough for a heavy load.
func TestCountIncludesUnusedProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	process.all.Store(int64(process.useOne()))
	defer UseAll()
	if Count() != 3 || runtime.GOMAXPROCS(0) != 1 {
		t.Errorf("%d processors, of which %d are in use", Count(), runtime.GOMAXPROCS(0))
	}
}

func TestOtherGoroutinesRunBeforeABlockingCall(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	process.all.Store(int64(process.useOne()))
	defer UseAll()
	var ran atomic.Bool
	go ran.Store(true)
	for range 10 { // for fairness, the scheduler sometimes continues the caller first
		BeforeBlocking()
	}
	if !ran.Load() {
		t.Error("the other goroutine has not run")
	}
}
