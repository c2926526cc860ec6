package measure

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/wait"
)

// Work is a workload for measuring total CPU time, including any background work it causes. Its operations are numbered
// from 0 and divided among the workers.
type Work struct {
	Workers  int
	Ops      int           // number of operations; 0: as many as start within Duration, at least one
	Duration time.Duration // used if Ops is 0
	Do       Do
	Finish   func(context.Context) error // called after the last operation; may be nil
}

// Run does the work and returns its latencies. It stops at the first error.
func (w Work) Run(ctx context.Context) ([]time.Duration, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var (
		next atomic.Int64
		mu   sync.Mutex
		took []time.Duration
		wg   sync.WaitGroup
	)
	begin := time.Now()
	due := func(n int) bool {
		if w.Ops > 0 {
			return n < w.Ops
		}
		return n == 0 || time.Since(begin) < w.Duration
	}
	for worker := range w.Workers {
		wg.Go(func() {
			for ctx.Err() == nil {
				n, start := int(next.Add(1)-1), time.Now()
				if !due(n) {
					return
				}
				if err := w.Do(ctx, worker, n); err != nil {
					fail(err)
				}
				mu.Lock()
				took = append(took, time.Since(start))
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	err := context.Cause(ctx)
	if err == nil && w.Finish != nil {
		err = w.Finish(ctx)
	}
	return took, err
}

// Cost runs w and measures its resource usage. The servers must be idle at the start. Their CPU time is counted until
// they have been idle again for the given quiet period.
func (w Work) Cost(ctx context.Context, quiet time.Duration, usage func() (Usage, error)) (Window, error) {
	var e edges
	var err error
	if e.before, e.ownCPUBefore, err = readUsage(usage); err != nil {
		return Window{}, err
	}
	begin := time.Now()
	took, err := w.Run(ctx)
	if err != nil {
		return Window{}, err
	}
	e.length = time.Since(begin)
	if err := WaitIdle(ctx, quiet, usage); err != nil {
		return Window{}, err
	}
	if e.after, e.ownCPUAfter, err = readUsage(usage); err != nil {
		return Window{}, err
	}
	return collect([]worker{{took: took}}, e), nil
}

// idleShare is the share of one core below which a server counts as idle. Its timers and
// Go's scavenger use up to 2 %.
const idleShare = 0.03

// maxBusy is how long to wait for the servers to become idle. It is longer than any workload's background work.
const maxBusy = 15 * time.Minute

// WaitIdle waits until the servers have been idle for the duration quiet. It fails after maxBusy.
func WaitIdle(ctx context.Context, quiet time.Duration, usage func() (Usage, error)) error {
	ctx, cancel := context.WithTimeout(ctx, maxBusy)
	defer cancel()
	const steps = 5 // readings per quiet period
	var cpu []time.Duration
	for {
		u, err := usage()
		if err != nil {
			return err
		}
		cpu = append(cpu, u.CPU)
		limit := idleShare * float64(quiet) * float64(max(u.Processes, 1))
		if from := len(cpu) - 1 - steps; from >= 0 && float64(u.CPU-cpu[from]) < limit {
			return nil
		}
		if err := wait.Sleep(ctx, quiet/steps); err != nil {
			return fmt.Errorf("wait until the servers are idle: %w", err)
		}
	}
}

// SampleRSS reads the servers' resident memory once a second, until mean is called. mean takes a last reading, and
// returns the mean of all. A single reading would depend on the time of the last garbage collection or flush.
func SampleRSS(usage func() (Usage, error)) (mean func() (Usage, error)) {
	var (
		sum      Usage
		readings int64
		g        errgroup.Group
	)
	ctx, stop := context.WithCancel(context.Background())
	g.Go(func() error {
		for {
			stopped := wait.Sleep(ctx, time.Second) != nil
			u, err := usage()
			sum.RSS, sum.Anonymous, readings = sum.RSS+u.RSS, sum.Anonymous+u.Anonymous, readings+1
			if stopped || err != nil {
				return err
			}
		}
	})
	return func() (Usage, error) {
		stop()
		err := g.Wait()
		return Usage{RSS: sum.RSS / readings, Anonymous: sum.Anonymous / readings}, err
	}
}
