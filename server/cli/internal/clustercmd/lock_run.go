package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Hold keeps the lock until a signal arrives. It returns an error if the lock is lost first.
func (l *heldLock) Hold() error {
	if _, err := l.await(nil); err != nil {
		return fmt.Errorf("the lock was lost: %w", err)
	}
	return nil
}

// await returns the next signal, or nil when done is closed. It returns an error if the lock is lost or
// about to be lost.
func (l *heldLock) await(done <-chan struct{}) (os.Signal, error) {
	for l.held.Err() == nil {
		left := l.timeLeft() - l.grace
		if left <= 0 {
			l.lose(errNotRenewed)
			break
		}
		select {
		case s := <-l.signals:
			return s, nil
		case <-done:
			return nil, nil
		case <-l.held.Done():
		case <-time.After(left):
		}
	}
	return nil, context.Cause(l.held)
}

// Run runs cmd and forwards signals to it. A nonzero exit code is returned as an error. If the lock is lost, Run
// terminates the command and its children.
func (l *heldLock) Run(cmd *exec.Cmd) error {
	// Stay on this thread, because Linux kills the child process when the thread that started it exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	isolate(cmd)
	if err := cmd.Start(); err != nil {
		return err
	}
	var result error
	done := make(chan struct{})
	go func() {
		defer close(done)
		result = cmd.Wait()
	}()
	s, lost := l.await(done)
	for ; s != nil; s, lost = l.await(done) {
		signalGroup(cmd.Process, s)
	}
	if lost != nil {
		// If the lease could not be renewed but has not expired yet, send SIGTERM and let the command clean up in the
		// remaining time. Otherwise kill it at once, because another client may already hold the lock.
		if left := l.timeLeft() - l.grace/4; errors.Is(lost, errNotRenewed) && left > 0 {
			signalGroup(cmd.Process, syscall.SIGTERM)
			select {
			case <-done:
			case <-time.After(left):
			}
		}
		signalGroup(cmd.Process, syscall.SIGKILL)
		<-done
		return &cmdline.ExitError{Code: cmdline.ExitUnknown, Err: fmt.Errorf("%s was stopped, because the lock was lost: %w", cmd.Args[0], lost)}
	}
	failure, ok := errors.AsType[*exec.ExitError](result)
	if !ok {
		return result
	}
	code := failure.ExitCode()
	if status, ok := failure.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		code = 128 + int(status.Signal()) // as in a shell
	}
	return &cmdline.ExitError{Code: cmdline.ExitCode(code), Err: fmt.Errorf("%s: %w", cmd.Args[0], result)}
}
