package servecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

const (
	// stopTime is how long a stopping member has to transfer leadership and to finish the
	// requests in flight.
	stopTime = 5 * time.Second
	// closeTime is how long a member has to close its files after stopTime. Together they are less than the 10 s after
	// which Docker kills a container.
	closeTime = 3 * time.Second
	// printTime is how long exitLate waits for its error message to be written.
	printTime = 500 * time.Millisecond
)

// stopSignals listens for SIGINT and SIGTERM, and reports each on the returned channel. The caller must call ignore to
// stop listening. The late callback, if not nil, runs if shutdown takes longer than stopTime+closeTime from the first
// signal.
func stopSignals(p *cmdline.Process, late func()) (signals <-chan struct{}, ignore func()) {
	in := p.Signals
	if in == nil {
		in = make(chan os.Signal, 2)
		signal.Notify(in, os.Interrupt, syscall.SIGTERM)
	}
	out, done := make(chan struct{}, 2), make(chan struct{})
	go func() {
		var timeout <-chan time.Time
		for {
			select {
			case <-in:
				if timeout == nil && late != nil {
					timeout = time.After(stopTime + closeTime)
				}
				wait.Notify(out) // nobody waits for a third signal
			case <-timeout:
				late()
			case <-done:
				return
			}
		}
	}()
	return out, func() { signal.Stop(in); close(done) }
}

// errSignal means that a signal arrived while the node was being started.
var errSignal = errors.New("stopped by a signal")

// cancelOnSignal calls run with a context that a signal cancels, and waits for run to return. After
// a signal the result is errSignal, unless run has failed for another reason.
func cancelOnSignal(ctx context.Context, signals <-chan struct{}, run func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	select {
	case err := <-done:
		return err
	case <-signals:
		cancel()
	}
	if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return errSignal
}

// exitLate ends a process that has not stopped in time, and prints why. srv is nil if the
// server was still starting.
func exitLate(p *cmdline.Process, srv *server.Server) {
	code := make(chan cmdline.ExitCode, 1)
	go func() { // a stalled disk can block the store, and standard error if that is a file
		err := lateError(srv)
		p.PrintError(err)
		code <- cmdline.ExitCodeOf(err)
	}()
	select {
	case c := <-code:
		p.Exit(int(c))
	case <-time.After(printTime):
		p.Exit(int(cmdline.ExitDisk))
	}
}

// lateError returns why a server has not stopped in time.
func lateError(srv *server.Server) error {
	if srv == nil {
		return errors.New("ended by force, because the node was still starting when it was told to stop; " +
			"its disk may have stalled; nothing was changed")
	}
	cause := "the disk is too slow to close the files"
	for _, r := range srv.Why() {
		if r.Code == reasoncode.DiskStalled || r.Code == reasoncode.ApplyStalled {
			cause = r.Text
		}
	}
	return &cmdline.ExitError{Code: cmdline.ExitDisk, Err: fmt.Errorf(
		"ended by force, because the node did not stop within %v: %s; no acknowledged write is lost", stopTime+closeTime, cause)}
}

// stop stops a server. If another signal arrives, it returns without waiting for the shutdown to finish.
func stop(ctx context.Context, srv *server.Server, signals <-chan struct{}) error {
	stopped := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, stopTime)
		defer cancel()
		stopped <- srv.Stop(ctx)
	}()
	select {
	case err := <-stopped:
		return err
	case <-signals:
		return errors.New("stopped at once, because a second signal arrived")
	}
}
