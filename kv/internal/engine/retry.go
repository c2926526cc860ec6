package engine

import (
	"errors"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/diskio"
)

// When a background job fails, Pebble retries it immediately, until the database is closed. backgroundError can't
// sleep, because Pebble may hold its mutex. So the retry is delayed in the file system instead. Each job creates or
// reads a table before it can fail, and both operations call waitToRetry.

const (
	// defaultRetryDelay is the time after a failure until a flush or a compaction is tried again.
	defaultRetryDelay = 5 * time.Second
	// shortRetryDelay is the delay if a caller may be waiting: for a read, or for a stopped engine to close.
	shortRetryDelay = 100 * time.Millisecond
)

// jobFailure is the failure of a background job.
type jobFailure struct {
	at  time.Time
	err error
}

// waitToRetry waits until delay has passed since the last failure of a background job. RetryNow and Close end the wait.
func (e *Engine) waitToRetry(delay time.Duration) {
	last := e.lastJobFailure.Load()
	for last != nil && e.lastJobFailure.Load() != nil {
		wait := delay - time.Since(last.at)
		if wait <= 0 {
			return
		}
		select {
		case <-time.After(min(wait, shortRetryDelay)):
		case <-e.closing:
			return
		}
	}
}

// RetryNow ends the delay of background work that has failed.
func (e *Engine) RetryNow() { e.lastJobFailure.Store(nil) }

// waitToCreate delays a flush or a compaction that is about to create a table.
func (e *Engine) waitToCreate(flush bool) {
	switch last := e.lastJobFailure.Load(); {
	case last == nil:
	case e.Failure() != nil:
		e.waitToRetry(shortRetryDelay)
	case flush && diskio.IsFull(last.err): // a compaction has failed; the flush waits for space by itself
	default:
		e.waitToRetry(e.RetryDelay)
	}
}

// readTable calls read, which opens or reads a table, and delays its error. Reads that succeed are not delayed,
// because they may be those of a request. A nil engine only calls read.
func (e *Engine) readTable(read func() error) error {
	if e == nil {
		return read()
	}
	var err error
	// If Pebble has found damage in data that was read without an error, the retry's read would succeed too, and
	// would not be delayed. So fail the read with the error that has stopped the engine.
	if last := e.lastJobFailure.Load(); last != nil && !isSystemError(last.err) {
		err = e.Failure()
	}
	if err == nil {
		err = read()
	}
	if err != nil {
		e.waitToRetry(shortRetryDelay)
	}
	return err
}

// isSystemError reports whether err comes from the operating system.
func isSystemError(err error) bool {
	_, ok := errors.AsType[syscall.Errno](err)
	return ok
}
