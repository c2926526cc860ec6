package testproc

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// Process is a program that can be started several times, one run after another. Only one
// goroutine at a time may start it. Other goroutines may call the other methods while it
// runs.
type Process struct {
	Log string   // path of a file for the output of all runs
	Env []string // variables to add to the environment, see CleanEnv

	cmd      *exec.Cmd     // of the last run; nil before the first
	done     chan struct{} // closed when the last run has ended
	logStart int64         // offset in Log of the output of the last run
}

// Start starts the program. The previous run must have ended.
func (p *Process) Start(program string, args ...string) error {
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // the process has its own copy
	if p.logStart, err = log.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	cmd, done := exec.Command(program, args...), make(chan struct{})
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(CleanEnv(os.Environ()), p.Env...)
	cmd.SysProcAttr = attributes()
	if err := cmd.Start(); err != nil {
		return err
	}
	p.cmd, p.done = cmd, done
	go func() {
		_ = cmd.Wait() // the exit code and the log say how it ended
		close(done)
	}()
	return nil
}

// CleanEnv returns env without the variables that would configure a server or
// its Go runtime.
func CleanEnv(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(e string) bool {
		name, _, _ := strings.Cut(e, "=")
		return strings.HasPrefix(name, "ETCD_") || strings.HasPrefix(name, "MUSTER_") ||
			name == "GOGC" || name == "GOMEMLIMIT" || name == "GODEBUG"
	})
}

// Done returns a channel that is closed when the process has ended. It is nil
// before the first run.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process was started and has not ended.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return p.done != nil
	}
}

// PID returns the process ID of the last run. There must have been one.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// ExitCode returns the exit code of the last run, or -1 if the process was never started, is still running, or was
// killed by a signal.
func (p *Process) ExitCode() int {
	if p.cmd == nil || p.Running() {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// Signal sends a signal to the process. It does nothing if the process doesn't
// run. On Linux, SIGSTOP has taken effect when Signal returns.
func (p *Process) Signal(s os.Signal) {
	if p.cmd != nil && p.cmd.Process.Signal(s) == nil { // the process may have ended already
		awaitStop(p.cmd.Process.Pid, s)
	}
}

// Kill sends SIGKILL and waits until the process has ended.
func (p *Process) Kill() {
	if p.cmd != nil {
		p.Signal(syscall.SIGKILL)
		<-p.done
	}
}

// Stop sends SIGTERM and waits until the process has ended. If this takes longer than the
// given duration, it returns an error and leaves the process running.
func (p *Process) Stop(within time.Duration) error {
	if !p.Running() {
		return nil
	}
	p.Signal(syscall.SIGTERM)
	if err := p.Wait(within); err != nil {
		return fmt.Errorf("after SIGTERM: %w", err)
	}
	return nil
}

// Wait waits until the process has ended. It returns an error if that takes longer than the given duration.
func (p *Process) Wait(within time.Duration) error {
	select {
	case <-p.done:
		return nil
	case <-time.After(within):
		return fmt.Errorf("the process of %s has not ended within %v", p.Log, within)
	}
}

// Output returns everything that the process has printed in all runs.
func (p *Process) Output() string {
	b, _ := os.ReadFile(p.Log) // without a log there was no output
	return string(b)
}

// LastLines returns the end of the process's output, limited to the given number of lines. If the output contains a
// panic or fatal error, the excerpt starts there instead.
func (p *Process) LastLines(lines int) string {
	all := strings.Split(strings.TrimSpace(p.Output()), "\n")
	from := slices.IndexFunc(all, func(l string) bool {
		return strings.HasPrefix(l, "panic: ") || strings.Contains(l, `"level":"fatal"`) || strings.Contains(l, `"level":"panic"`)
	})
	if from < 0 {
		from = max(0, len(all)-lines)
	}
	return strings.Join(all[from:min(len(all), from+lines)], "\n")
}

// Alive returns an error with the last lines of the output if the
// process has ended.
func (p *Process) Alive() error {
	if p.Running() {
		return nil
	}
	return fmt.Errorf("the process of %s ended by itself: %s", p.Log, p.LastLines(10))
}

// Await calls ready until it returns nil. If ctx ends first, it returns the
// last error of ready. If one of the processes ends, it returns an error with
// that process's output.
func Await(ctx context.Context, ready func() error, ps ...*Process) error {
	return AwaitEvery(ctx, 10*time.Millisecond, ready, ps...)
}

// AwaitEvery is like [Await], with the given pause between calls. Use it if ready is expensive.
func AwaitEvery(ctx context.Context, interval time.Duration, ready func() error, ps ...*Process) error {
	var ended error
	err := eventually.Every(ctx, interval, func() error {
		err := ready()
		for _, p := range ps {
			if err != nil && ended == nil {
				ended = p.Alive()
			}
		}
		if ended != nil {
			return nil
		}
		return err
	})
	return cmp.Or(ended, err)
}
