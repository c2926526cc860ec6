package cmdline

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// progressShown records that a progress line has been printed. ShowElapsed resets it.
var progressShown atomic.Bool

// ShowElapsed prints the elapsed time whenever a command has printed no progress for two seconds, until stop is
// called. It prints only to a terminal.
func (p *Process) ShowElapsed(activity string) (stop func()) {
	if !IsTerminal(p.Err) {
		return func() {}
	}
	_, stop = wait.Go(context.Background(), func(ctx context.Context) {
		for start := time.Now(); wait.Sleep(ctx, 2*time.Second) == nil; {
			if !progressShown.Swap(false) {
				Printf(p.Err, "still %s, after %s\n", activity, time.Since(start).Round(time.Second))
			}
		}
	})
	return stop
}

// NewProgress returns a function that prints a line to standard error, at most once a second. It prints nothing in the
// first second, and doesn't print the same line twice in a row.
func (p *Process) NewProgress() func(format string, args ...any) {
	printed, last := time.Now(), ""
	return func(format string, args ...any) {
		if time.Since(printed) < time.Second {
			return
		}
		if line := fmt.Sprintf(format, args...); line != last {
			printed, last = time.Now(), line
			progressShown.Store(true)
			Printf(p.Err, "%s\n", line)
		}
	}
}
