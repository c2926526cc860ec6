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

// cloneCheck records what is known about the state's Clone method.
//
// A clone may share memory with the state, which is correct only if Apply never changes that memory. Nothing in the
// types says so. Therefore such a state is hashed between two commands, and a snapshot of such a clone must decode to
// the fingerprint that the clone had when it was made.
type cloneCheck struct {
	shares  bool        // a clone has shared memory with the state
	failed  bool        // a clone has differed from the state
	changed atomic.Bool // a clone has changed while it was being saved
}

const (
	// cloneSample is the number of elements that are spot-checked against the original state before a clone is hashed.
	cloneSample = 5000
	// quickFingerprint tells a small state from a large one, by the time that its fingerprint takes.
	quickFingerprint = 20 * time.Millisecond
)

// Capture implements statemachine.MemoryCapturer. The result implements statemachine.Hasher only if the clone equals the
// state and shares no memory with it.
func (m cloningMachine[S, C, R]) Capture() statemachine.Saver {
	if m.clones.failed || m.clones.changed.Load() {
		return m.saveNow()
	}
	c := m.capture()
	if c.err != nil {
		return c
	} else if !m.isTrueClone(c.contents.state) {
		return m.saveNow()
	} else if sharing := exact.FindSharing(m.contents.state, c.contents.state); sharing != exact.SharesNothing {
		return m.saveShared(&c.contents, sharing)
	}
	return c
}

// saveFunc is a statemachine.Saver.
type saveFunc func(io.Writer) error

func (save saveFunc) Save(w io.Writer) error { return save(w) }

// saveShared returns a function that writes a snapshot of a clone that shares memory with the state. The function
// fails if Apply has changed that memory in the meantime.
func (m cloningMachine[S, C, R]) saveShared(clone *contents[S, R], sharing exact.Sharing) saveFunc {
	began := time.Now()
	fingerprint := exact.Fingerprint(clone.state)
	if fingerprint == 0 {
		return m.saveNow()
	}
	// If Apply wrote to a map while it is saved, the process would end. For a small state, commands wait instead.
	pause := sharing == exact.SharesMaps && time.Since(began) < quickFingerprint
	return func(w io.Writer) error {
		if pause {
			m.mu.RLock()
			defer m.mu.RUnlock()
		}
		err := m.save(w, clone, fingerprint)
		if errors.Is(err, exact.ErrChanged) || errors.Is(err, statemachine.ErrUnsavable) && exact.Fingerprint(clone.state) != fingerprint {
			m.clones.changed.Store(true)
			m.opt.Logger.Error(errSharedClone.Error())
			return unsavable(errSharedClone)
		}
		return err
	}
}

// Summarize implements statemachine.Summarizer. It hashes a clone of the state, unless the clone shares memory with the
// state. It only spot-checks the clone, because a wrong hash, unlike a wrong snapshot, loses no data.
func (m cloningMachine[S, C, R]) Summarize() func() (statemachine.Summary, error) {
	if m.clones.shares {
		return m.machine.Summarize()
	}
	c := m.capture()
	m.clones.shares = c.err == nil && exact.FindSharing(m.contents.state, c.contents.state) != exact.SharesNothing
	if c.err != nil || m.clones.shares || exact.Sample(m.contents.state, cloneSample) != exact.Sample(c.contents.state, cloneSample) {
		return m.machine.Summarize()
	} else if m.clones.failed {
		// Clone is known to be faulty, so return no hash. Hashing the real state instead would cause a false mismatch:
		// other members, or this one after a restart, may not know of the fault and still hash their clones.
		return func() (statemachine.Summary, error) { return statemachine.Summary{}, unsavable(errFaultyClone) }
	}
	return func() (statemachine.Summary, error) { return m.summarize(&c.contents, unlimited) }
}

var (
	errFaultyClone = errors.New("the result of Clone differs from the state")
	errSharedClone = errors.New("the result of Clone shares memory that Apply changes, so its snapshot was discarded, " +
		"and this member now pauses for each snapshot; Clone must also copy the records behind pointers, slices and maps")
)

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
	err := exact.Rules{Level: exact.Equivalent}.Compare(m.contents.state, clone)
	if m.clones.failed = err != nil; err != nil {
		m.opt.Logger.Error("the result of Clone differs from the state, so this member pauses for each snapshot", "error", err)
	}
	return err == nil
}

// saveNow is Capture's fallback if it can't rely on a clone. It encodes the state into a buffer, and returns a function
// that writes the buffer.
func (m cloningMachine[S, C, R]) saveNow() saveFunc {
	var saved bytes.Buffer
	err := m.Save(&saved)
	return func(w io.Writer) error {
		if err != nil {
			return err
		}
		return writeAll(w, saved.Bytes())
	}
}

// captured is a copy of the replicated state that later commands don't change.
type captured[S, C, R any] struct {
	program  *program[S, C, R]
	contents contents[S, R]
	err      error // why there is no copy
}

// Save implements statemachine.Saver.
func (c *captured[S, C, R]) Save(w io.Writer) error {
	if c.err != nil {
		return c.err
	}
	return c.program.save(w, &c.contents, 0)
}

// Hash implements statemachine.Hasher.
func (c *captured[S, C, R]) Hash() (uint64, error) {
	if c.err != nil {
		return 0, c.err
	}
	s, err := c.program.summarize(&c.contents, unlimited)
	return s.Sum, err
}
