package space

import (
	"context"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// task is a function that one goroutine runs repeatedly. Other goroutines can request a run, and wait for it.
type task struct {
	run      func(context.Context)
	interval time.Duration // between periodic runs; 0: the task runs only on request
	pause    time.Duration // minimum time between two runs
	woken    chan struct{}

	mu   sync.Mutex
	next chan struct{} // closed when the next run has ended
}

func newTask(run func(context.Context), interval, pause time.Duration) *task {
	return &task{run: run, interval: interval, pause: pause, woken: make(chan struct{}, 1), next: make(chan struct{})}
}

// loop runs the task until ctx ends.
func (t *task) loop(ctx context.Context) {
	var ended time.Time // of the last run
	for {
		var tick <-chan time.Time
		if t.interval > 0 {
			tick = time.After(wait.UntilTick(t.interval))
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-t.woken:
		}
		if wait.Sleep(ctx, t.pause-time.Since(ended)) != nil {
			return
		}
		select {
		case <-t.woken: // this run also serves the requests that came during the pause
		default:
		}
		t.mu.Lock()
		done := t.next
		t.next = make(chan struct{})
		t.mu.Unlock()
		t.run(ctx)
		close(done)
		ended = time.Now()
	}
}

// wake requests a run of the task. It does not block.
func (t *task) wake() { wait.Notify(t.woken) }

// await requests a run, and waits until a run that began after the call has ended.
func (t *task) await(ctx context.Context) error {
	t.mu.Lock()
	done := t.next
	t.mu.Unlock()
	t.wake()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
