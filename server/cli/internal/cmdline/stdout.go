package cmdline

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// CheckedOutput is the standard output of a command. The first write that fails ends the command's
// context and decides its exit code, so commands need not check their writes.
type CheckedOutput struct {
	w      io.Writer
	ctx    context.Context //nolint:containedctx // its cause is the error of the first failed write
	cancel context.CancelCauseFunc
}

// NewCheckedOutput wraps w. The returned context ends when a write fails.
func NewCheckedOutput(ctx context.Context, w io.Writer) (*CheckedOutput, context.Context) {
	o := &CheckedOutput{w: w}
	o.ctx, o.cancel = context.WithCancelCause(ctx)
	return o, o.ctx
}

// Write implements io.Writer.
func (o *CheckedOutput) Write(b []byte) (int, error) {
	n, err := o.w.Write(b)
	if err != nil {
		o.cancel(err)
		return n, context.Cause(o.ctx) // the first failure, so that Check reports it only once
	}
	return n, nil
}

// Check combines a command's error with any error from writing its output.
func (o *CheckedOutput) Check(err error) error {
	failure := context.Cause(o.ctx)
	if failure == nil {
		return err
	}
	out := &ExitError{Code: ExitOutput, Err: fmt.Errorf("the output is incomplete: %w", failure)}
	if err != nil && !errors.Is(err, failure) && !errors.Is(err, context.Canceled) {
		return errors.Join(err, out) // the code of err has priority, if it has one
	}
	return out
}

// Unchecked returns the writer that a [CheckedOutput] wraps. Use it for logging, where a failed write must not stop a
// member, and in code that needs the underlying file.
func Unchecked(w io.Writer) io.Writer {
	if o, ok := w.(*CheckedOutput); ok {
		return o.w
	}
	return w
}
