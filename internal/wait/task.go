package wait

import (
	"context"
	"sync"
	"time"
)

// Task is a function that one goroutine runs repeatedly. Other goroutines can request a run, and wait for it.
type Task struct {
	run      func(context.Context)
	interval time.Duration // between periodic runs; 0: the task runs only on request
	pause    time.Duration // minimum time between two runs
	woken    chan struct{}

	mu   sync.Mutex
	next chan struct{} // closed when the next run has ended
}

// NewTask returns a task that runs on request, and at the given interval unless that is 0. Between two runs it waits
// for at least pause.
func NewTask(run func(context.Context), interval, pause time.Duration) *Task {
	return &Task{run: run, interval: interval, pause: pause, woken: make(chan struct{}, 1), next: make(chan struct{})}
}

// Loop runs the task until ctx ends.
func (t *Task) Loop(ctx context.Context) {
	var ended time.Time // of the last run
	for {
		var tick <-chan time.Time
		if t.interval > 0 {
			tick = time.After(UntilTick(t.interval))
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-t.woken:
		}
		if Sleep(ctx, t.pause-time.Since(ended)) != nil {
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

// Wake requests a run of the task. It does not block.
func (t *Task) Wake() { Notify(t.woken) }

// Request requests a run, and returns a channel that is closed when a run that began after the call has ended.
func (t *Task) Request() <-chan struct{} {
	t.mu.Lock()
	done := t.next
	t.mu.Unlock()
	t.Wake()
	return done
}

// Await is like Request, but waits for the run to end.
func (t *Task) Await(ctx context.Context) error {
	select {
	case <-t.Request():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
