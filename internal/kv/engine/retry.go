package engine

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
)

// When a background job fails, Pebble retries it immediately, until the database is closed. backgroundError can't
// sleep, because Pebble may hold its mutex. So the retry is delayed in the file system instead. Each job creates or
// reads a table before it can fail, and both operations call waitToRetry.

const (
	// defaultRetryDelay is the time after a failure until a flush or a compaction is tried again.
	defaultRetryDelay = 5 * time.Second
	// shortRetryDelay is used instead of defaultRetryDelay when a caller may be blocked: after a failed read, or while
	// a stopped engine is closing.
	shortRetryDelay = 100 * time.Millisecond
)

// jobFailure is the failure of a background job of Pebble, such as a flush or a compaction.
type jobFailure struct {
	at  time.Time
	err error
}

// waitToRetry waits until delay has passed since the last failure of a background job. RetryNow and Close end the wait.
func (e *Engine) waitToRetry(delay time.Duration) {
	last := e.lastJobFailure.Load()
	for last != nil && e.lastJobFailure.Load() != nil {
		left := delay - time.Since(last.at)
		if left <= 0 {
			return
		}
		select {
		case <-time.After(min(left, shortRetryDelay)):
		case <-e.closing:
			return
		}
	}
}

// RetryNow makes Pebble's failed flushes and compactions retry at once.
func (e *Engine) RetryNow() { e.lastJobFailure.Store(nil) }

// retryOften makes Pebble retry the failed flushes and compactions of d after a shorter delay than usual, until ctx
// ends or d is no longer in use.
func (e *Engine) retryOften(ctx context.Context, d *Database) {
	var flushed int64 // the revision up to which the deletes of the purge are in tables
	for e.RetryNow(); wait.Sleep(ctx, shortRetryDelay) == nil && e.Live() == d; e.RetryNow() {
		// If a Pebble compaction lacks disk space, call Purged to flush the tombstones of deleted history. The
		// compaction can drop that history only once the tombstones are in SSTables. Puts are blocked on a full disk,
		// so nothing else would trigger the flush.
		if limit := d.State.Load().purgeLimit(); limit > flushed && e.compactionLacksSpace() && e.Purged(ctx) == nil {
			flushed = limit
		}
	}
}

// compactionLacksSpace reports whether a Pebble compaction has failed on a full disk and is waiting to be retried.
func (e *Engine) compactionLacksSpace() bool {
	last := e.lastJobFailure.Load()
	return last != nil && fsys.IsFull(last.err) && time.Since(last.at) < e.RetryDelay
}

// waitToCreate delays a flush or a compaction that is about to create a table, if such a job has failed recently.
func (e *Engine) waitToCreate(flush bool) {
	switch last := e.lastJobFailure.Load(); {
	case last == nil:
	case e.Failure() != nil:
		e.waitToRetry(shortRetryDelay)
	case e.noRetries.Load() && fsys.IsTemporary(last.err) && time.Since(last.at) < e.RetryDelay:
		e.Fail(last.err) // Close must not wait for a flush that may fail without end
	case flush && fsys.IsFull(last.err): // a compaction has failed; the flush waits for space by itself
	default:
		e.waitToRetry(e.RetryDelay)
	}
}

// readBlocks runs a callback that opens or reads the named table or blob file. It pauses after a failure, because
// Pebble retries without a backoff. Successful reads may be serving a client, so they are not delayed. If e is nil,
// there is no pause.
func (e *Engine) readBlocks(name string, read func() error) error {
	if e == nil {
		return read()
	}
	var err error
	// If a background job found a corrupt table, Pebble would retry it in a busy loop, because the read itself succeeds.
	// Force the delay below by failing the read with the engine's fatal error.
	if last := e.lastJobFailure.Load(); last != nil && !isSystemError(last.err) && isTable(name) {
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
