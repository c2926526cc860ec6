// Package eventually waits for a condition in tests, in real or in virtual time.
package eventually

import (
	"context"
	"errors"
	"time"
)

// Timeout is how long [True] and [NoError] wait. It can be generous, because only a failing test waits that long.
const Timeout = 2 * time.Minute

// TB has the methods of testing.TB that this package needs.
type TB interface {
	Helper()
	Fatalf(format string, args ...any)
}

var errFalse = errors.New("it is not so")

// True polls the condition until it holds. After [Timeout], it fails the test with the message "timed out waiting
// until", followed by the given description.
func True(t TB, what string, ok func() bool) {
	t.Helper()
	NoError(t, what, func() error {
		if !ok() {
			return errFalse
		}
		return nil
	})
}

// NoError calls try until it returns nil, and fails the test with the last error after [Timeout].
func NoError(t TB, what string, try func() error) {
	t.Helper()
	if err := Within(Timeout, try); err != nil {
		t.Fatalf("timed out waiting until %s: %v", what, err)
	}
}

// Within calls try until it returns nil or the timeout has passed, and returns the last result. The pauses
// begin at 5 ms and grow with the time that has passed, so that a long wait costs few calls.
func Within(timeout time.Duration, try func() error) error {
	for began := time.Now(); ; time.Sleep(min(5*time.Millisecond+time.Since(began)/10, time.Second)) {
		if err := try(); err == nil || time.Since(began) >= timeout {
			return err
		}
	}
}

// Every polls at a fixed interval until the callback returns nil. If ctx ends first, it returns the context's cause and
// the callback's last error. Use it to time a wait, or to catch a short-lived state.
func Every(ctx context.Context, interval time.Duration, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		case <-time.After(interval):
		}
	}
}
