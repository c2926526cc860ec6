package measure

import (
	"context"
	"sync"
	"time"
)

// Arrivals is an open-loop load: each operation starts at its scheduled time, however many are in flight, and its
// latency counts from that time. An operation that fails is counted, and not retried.
type Arrivals struct {
	PerSecond int
	Timeout   time.Duration       // of one operation, from the time at which it was due
	Sleep     func(time.Duration) // [Sleep], or time.Sleep in virtual time
}

// Run starts operations on schedule, calling more(t) before each one with its offset from the start of the run. Once
// that call returns false, Run waits for the operations in flight and returns. It fails only if ctx has ended.
func (a Arrivals) Run(
	ctx context.Context, do func(ctx context.Context, n int) error, more func(time.Duration) bool,
) (Window, error) {
	var (
		mu      sync.Mutex
		results worker
		wg      sync.WaitGroup
	)
	begin := time.Now()
	for n := 0; ctx.Err() == nil; n++ {
		due := begin.Add(time.Duration(n) * time.Second / time.Duration(a.PerSecond))
		a.Sleep(time.Until(due))
		if !more(due.Sub(begin)) {
			break
		}
		wg.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, due.Add(a.Timeout))
			defer cancel()
			err := do(ctx, n)
			took := time.Since(due)
			mu.Lock()
			defer mu.Unlock()
			results.note(took, err)
		})
	}
	wg.Wait()
	return collect([]worker{results}, edges{length: time.Since(begin)}), context.Cause(ctx)
}

// For returns an argument for Arrivals.Run that ends the load after the duration d.
func For(d time.Duration) func(time.Duration) bool {
	return func(due time.Duration) bool { return due < d }
}
