package measure

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// Plan is a closed-loop load: each worker starts its next operation when the
// previous one has ended.
type Plan struct {
	Workers  int
	WarmUp   time.Duration // load that isn't counted, before Duration
	Duration time.Duration // the measured window
	Ops      int64         // if not 0, the window has no warm-up and ends after this many operations
	Timeout  time.Duration // of one operation; 0: operations end only with the context of Run
	Before   Do            // called before each operation, and not timed; may be nil
}

// Usage is the CPU time and memory of one or more processes.
type Usage struct {
	CPU       time.Duration // user and system time since they started
	RSS       int64         // resident bytes, now
	Anonymous int64         // the part of RSS that no file backs; the rest is mostly pages of the program
	PeakRSS   int64         // the highest RSS since they started, or since ResetPeak
	Processes int           // how many were added up; 0 means one
}

// Do carries out operation number n, counted from 0. In a [Plan], each worker numbers its own operations. In a [Work],
// all workers share one sequence of numbers.
type Do func(ctx context.Context, worker, n int) error

// Run runs the load and returns the results of the measured window. It calls usage at the start and end of the window.
// Once the window or ctx ends, Run returns within p.Timeout, if set.
func Run(ctx context.Context, p Plan, do Do, usage func() (Usage, error)) (Window, error) {
	var (
		stop     = make(chan struct{})
		counting atomic.Bool
		workers  = make([]worker, p.Workers)
		wg       sync.WaitGroup
	)
	waitForEnd := func() error { return wait.Sleep(ctx, p.Duration) }
	if p.Ops > 0 {
		p.WarmUp = 0
		do, waitForEnd = countOps(ctx, do, p.Ops)
	}
	for i := range workers {
		w := &workers[i]
		w.took = make([]time.Duration, 0, 1024)
		wg.Go(func() { w.loop(ctx, stop, &counting, p, i, do) })
	}
	window, err := observe(ctx, p.WarmUp, waitForEnd, &counting, usage)
	close(stop)
	wg.Wait()
	if err != nil {
		return Window{}, err
	}
	return collect(workers, window), nil
}

// countOps wraps an operation to count its calls. The returned wait function blocks until the count of finished calls
// reaches total, or ctx ends.
func countOps(ctx context.Context, do Do, total int64) (counted Do, wait func() error) {
	var finished atomic.Int64
	reached := make(chan struct{})
	counted = func(ctx context.Context, worker, n int) error {
		err := do(ctx, worker, n)
		if finished.Add(1) == total {
			close(reached)
		}
		return err
	}
	return counted, func() error {
		select {
		case <-reached:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// edges holds the resource usage at the start and at the end of the measured period.
type edges struct {
	length                    time.Duration
	before, after             Usage // of the serving processes
	ownCPUBefore, ownCPUAfter time.Duration
}

// observe measures the period from the end of the warm-up until waitForEnd returns. It sets the counting flag during
// that period, and returns the resource usage at both ends.
func observe(ctx context.Context, warmUp time.Duration, waitForEnd func() error, counting *atomic.Bool, usage func() (Usage, error)) (e edges, err error) {
	if err = wait.Sleep(ctx, warmUp); err != nil {
		return
	}
	if e.before, e.ownCPUBefore, err = readUsage(usage); err != nil {
		return
	}
	begin := time.Now()
	counting.Store(true)
	err = waitForEnd()
	counting.Store(false)
	e.length = time.Since(begin)
	if err != nil {
		return
	}
	e.after, e.ownCPUAfter, err = readUsage(usage)
	return
}

// readUsage returns the usage of the servers and the CPU time of this process.
func readUsage(usage func() (Usage, error)) (Usage, time.Duration, error) {
	servers, err := usage()
	if err != nil {
		return servers, 0, err
	}
	own, err := Self()
	return servers, own.CPU, err
}

// worker holds the results of one worker. Run reads them when the worker has ended.
type worker struct {
	took     []time.Duration // one per operation that succeeded within the window
	errors   int
	firstErr string
	_        [64]byte // keeps the counters of two workers off one cache line
}

// errorPause is the pause after a failed operation, so that clients don't take the
// CPU time that the system needs to recover.
const errorPause = 10 * time.Millisecond

func (w *worker) loop(ctx context.Context, stop <-chan struct{}, counting *atomic.Bool, p Plan, id int, do Do) {
	ctx, stopWorker := context.WithCancel(ctx) // so that the workers don't contend for the locks of one context
	defer stopWorker()
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		opCtx, cancel := ctx, func() {}
		if p.Timeout > 0 {
			opCtx, cancel = context.WithTimeout(ctx, p.Timeout)
		}
		var err error
		if p.Before != nil {
			err = p.Before(opCtx, id, n)
		}
		begin := time.Now()
		if err == nil {
			err = do(opCtx, id, n)
		}
		cancel()
		if counting.Load() {
			w.note(time.Since(begin), err)
		}
		if err != nil && wait.Sleep(ctx, errorPause) != nil {
			return
		}
	}
}

func (w *worker) note(took time.Duration, err error) {
	if err == nil {
		w.took = append(w.took, took)
		return
	}
	w.errors++
	if w.firstErr == "" {
		w.firstErr = err.Error()
	}
}
