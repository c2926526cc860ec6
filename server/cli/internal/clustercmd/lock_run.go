package clustercmd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Hold keeps the lock until a signal arrives. It returns an error if the lock is lost first.
func (l *heldLock) Hold() error {
	if _, err := l.await(nil, func(time.Time) {}); err != nil {
		return fmt.Errorf("the lock was lost: %w", err)
	}
	return nil
}

// await returns the next signal, or nil when done is closed. It returns an error if the lock is lost or about to be
// lost. At the start and after each renewal, it calls extend with the time until which the command may run.
func (l *heldLock) await(done <-chan struct{}, extend func(time.Time)) (s os.Signal, _ error) {
	for ended := false; l.held.Err() == nil; {
		if ended {
			return s, nil
		}
		stop := l.until.Load().Add(-l.grace)
		extend(stop)
		select {
		case s = <-l.signals:
			ended = true
		case <-done:
			ended = true
		case <-l.renewed:
		case <-l.held.Done():
		case <-time.After(time.Until(stop)):
		}
		if time.Until(stop) <= 0 { // whichever case was selected, the guard has begun to stop the command
			l.lose(errNotRenewed)
		}
	}
	return nil, context.Cause(l.held)
}

// Run runs a command as the child of a guard, and forwards signals to it. It returns when the command and its
// descendants have exited, with an error for a nonzero exit code. If the lock is lost, they are terminated.
func (l *heldLock) Run(p *cmdline.Process, command []string, env ...string) error {
	self, err := executable()
	if err != nil {
		return err
	}
	guard := p.Subprocess(append([]string{self}, command...), env...)
	guard.Args[0] = guardName
	deadlines, err := guard.StdinPipe()
	if err != nil {
		return err
	}
	isolate(guard)
	killOrphans := adoptOrphans()
	if err := guard.Start(); err != nil {
		return err
	}
	var result error
	done := make(chan struct{})
	go func() {
		defer close(done)
		if result = guard.Wait(); !guard.ProcessState.Exited() {
			killOrphans()
		}
	}()
	extend := func(stop time.Time) {
		// Read the wall clock anew, because it may have jumped since the renewal. The write fails if the guard has exited.
		d := deadline{Term: time.Now().Add(time.Until(stop)).UnixNano(), Grace: l.grace * 3 / 4}
		_ = binary.Write(deadlines, binary.BigEndian, d)
	}
	s, lost := l.await(done, extend)
	for ; s != nil; s, lost = l.await(done, extend) {
		signalGroup(guard.Process, s)
	}
	if lost != nil {
		// If the lease has not expired yet, the command may clean up in the remaining time. Otherwise the guard must kill
		// it at once, because another client may already hold the lock.
		if !errors.Is(lost, errNotRenewed) {
			_ = deadlines.Close()
		}
		resume(guard.Process)
		<-done
		return &cmdline.ExitError{
			Code: cmdline.ExitUnknown, Err: fmt.Errorf("%s was stopped, because the lock was lost: %w", command[0], lost),
		}
	}
	failure, ok := errors.AsType[*exec.ExitError](result)
	if !ok {
		return result
	}
	code := exitCode(failure.Sys().(syscall.WaitStatus))
	return &cmdline.ExitError{Code: cmdline.ExitCode(code), Err: fmt.Errorf("%s: %w", command[0], result)}
}
