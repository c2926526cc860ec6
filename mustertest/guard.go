package mustertest

import (
	"time"

	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// guard wraps the state machine of a node with a lock, so that the test can read the state
// between two calls of the node.
type guard struct {
	statemachine.Machine

	// The methods of these optional interfaces don't need the lock.
	statemachine.Checker
	statemachine.Timekeeper
	statemachine.Verifier
	storehooks.Preparer
	storehooks.Previewer
	storehooks.Sized
	storehooks.Waiter

	// lock serializes the calls that read or change the state. It is a channel rather than a mutex, because blocking on
	// a mutex stops the clock of a synctest bubble.
	lock    chan struct{}
	valid   bool   // the machine is open, and the last change of the state has succeeded
	through uint64 // the index of the state
}

// newGuard returns a guard for m, and the machine to pass to the node.
//
// The returned machine is a Capturer or a Hasher only if m is. It always implements the other
// optional interfaces. If m lacks one of them, its methods return results that have no effect.
func newGuard(m statemachine.Machine) (*guard, statemachine.Machine) {
	g := &guard{
		Machine:    m,
		Checker:    orNoEffect[statemachine.Checker](m),
		Timekeeper: orNoEffect[statemachine.Timekeeper](m),
		Verifier:   orNoEffect[statemachine.Verifier](m),
		Preparer:   orNoEffect[storehooks.Preparer](m),
		Previewer:  orNoEffect[storehooks.Previewer](m),
		Sized:      orNoEffect[storehooks.Sized](m),
		Waiter:     orNoEffect[storehooks.Waiter](m),
		lock:       make(chan struct{}, 1),
	}
	_, captures := m.(statemachine.Capturer)
	_, hashes := m.(statemachine.Hasher)
	switch {
	case captures && hashes:
		return g, struct {
			*guard
			guardedCapturer
			guardedHasher
		}{g, guardedCapturer{g}, guardedHasher{g}}
	case captures:
		return g, struct {
			*guard
			guardedCapturer
		}{g, guardedCapturer{g}}
	case hashes:
		return g, struct {
			*guard
			guardedHasher
		}{g, guardedHasher{g}}
	}
	return g, g
}

func (g *guard) acquire() { g.lock <- struct{}{} }
func (g *guard) release() { <-g.lock }

// tryAcquire is like acquire, but returns false instead of waiting.
func (g *guard) tryAcquire() bool {
	select {
	case g.lock <- struct{}{}:
		return true
	default:
		return false
	}
}

func (g *guard) Open(dir string) (uint64, error) {
	g.acquire()
	defer g.release()
	applied, err := g.Machine.Open(dir)
	g.valid, g.through = err == nil, applied
	return applied, err
}

func (g *guard) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	g.acquire()
	defer g.release()
	results, err := g.Machine.Apply(through, entries)
	g.valid, g.through = err == nil, through
	return results, err
}

func (g *guard) Checkpoint(dir string) error {
	g.acquire()
	defer g.release()
	return g.Machine.Checkpoint(dir)
}

func (g *guard) Restore(dir string, through uint64) error {
	g.acquire()
	defer g.release()
	err := g.Machine.Restore(dir, through)
	g.valid, g.through = err == nil, through
	return err
}

func (g *guard) Close() error {
	g.acquire()
	defer g.release()
	g.valid = false
	return g.Machine.Close()
}

type guardedCapturer struct{ g *guard }

func (c guardedCapturer) Capture() (statemachine.Captured, error) {
	c.g.acquire()
	defer c.g.release()
	return c.g.Machine.(statemachine.Capturer).Capture()
}

type guardedHasher struct{ g *guard }

func (h guardedHasher) Hash() (uint64, error) {
	h.g.acquire()
	defer h.g.release()
	return h.g.Machine.(statemachine.Hasher).Hash()
}

func (g *guard) Summarize() func() (statemachine.Summary, error) {
	g.acquire()
	defer g.release()
	if s, ok := g.Machine.(statemachine.Summarizer); ok {
		return s.Summarize()
	}
	return nil
}

// orNoEffect returns m as the optional interface T, or noEffect if m doesn't implement T.
func orNoEffect[T any](m statemachine.Machine) T {
	if t, ok := m.(T); ok {
		return t
	}
	return any(noEffect{}).(T)
}

// noEffect implements the optional interfaces of a guard whose machine lacks them.
type noEffect struct{}

func (noEffect) Check() (warnings []string, err error)                            { return nil, nil }
func (noEffect) ReplicatedTime() time.Time                                        { return time.Time{} }
func (noEffect) Verify(func(int) error) error                                     { return nil }
func (noEffect) VerifyCheckpoint(string, uint64, []string, func(int) error) error { return nil }
func (noEffect) Damaged() <-chan error                                            { return nil }
func (noEffect) Prepare() error                                                   { return nil }
func (noEffect) Preview(uint64, []statemachine.Entry)                             {}
func (noEffect) PreviewGap(first, last uint64)                                    {}
func (noEffect) ImageBytes() (size int64, settled bool)                           { return 0, false }
func (noEffect) WaitsForRoom() error                                              { return nil }
func (noEffect) Interrupt()                                                       {}
