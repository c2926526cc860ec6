package measure

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// Pace is a fixed-rate load. Each operation has a scheduled start time, independent of earlier operations, and its
// latency is measured from then. A stall therefore shows up in every operation scheduled during it.
type Pace struct {
	PerSecond int
	Workers   int           // the maximum number of operations in flight
	Timeout   time.Duration // of one operation, with its retries
}

// Run generates load until the wait callback returns, and then finishes any overdue operations. Failed operations are
// retried and counted in Window.Errors. Run fails if the callback fails. It also fails, canceling the callback's
// context, if an operation doesn't succeed within p.Timeout.
func (p Pace) Run(ctx context.Context, do Do, wait func(context.Context) error) (Window, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var (
		begin   = time.Now()
		end     time.Time // set before stop is closed
		stop    = make(chan struct{})
		next    atomic.Int64
		workers = make([]worker, p.Workers)
		wg      sync.WaitGroup
	)
	for i := range workers {
		wg.Go(func() {
			for {
				n := next.Add(1) - 1
				due := begin.Add(time.Duration(n) * time.Second / time.Duration(p.PerSecond))
				select {
				case <-time.After(time.Until(due)):
				case <-stop:
				}
				select {
				case <-stop:
					if due.After(end) || ctx.Err() != nil {
						return
					}
				default:
				}
				if err := workers[i].retry(ctx, p.Timeout, func(ctx context.Context) error { return do(ctx, i, int(n)) }); err != nil {
					cancel(err)
					return
				}
				workers[i].note(time.Since(due), nil)
			}
		})
	}
	if err := wait(ctx); err != nil {
		cancel(err)
	}
	end = time.Now()
	close(stop)
	wg.Wait()
	if err := context.Cause(ctx); err != nil {
		return Window{}, err
	}
	return collect(workers, edges{length: time.Since(begin)}), nil
}

// retry calls do until it succeeds, and notes its failures. After the timeout it returns the
// last error.
func (w *worker) retry(ctx context.Context, timeout time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := do(ctx)
		if err == nil {
			return nil
		}
		w.note(0, err)
		if wait.Sleep(ctx, errorPause) != nil {
			return err
		}
	}
}
