package wait

import (
	"context"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoffDoublesBetweenItsBounds(t *testing.T) {
	for _, c := range []struct{ previous, least, most, want time.Duration }{
		{0, 3, 25, 3},
		{3, 3, 25, 6},
		{12, 3, 25, 24},
		{13, 3, 25, 25},
		{0, 30, 25, 25},
		{math.MaxInt64 - 1, 3, math.MaxInt64, math.MaxInt64},
	} {
		if got := Backoff(c.previous, c.least, c.most); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestTicksOfDifferentLoopsCoincide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		for _, c := range []struct{ work, interval, want time.Duration }{
			{0, time.Second, time.Second},
			{70 * time.Millisecond, time.Second, 2 * time.Second},
			{600 * time.Millisecond, time.Second / 2, 3 * time.Second},
		} {
			time.Sleep(c.work)
			if err := Tick(t.Context(), c.interval); err != nil || time.Since(start) != c.want {
				t.Errorf("%+v: woke after %v, with the error %v", c, time.Since(start), err)
			}
		}
	})
}

// With a timer for each of these calls, the race detector would crash.
func TestConcurrentSleepsOfNoDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group sync.WaitGroup
		for range 4 {
			group.Go(func() {
				for range 100_000 {
					if err := Sleep(t.Context(), 0); err != nil {
						t.Error(err)
					}
				}
			})
		}
		group.Wait()
	})
}

func TestGoEndsItsContextWithTheFunctionAndStopWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := Go(t.Context(), func(context.Context) {})
		<-ctx.Done()
		stop()

		returned := false
		_, stop = Go(t.Context(), func(ctx context.Context) {
			<-ctx.Done()
			time.Sleep(time.Second)
			returned = true
		})
		if stop(); !returned {
			t.Error("stop has returned before the function")
		}
	})
}
