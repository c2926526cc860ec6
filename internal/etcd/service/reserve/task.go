package reserve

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
	var tick <-chan time.Time
	if t.interval > 0 {
		ticker := time.NewTicker(t.interval)
		defer ticker.Stop()
		tick = ticker.C
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-t.woken:
		}
		t.mu.Lock()
		done := t.next
		t.next = make(chan struct{})
		t.mu.Unlock()
		t.run(ctx)
		close(done)
		if wait.Sleep(ctx, t.pause) != nil {
			return
		}
	}
}

// wake requests a run. It does not block.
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
