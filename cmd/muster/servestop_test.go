package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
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
