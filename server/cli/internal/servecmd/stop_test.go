package servecmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// An import of etcd's data can take longer than a supervisor waits after its signal.
func TestSignalCancelsAStepOfTheStart(t *testing.T) {
	for _, tc := range []struct{ result, want error }{
		{fmt.Errorf("import: %w", context.Canceled), errSignal},
		{nil, errSignal}, // the signal was consumed, so the node must not start
		{syscall.EIO, syscall.EIO},
	} {
		signals := make(chan struct{})
		err := cancelOnSignal(t.Context(), signals, func(ctx context.Context) error {
			signals <- struct{}{}
			<-ctx.Done()
			return tc.result
		})
		if !errors.Is(err, tc.want) {
			t.Errorf("the step returned %v: got %v, want %v", tc.result, err, tc.want)
		}
	}
}

// A server that does not stop in time is ended, and the message says why.
func TestExitLate(t *testing.T) {
	var stderr bytes.Buffer
	code := cmdline.ExitOK
	p := &cmdline.Process{Err: &stderr, Exit: func(c int) { code = cmdline.ExitCode(c) }}
	exitLate(p, nil)
	if code != cmdline.ExitFailed || !strings.Contains(stderr.String(), "still starting") {
		t.Errorf("exit %d, %s", code, stderr.String())
	}
}
