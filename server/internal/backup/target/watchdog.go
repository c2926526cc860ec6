package target

import (
	"context"
	"fmt"
	"io"
	"time"
)

// A watchdog cancels a context when a disk or a server makes no progress. It runs only while the
// caller waits for the target, so that a slow producer or consumer is not taken for a stalled target.
type watchdog struct {
	timeout time.Duration
	timer   *time.Timer
	cancel  context.CancelCauseFunc
}

// stallError is the cause with which a watchdog cancels its context.
type stallError time.Duration

func (e stallError) Error() string { return fmt.Sprintf("no response for %v", time.Duration(e)) }

func (stallError) Unwrap() error { return ErrUnavailable }

// newWatchdog returns a running watchdog and the context that it cancels.
func newWatchdog(ctx context.Context, timeout time.Duration) (context.Context, *watchdog) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, &watchdog{timeout, time.AfterFunc(timeout, func() { cancel(stallError(timeout)) }), cancel}
}

// restart resets the watchdog's timer, after progress or after a pause.
func (w *watchdog) restart() { w.timer.Reset(w.timeout) }

func (w *watchdog) pause() { w.timer.Stop() }

// close stops the watchdog and cancels its context.
func (w *watchdog) close() {
	w.timer.Stop()
	w.cancel(nil)
}

// watchedReader reads a file or a response. Its watchdog runs only while a read is in progress.
type watchedReader struct {
	body io.ReadCloser
	ctx  context.Context
	dog  *watchdog
}

func (r watchedReader) Read(p []byte) (int, error) {
	if err := context.Cause(r.ctx); err != nil { // the pipe or the connection breaks only a little later
		return 0, fmt.Errorf("%w", err)
	}
	r.dog.restart()
	defer r.dog.pause()
	return r.body.Read(p)
}

func (r watchedReader) Close() error {
	defer r.dog.close()
	return r.body.Close()
}

// reportStall passes err to report if it is a timeout of the target, and returns err. report may be nil.
func reportStall(report func(error), err error) error {
	if report != nil && isTimeout(err) {
		report(err)
	}
	return err
}
