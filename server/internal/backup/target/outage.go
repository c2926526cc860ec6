package target

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// ErrUnavailable means that the backup target can't be reached, is overloaded or doesn't respond. Unlike other errors,
// it says nothing about the requested file, and may be temporary.
var ErrUnavailable = errors.New("the target is unavailable")

// unavailable makes an error match [ErrUnavailable], and keeps its text.
type unavailable struct{ error }

func (e unavailable) Unwrap() []error { return []error{e.error, ErrUnavailable} }

const (
	// maxOutage is how long a read waits for an unavailable target.
	maxOutage = 2 * time.Minute
	// maxFirstConnect replaces maxOutage if no connection has succeeded yet, because the address may be wrong.
	maxFirstConnect = 10 * time.Second
	// maxFileOutage is used instead of maxOutage when one file can't be opened but other reads from the target work.
	maxFileOutage = 30 * time.Second
	// noticeInterval is the time between two messages about an outage.
	noticeInterval = 15 * time.Second
)

// waiting wraps a backup target so that reads wait out an outage.
type waiting struct {
	Target
	notify  func(message string)
	reached atomic.Bool // a connection has succeeded
	gaveUp  atomic.Bool // so that a caller that goes on to other files doesn't wait for each
}

// Waiting wraps t so that reads wait out an outage instead of failing; see Options.Wait.
func Waiting(t Target, notify func(message string)) Target {
	return &waiting{Target: t, notify: notify}
}

// retry calls read until the target is available, or until the outage has lasted too long.
func retry[T any](ctx context.Context, w *waiting, read func() (T, error)) (T, error) {
	var noticed time.Time
	for began := time.Now(); ; {
		result, err := read()
		limit := maxFirstConnect
		if w.reached.Load() || !isUnreachable(err) {
			w.reached.Store(true)
			limit = maxOutage
		}
		switch waited := time.Since(began); {
		case !errors.Is(err, ErrUnavailable):
			if w.gaveUp.Store(false); err == nil && !noticed.IsZero() {
				w.notify("the target responds again")
			}
			return result, err
		case w.gaveUp.Load(), !w.reached.Load() && isUnknownHost(err):
			return result, err
		case waited >= limit:
			w.gaveUp.Store(true)
			return result, fmt.Errorf("gave up after %v: %w", waited.Round(time.Second), err)
		case time.Since(noticed) >= noticeInterval:
			noticed = time.Now()
			w.notify(fmt.Sprintf("waiting up to %v: %v", (limit - waited).Round(time.Second), err))
		}
		if wait.Sleep(ctx, time.Second/2) != nil {
			return result, context.Cause(ctx)
		}
	}
}

func (w *waiting) ReadDir(ctx context.Context, folder, after string, limit int) (Page, error) {
	return retry(ctx, w, func() (Page, error) { return w.Target.ReadDir(ctx, folder, after, limit) })
}

func (w *waiting) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	began := time.Now()
	r, err := retry(ctx, w, func() (io.ReadCloser, error) {
		r, err := w.Target.Open(ctx, name, offset)
		if errors.Is(err, ErrUnavailable) && time.Since(began) >= maxFileOutage && !w.gaveUp.Load() && w.respondsToReads(ctx) {
			if r, err = w.Target.Open(ctx, name, offset); errors.Is(err, ErrUnavailable) { // the outage may just have ended
				err = errors.New(err.Error()) // other files may lead to the same state
			}
		}
		return r, err
	})
	if err != nil {
		return nil, err
	}
	return waitingFile{r, ctx, w}, nil
}

// respondsToReads reports whether the backup target is available, by reading a file that doesn't exist.
func (w *waiting) respondsToReads(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := Read(ctx, w.Target, "muster-probe", 0, 0)
	return errors.Is(err, fs.ErrNotExist)
}

// waitingFile wraps a [resumingFile] to retry failed reads.
type waitingFile struct {
	io.ReadCloser
	ctx    context.Context
	target *waiting
}

func (f waitingFile) Read(p []byte) (int, error) {
	return retry(f.ctx, f.target, func() (int, error) { return f.ReadCloser.Read(p) })
}

// A resumingFile opens its file again at the current offset if reading breaks off. Read may be called again
// after it has returned [ErrUnavailable].
type resumingFile struct {
	open   func(offset int64) (io.ReadCloser, error)
	wrap   func(error) error // adds the target and the name
	offset int64             // of the next byte
	body   io.ReadCloser     // nil after reading has broken off
	closed bool
}

func openResuming(offset int64, open func(int64) (io.ReadCloser, error), wrap func(error) error) (io.ReadCloser, error) {
	body, err := open(offset)
	if err != nil {
		return nil, wrap(err)
	}
	return &resumingFile{open: open, wrap: wrap, offset: offset, body: body}, nil
}

func (f *resumingFile) Read(p []byte) (n int, err error) {
	for resumed := false; !f.closed; resumed = true {
		if f.body == nil {
			if f.body, err = f.open(f.offset); err != nil {
				return 0, f.wrap(err)
			}
		}
		n, err = f.body.Read(p)
		if f.offset += int64(n); err == nil || err == io.EOF {
			return n, err
		}
		if !isOutage(err) {
			return n, f.wrap(err)
		}
		_ = f.body.Close()
		if f.body = nil; n > 0 {
			return n, nil
		}
		if resumed {
			return 0, f.wrap(err)
		}
	}
	return 0, fs.ErrClosed
}

func (f *resumingFile) Close() error {
	if f.closed = true; f.body == nil {
		return nil
	}
	return f.body.Close()
}

// isOutage reports whether err is [ErrUnavailable], or means that a network file system has lost its server.
func isOutage(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return errors.Is(err, ErrUnavailable) ||
		slices.Contains([]syscall.Errno{syscall.ESTALE, syscall.ENOTCONN, syscall.EHOSTDOWN, syscall.ETIMEDOUT}, errno)
}
