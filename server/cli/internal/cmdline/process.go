package cmdline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/config"
)

// Process is the input, output and environment of a command. Tests replace them.
type Process struct {
	In       io.Reader
	Out, Err io.Writer
	Env      map[string]string
	Log      *slog.Logger // if not nil, errors are logged here instead of printed to Err
	Exit     func(code int)
	Signals  chan os.Signal // if not nil, replaces the signals of the operating system
	Network  muster.Network // if not nil, replaces the network of the operating system
}

// advised is an error whose text consists of a cause, and advice for the operator.
type advised interface {
	error
	Split() (cause, advice string)
}

// describe returns the message of an error, and the hint that belongs to it.
func describe(err error) (text, hint string) {
	text = err.Error()
	if r, ok := errors.AsType[advised](err); ok {
		cause, advice := r.Split()
		text, hint = strings.Replace(text, r.Error(), cause, 1), advice
	}
	if e, ok := errors.AsType[*ExitError](err); ok && e.Hint != "" {
		hint = e.Hint
	}
	return config.HideTokens(strings.TrimSpace(text)), hint
}

// PrintError prints an error, and the hint that belongs to it.
func (p *Process) PrintError(err error) {
	text, hint := describe(err)
	if p.Log != nil {
		attrs := []any{"err", text}
		if hint != "" {
			attrs = append(attrs, "advice", hint)
		}
		p.Log.Log(context.Background(), levelFatal, "exiting", attrs...)
		return
	}
	fmt.Fprintf(p.Err, "muster: %s\n", EscapeLines(text, "        "))
	if hint != "" {
		fmt.Fprintln(p.Err, EscapeLines(hint, ""))
	}
}

// Subprocess returns a command that shares p's stdout and stderr, has no stdin, and adds env to its environment.
func (p *Process) Subprocess(command []string, env ...string) *exec.Cmd {
	c := exec.Command(command[0], command[1:]...)
	c.Stdout, c.Stderr, c.Env = Unchecked(p.Out), p.Err, append(os.Environ(), env...)
	return c
}

// brokenPipe receives SIGPIPE, and is never read. It is global because a test may call [Interruptible] in a synctest
// bubble, and the runtime must not deliver a signal to a channel that was made there.
var brokenPipe = make(chan os.Signal, 1)

// Interruptible calls run with a context that is canceled on the first signal, so that run can remove its temporary
// files. A second signal kills the process.
func Interruptible(ctx context.Context, run func(context.Context) error) error {
	signals := []os.Signal{syscall.SIGTERM}
	for _, s := range []os.Signal{os.Interrupt, syscall.SIGHUP} {
		if !signal.Ignored(s) { // as under nohup
			signals = append(signals, s)
		}
	}
	ctx, stop := signal.NotifyContext(ctx, signals...)
	defer stop()
	defer context.AfterFunc(ctx, stop)()
	// Catch SIGPIPE, so that printing progress to a closed pipe doesn't kill the process.
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	err := run(ctx)
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted; nothing was changed")
	}
	return err
}
