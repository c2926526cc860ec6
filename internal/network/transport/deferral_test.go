package transport

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// countedDeferral is a deferral that counts how often it wakes the sender.
type countedDeferral struct {
	deferral
	wakes atomic.Int64
}

func newCountedDeferral() *countedDeferral {
	d := &countedDeferral{}
	d.wake = func() { d.wakes.Add(1) }
	return d
}

// waits queues a batch and reports whether it has to wait.
func (d *countedDeferral) waits(deferrable bool) bool {
	synctest.Wait()
	before := d.wakes.Load()
	d.queued(deferrable, time.Now())
	return d.wakes.Load() == before
}

func TestDeferralAdaptsToTheTraffic(t *testing.T) {
	const rounds = 2000
	for name, c := range map[string]struct {
		pause    func(deferred bool) time.Duration // between a deferrable batch and the next urgent one
		min, max int                               // deferred batches
	}{
		"quiet": {func(bool) time.Duration { return 10 * time.Millisecond }, 0, 0},
		"busy":  {func(bool) time.Duration { return maxDeferral / 4 }, rounds - missCost, rounds},
		"the writer waits for a watch on the follower": {func(deferred bool) time.Duration {
			if deferred {
				return maxDeferral * 5 / 4
			}
			return maxDeferral / 4
		}, 0, rounds / missCost},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, count := newCountedDeferral(), 0
			for range rounds {
				if d.waits(false) {
					t.Fatalf("%s: an urgent batch waits", name)
				}
				deferred := d.waits(true)
				if deferred {
					count++
				}
				time.Sleep(c.pause(deferred))
			}
			if count < c.min || count > c.max {
				t.Errorf("%s: %d batches were deferred, want %d to %d", name, count, c.min, c.max)
			}
		})
	}
}

func TestLaterBatchesDoNotExtendADeferral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newCountedDeferral()
		d.credit = maxCredit
		for i := range 12 {
			d.waits(true)
			time.Sleep(maxDeferral / 4)
			synctest.Wait()
			if got, want := d.wakes.Load(), int64(i+1)/4; got != want {
				t.Fatalf("after %d batches: the sender was woken %d times, want %d", i+1, got, want)
			}
		}
	})
}
