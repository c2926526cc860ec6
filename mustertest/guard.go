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
	g := &guard{Machine: m, lock: make(chan struct{}, 1)}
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

func (g *guard) Check() (warnings []string, err error) {
	if c, ok := g.Machine.(statemachine.Checker); ok {
		return c.Check()
	}
	return nil, nil
}

func (g *guard) Prepare() error {
	if p, ok := g.Machine.(storehooks.Preparer); ok {
		return p.Prepare()
	}
	return nil
}

func (g *guard) Preview(first uint64, entries []statemachine.Entry) {
	if p, ok := g.Machine.(storehooks.Previewer); ok {
		p.Preview(first, entries)
	}
}

func (g *guard) PreviewGap(first, last uint64) {
	if p, ok := g.Machine.(storehooks.Previewer); ok {
		p.PreviewGap(first, last)
	}
}

func (g *guard) ImageBytes() (size int64, settled bool) {
	if s, ok := g.Machine.(storehooks.Sized); ok {
		return s.ImageBytes()
	}
	return 0, false
}

func (g *guard) WaitsForRoom() error {
	if w, ok := g.Machine.(storehooks.Waiter); ok {
		return w.WaitsForRoom()
	}
	return nil
}

func (g *guard) Interrupt() {
	if w, ok := g.Machine.(storehooks.Waiter); ok {
		w.Interrupt()
	}
}

func (g *guard) Verify(pace func(n int) error) error {
	if v, ok := g.Machine.(statemachine.Verifier); ok {
		return v.Verify(pace)
	}
	return nil
}

func (g *guard) VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error {
	if v, ok := g.Machine.(statemachine.Verifier); ok {
		return v.VerifyCheckpoint(dir, through, files, pace)
	}
	return nil
}

func (g *guard) Damaged() <-chan error {
	if v, ok := g.Machine.(statemachine.Verifier); ok {
		return v.Damaged()
	}
	return nil
}

func (g *guard) ReplicatedTime() time.Time {
	if k, ok := g.Machine.(statemachine.Timekeeper); ok {
		return k.ReplicatedTime()
	}
	return time.Time{}
}
