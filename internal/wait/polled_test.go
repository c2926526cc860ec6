package wait

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPolledReadsOnceForAllWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var value, reads, checks atomic.Int64
		p := Polled[int64]{Read: func() int64 { reads.Add(1); return value.Load() }}
		const n = 1000
		var waiters sync.WaitGroup
		for range n {
			waiters.Go(func() {
				if err := p.Await(t.Context(), func(v int64) bool { checks.Add(1); return v == 2 }); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Minute)
		value.Store(1)
		time.Sleep(time.Minute)
		value.Store(2)
		changed := time.Now()
		waiters.Wait()
		if took := time.Since(changed); took > PollInterval {
			t.Errorf("the waiters have returned %v after the change", took)
		}
		if most := int64(3*n + 2*time.Minute/PollInterval + 1); reads.Load() > most || checks.Load() != 3*n {
			t.Errorf("%d reads and %d checks, want at most %d and %d", reads.Load(), checks.Load(), most, 3*n)
		}
		before := reads.Load()
		if time.Sleep(time.Minute); reads.Load() != before {
			t.Error("the value is read although nobody waits")
		}
	})
}

// A value that changes all the time must not make each new waiter wake the others.
func TestPolledWakesOncePerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var value, checks atomic.Int64
		p := Polled[int64]{Read: value.Load}
		const n, intervals = 1000, 10
		var waiters sync.WaitGroup
		for range n {
			waiters.Go(func() { p.Await(t.Context(), func(v int64) bool { checks.Add(1); return v == n }) })
			time.Sleep(intervals * PollInterval / n)
			value.Add(1)
		}
		if waiters.Wait(); checks.Load() > n*(intervals+1) {
			t.Errorf("%d waiters have made %d checks in %d intervals", n, checks.Load(), intervals)
		}
	})
}

// A waiter must be woken even if only it has seen a value.
func TestPolledWakesAfterABriefChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Polled[int]{Read: func() int { return 0 }}
		go p.AwaitChange(t.Context(), time.Minute, 0)
		time.Sleep(time.Second)
		began := time.Now()
		if got, _ := p.AwaitChange(t.Context(), time.Minute, 1); got != 0 || time.Since(began) > PollInterval {
			t.Errorf("got %d after %v", got, time.Since(began))
		}
	})
}

func TestPolledAwaitChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var value atomic.Int64
		p := Polled[int64]{Read: value.Load}
		check := func(ctx context.Context, timeout time.Duration, seen, want int64, wantTook time.Duration, wantErr error) {
			t.Helper()
			began := time.Now()
			got, err := p.AwaitChange(ctx, timeout, seen)
			if took := time.Since(began); got != want || took != wantTook || !errors.Is(err, wantErr) {
				t.Errorf("got %d and %v after %v, want %d and %v after %v", got, err, took, want, wantErr, wantTook)
			}
		}
		check(t.Context(), NoTimeout, 7, 0, PollInterval, nil)
		check(t.Context(), 5*PollInterval/2, 0, 0, 5*PollInterval/2, nil)
		value.Store(1)
		check(t.Context(), time.Millisecond, 0, 1, time.Millisecond, nil) // it changed after the last poll
		time.Sleep(PollInterval)                                          // the polling ends
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		check(ctx, NoTimeout, 1, 1, time.Second, context.DeadlineExceeded)
	})
}
