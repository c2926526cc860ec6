package target

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

const (
	// diskTimeout is how long a disk may take for one step, such as a write or an fsync.
	diskTimeout = time.Minute
	// cancelGrace is how long a caller whose context has ended still waits for the running file operation.
	cancelGrace = 250 * time.Millisecond
	// maxAbandoned limits the number of hung file operations whose callers have given up, since each ties up a thread.
	// At the limit, new operations block.
	maxAbandoned = 8
	// copyBytes is the size of one read or write.
	copyBytes = 256 << 10
)

// abandonedCalls counts the file operations that still hang after their callers have stopped waiting. It maps the path
// of a backup directory to an *atomic.Int32. It is global so that the count survives when a caller opens the directory
// again after a failure.
var abandonedCalls sync.Map

// A disk runs file operations in goroutines, because a system call can't be interrupted and may hang
// for ever, for example on a network file system whose server is gone.
type disk struct {
	timeout   time.Duration
	abandoned *atomic.Int32 // calls that still run although their context has ended
}

func newDisk(root string) disk {
	count, _ := abandonedCalls.LoadOrStore(root, new(atomic.Int32))
	return disk{diskTimeout, count.(*atomic.Int32)}
}

// start calls f in a goroutine, and returns a channel for its result.
func (d disk) start(ctx context.Context, f func() error) <-chan error {
	result := make(chan error, 1)
	for ctx.Err() == nil && d.abandoned.Load() >= maxAbandoned {
		_ = wait.Sleep(ctx, 20*time.Millisecond)
	}
	if ctx.Err() != nil {
		result <- context.Cause(ctx)
		return result
	}
	stop := context.AfterFunc(ctx, func() { d.abandoned.Add(1) })
	go func() {
		err := f()
		if !stop() {
			d.abandoned.Add(-1)
		}
		result <- err
	}()
	return result
}

// finish waits for a file operation to complete. If ctx ends, it waits up to cancelGrace longer, so that files are not
// modified after the caller returns, unless the disk hangs.
func finish(ctx context.Context, result <-chan error) error {
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case <-result: //nolint:errcheck // the cancellation is the error to report
	case <-time.After(cancelGrace):
	}
	return context.Cause(ctx)
}

// pipe returns a pipe that breaks when ctx ends.
func pipe(ctx context.Context) (*io.PipeReader, *io.PipeWriter) {
	pr, pw := io.Pipe()
	// Close the pipe when ctx ends. Wrap the cause: if it were a bare io.EOF, the reader would take the file to be
	// complete.
	context.AfterFunc(ctx, func() { pw.CloseWithError(fmt.Errorf("%w", context.Cause(ctx))) })
	return pr, pw
}

// run calls f and waits until it returns, ctx ends or the disk stalls. A long-running f should call progress after each
// step, and stop if it gets an error.
func (d disk) run(ctx context.Context, f func(progress func() error) error) error {
	ctx, dog := newWatchdog(ctx, d.timeout)
	defer dog.close()
	progress := func() error {
		dog.restart()
		return context.Cause(ctx)
	}
	return finish(ctx, d.start(ctx, func() error { return f(progress) }))
}

// write pipes the content of r to the store callback. It reads r on the calling goroutine, so r is not used after write
// returns. The callback sees io.EOF only if r returned io.EOF.
func (d disk) write(ctx context.Context, r io.Reader, store func(io.Reader) error) error {
	ctx, dog := newWatchdog(ctx, d.timeout)
	defer dog.close()
	pr, pw := pipe(ctx)
	result := d.start(ctx, func() error {
		err := store(pr)
		_ = pr.Close()
		return err
	})
	buf := make([]byte, copyBytes)
	for ctx.Err() == nil {
		dog.pause()
		n, readErr := r.Read(buf)
		dog.restart()
		if _, err := pw.Write(buf[:n]); err != nil {
			break
		}
		if readErr != nil && ctx.Err() == nil {
			pw.CloseWithError(readErr)
			break
		}
	}
	return finish(ctx, result)
}

// read opens a file with the given function and returns a reader for it. Opening and reading time out if the disk
// hangs.
func (d disk) read(ctx context.Context, open func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	ctx, dog := newWatchdog(ctx, d.timeout)
	pr, pw := pipe(ctx)
	opened := make(chan error, 1)
	d.start(ctx, func() error {
		f, err := open()
		if opened <- err; err != nil {
			return nil
		}
		_, err = io.CopyBuffer(pw, f, make([]byte, copyBytes))
		_ = f.Close()
		return pw.CloseWithError(err)
	})
	if err := finish(ctx, opened); err != nil {
		dog.close()
		return nil, err
	}
	dog.pause()
	return watchedReader{pr, ctx, dog}, nil
}
