package typed

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed/internal/exact"
)

// cloningMachine is a machine whose state has a Clone method.
type cloningMachine[S, C, R any] struct{ *machine[S, C, R] }

// cloneCheck records whether the state's Clone method has ever returned a faulty copy. If so, Capture encodes the
// original state instead.
type cloneCheck struct {
	failed bool
	took   time.Duration // time for the last save within Capture
	wanted atomic.Bool   // the node has tried to save a capture that had no snapshot
}

const (
	// cloneSample is the number of elements that are spot-checked against the original state before a clone is hashed.
	cloneSample = 5000
	// quickSave is the longest encoding time that counts as cheap. If Clone is faulty, Capture must encode the state
	// instead. If that was not cheap last time, Capture skips it until the node needs a snapshot.
	quickSave = 100 * time.Millisecond
)

// Capture implements statemachine.MemoryCapturer.
func (m cloningMachine[S, C, R]) Capture() statemachine.Saver {
	c := m.capture()
	if c.err == nil && !m.isTrueClone(c.contents.state) {
		c.write = m.saveNow()
	}
	return c
}

// Summarize implements statemachine.Summarizer by hashing a clone of the state. It only spot-checks the clone, because
// a wrong hash, unlike a wrong snapshot, loses no data.
func (m cloningMachine[S, C, R]) Summarize() func() (statemachine.Summary, error) {
	c := m.capture()
	if c.err != nil || exact.Sample(m.contents.state, cloneSample) != exact.Sample(c.contents.state, cloneSample) {
		return m.machine.Summarize()
	} else if m.clones.failed {
		// Clone is known to be faulty, so return no hash. Hashing the real state instead would cause a false mismatch:
		// other members, or this one after a restart, may not know of the fault and still hash their clones.
		return func() (statemachine.Summary, error) { return statemachine.Summary{}, unsavable(errFaultyClone) }
	}
	return func() (statemachine.Summary, error) { return m.summarize(&c.contents, unlimited) }
}

var errFaultyClone = errors.New("the result of Clone differs from the state")

func (m cloningMachine[S, C, R]) capture() *captured[S, C, R] {
	if m.isPaused() {
		return &captured[S, C, R]{err: errPaused}
	}
	state, err := m.cloneState()
	if err != nil {
		return &captured[S, C, R]{err: unsavable(fmt.Errorf("clone the state: %w", err))}
	}
	c := m.contents
	c.state, c.sessions, c.results, c.keys.positions, c.unreported = state, c.sessions.clone(), c.results.clone(), nil, m.reports.save()
	return &captured[S, C, R]{program: m.program, contents: c}
}

func (m cloningMachine[S, C, R]) cloneState() (_ *S, err error) {
	defer exact.Recover(&err)
	m.mu.Lock() // cloning a copy-on-write structure changes the original
	defer m.mu.Unlock()
	if state := m.clone(m.contents.state); state != nil {
		return state, nil
	}
	return nil, errors.New("Clone has returned nil")
}

// isTrueClone reports whether the result of the state's Clone method equals the state, so that a snapshot can be made
// from it. The snapshot is later verified only against the clone, so only this check can find a field that Clone
// forgets. The check blocks commands, but skips the memory that the clone shares with the state.
func (m cloningMachine[S, C, R]) isTrueClone(clone *S) bool {
	if m.clones.failed {
		return false
	}
	_, err := exact.Rules{Level: exact.Equivalent}.Compare(m.contents.state, clone)
	if m.clones.failed = err != nil; err != nil {
		m.opt.Logger.Error("the result of Clone differs from the state, so this member pauses for each snapshot", "error", err)
	}
	return err == nil
}

// saveNow is Capture's fallback when the state's Clone method is faulty. It encodes the state into a buffer and returns
// a function that writes the buffer.
//
// The buffer may go unused: if a wrapper hides the machine's Summarize method, the node also calls Capture just to hash
// the state. So saveNow skips the encoding if it was slow last time. If the returned function is called after all, it
// fails and forces the next saveNow to encode.
func (m cloningMachine[S, C, R]) saveNow() func(io.Writer) error {
	check := &m.clones
	if check.took > quickSave && !check.wanted.Load() {
		return func(io.Writer) error {
			check.wanted.Store(true)
			return unsavable(fmt.Errorf("%w; the next attempt does without Clone", errFaultyClone))
		}
	}
	var saved bytes.Buffer
	began := time.Now()
	err := m.Save(&saved)
	check.took = time.Since(began)
	return func(w io.Writer) error {
		if check.wanted.Store(false); err != nil {
			return err
		}
		return writeAll(w, saved.Bytes())
	}
}

// captured is a copy of the replicated state that later commands don't change.
type captured[S, C, R any] struct {
	program  *program[S, C, R]
	contents contents[S, R]
	write    func(io.Writer) error // if not nil, it writes the snapshot
	err      error                 // why there is no copy
}

// Save implements statemachine.Saver.
func (c *captured[S, C, R]) Save(w io.Writer) error {
	switch {
	case c.err != nil:
		return c.err
	case c.write != nil:
		return c.write(w)
	}
	return c.program.save(w, &c.contents)
}

// Hash implements statemachine.Hasher.
func (c *captured[S, C, R]) Hash() (uint64, error) {
	if c.err != nil {
		return 0, c.err
	}
	s, err := c.program.summarize(&c.contents, unlimited)
	return s.Sum, err
}
