package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

// checkedOutput is the standard output of a command. The first write that fails ends the command's
// context and decides its exit code, so commands need not check their writes.
type checkedOutput struct {
	w      io.Writer
	ctx    context.Context //nolint:containedctx // its cause is the error of the first failed write
	cancel context.CancelCauseFunc
}

func newCheckedOutput(w io.Writer) *checkedOutput {
	o := &checkedOutput{w: w}
	o.ctx, o.cancel = context.WithCancelCause(context.Background())
	return o
}

// Write implements io.Writer.
func (o *checkedOutput) Write(b []byte) (int, error) {
	n, err := o.w.Write(b)
	if err != nil {
		o.cancel(err)
	}
	return n, err
}

// check returns err, the error of a command, combined with the error of a failed write if there was one.
func (o *checkedOutput) check(err error) error {
	failure := context.Cause(o.ctx)
	if failure == nil {
		return err
	}
	out := &exit.Error{Code: exit.Output, Err: fmt.Errorf("the output is incomplete: %w", failure)}
	if err != nil && !errors.Is(err, failure) && !errors.Is(err, context.Canceled) {
		return errors.Join(err, out) // the code of err has priority, if it has one
	}
	return out
}

// unchecked returns the writer below a [checkedOutput]. It is for a log, whose failure must not stop a
// member, and for code that needs the file itself.
func unchecked(w io.Writer) io.Writer {
	if o, ok := w.(*checkedOutput); ok {
		return o.w
	}
	return w
}
