package live

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
)

// ErrClosed is the cause with which a node stops if the program has closed it.
var ErrClosed = errors.New("closed")

// Context returns a context that ends when the node has to stop. Its cause is the argument of Stop.
func (s *State) Context() context.Context { return s.ctx }

// Stop makes the node stop because of cause, and doesn't wait. Only the first call has an effect.
func (s *State) Stop(cause error) { s.cancel(cause) }

// Closed reports whether the node stops because the program has closed it.
func (s *State) Closed() bool { return errors.Is(context.Cause(s.ctx), ErrClosed) }

// StoppedErr returns the error for the callers of a node that has stopped.
func (s *State) StoppedErr() error {
	if cause := context.Cause(s.ctx); cause != nil && !errors.Is(cause, ErrClosed) {
		return fmt.Errorf("%w: %w", ErrStopped, cause)
	}
	return ErrStopped
}

// Go calls f in a new goroutine that Join waits for. It must not be called from a goroutine of the embedding program,
// because Join may have returned already.
func (s *State) Go(f func()) { s.group.Go(func() { s.RunOwned(f) }) }

// Join waits until all goroutines that Go has started have ended.
func (s *State) Join() { s.group.Wait() }

// RunOwned calls f. While f runs, OwnsCaller returns true on the calling goroutine.
func (s *State) RunOwned(f func()) {
	id := GoroutineID()
	s.owned.Store(id, nil)
	defer s.owned.Delete(id)
	f()
}

// OwnsCaller reports whether the caller runs on a goroutine that a closing node waits for.
func (s *State) OwnsCaller() bool {
	_, ok := s.owned.Load(GoroutineID())
	return ok
}

// GoroutineID returns the ID of the calling goroutine. It takes several microseconds.
func GoroutineID() uint64 {
	var buf [64]byte
	fields := bytes.Fields(buf[:runtime.Stack(buf[:], false)]) // goroutine 18 [running]:
	id, _ := strconv.ParseUint(string(fields[1]), 10, 64)
	return id
}

// Receive returns the next value from c, or an error if ctx or the node ends first.
func Receive[T any](ctx context.Context, s *State, c <-chan T) (v T, err error) {
	select {
	case v = <-c:
		return v, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-s.ctx.Done():
		err = s.StoppedErr()
	}
	// Check c once more. If a value has arrived just as the wait ended, return it instead of the error.
	select {
	case v = <-c:
		return v, nil
	default:
		return v, err
	}
}
