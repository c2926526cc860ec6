package mustertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/statemachine"
)

// require returns s's state machine as a T. It skips the current check if the machine doesn't implement T.
func require[T any](s *subject) T {
	x, ok := s.Machine.(T)
	if !ok {
		panic(violation{})
	}
	return x
}

// checkMachine calls m.Check if m is a [statemachine.Checker]. It logs the warnings and returns the error.
func checkMachine(t testing.TB, m statemachine.Machine) error {
	t.Helper()
	checker, ok := m.(statemachine.Checker)
	if !ok {
		return nil
	}
	warnings, err := checker.Check()
	for _, warning := range warnings {
		t.Logf("warning: %s", warning)
	}
	return err
}

func (w *harness) checkFindsNoFault() {
	check(checkMachine(w.t, w.start(w.tempDir()).Machine), "snapshots can't be verified")
}

func (s *subject) hash() uint64 {
	sum, err := require[statemachine.Hasher](s).Hash()
	check(err, "Hash")
	return sum
}

// hashDependsOnlyOnState compares the hashes of equal states that were built in different ways.
func (w *harness) hashDependsOnlyOnState() {
	for _, index := range traceIndexes { // the first state is small, and may have a map with two keys
		s := w.fresh(index)
		want := s.hash()
		for range samples {
			if got := s.hash(); got != want {
				fail("two calls of Hash returned %016x and %016x\nHash probably depends on the iteration order of a map.", want, got)
			}
		}
	}
	a, b := w.fresh(half), w.fresh(firstIndex+2)
	compare := func(after string) {
		if x, y := a.hash(), b.hash(); x != y {
			fail("the hash is %016x after Apply, but %016x after %s\n"+
				"A part of the state is lost, or the machine keeps a hash that it doesn't restore with the state.", x, y, after)
		}
	}
	b.hash() // a machine may cache the result
	dir := a.checkpoint()
	b.restore(dir)
	compare("Restore")
	b.stop()
	if b = w.start(b.dir); b.opened < half {
		b.restore(dir)
	}
	compare("Restore, Close and Open")
	a.apply(lastIndex, 3, true)
	b.apply(lastIndex, 3, true)
	compare("Restore and further commands")
	b = w.fresh(lastIndex)
	b.stop()
	b = w.replayed(b.dir, lastIndex)
	compare("Close, Open and applying lost entries again")
}

// hashShowsDifferences checks that the hash changes when the state does.
func (w *harness) hashShowsDifferences() {
	const cause = "Hash probably leaves out a part of the state."
	a := w.fresh(0)
	hashes := []uint64{a.hash()}
	for index := uint64(firstIndex); index <= lastIndex; index++ {
		a.apply(index, lastIndex, true)
		hashes = append(hashes, a.hash())
		if w.State == nil || !allEqual(hashes[len(hashes)-2:]) {
			continue
		}
		b := w.fresh(index - 1)
		withoutCommands(b, index) // b must reach the same index, because State may include it
		if x, y := a.state(), b.state(); x != y && a.hash() == b.hash() {
			fail("different states have the same hash %016x:\n%s\n%s\n%s", a.hash(), x, y, cause)
		}
		b.stop()
	}
	if allEqual(hashes) {
		w.checkCommandsAreValid()
	}
	if w.State != nil || !allEqual(hashes) {
		return
	}
	// The hash never changed. That is a fault only if the commands really changed the state, so check that first.
	a, b := w.fresh(half), w.fresh(0)
	withoutCommands(b, half)
	dir := a.checkpoint()
	differ := mustReadSaved(dir).inMemory && w.checkpointsDiffer(dir, b.checkpoint(), half)
	a.results = nil
	withCommands(a, lastIndex)
	withCommands(b, lastIndex)
	if differ || !slices.Equal(a.results, b.results) {
		fail("the commands changed the state, but the hash is always %016x\n%s", hashes[0], cause)
	}
}

// checkCommandsAreValid fails if the result of every command is an error. All other subtests would then pass without
// testing anything.
func (w *harness) checkCommandsAreValid() {
	results, err := w.fresh(0).Apply(lastIndex, w.entries(0, lastIndex, true))
	check(err, "Apply")
	if len(results) > 0 && !slices.ContainsFunc(results, func(r statemachine.Result) bool { _, failed := r.(error); return !failed }) {
		fail("no command has changed the state, and the first returned: %v\n"+
			"MachineTest.Command must return valid commands. For package typed, use Replica.Encode.", results[0])
	}
}

// captured holds the checkpoint and the hash of a point-in-time view from a [statemachine.Capturer].
type captured struct {
	dir    string
	hash   uint64
	hashed bool // the capture is a Hasher
}

// capture takes a point-in-time view of the state of s. Once begin is closed, another goroutine hashes, writes and
// closes that view. The returned function waits for that goroutine.
func (s *subject) capture(begin <-chan struct{}) func() captured {
	c, err := require[statemachine.Capturer](s).Capture()
	check(err, "Capture")
	out, done := captured{dir: s.w.tempDir()}, make(chan struct{})
	go func() {
		defer close(done)
		select {
		case <-begin:
		case <-time.After(2 * time.Second): // Apply may wait for Close, as bbolt does to grow its file
		}
		if h, ok := c.(statemachine.Hasher); ok {
			out.hash, err = h.Hash()
			out.hashed = true
		}
		err = errors.Join(err, c.Checkpoint(context.Background(), out.dir), c.Close())
	}()
	s.captures = append(s.captures, done)
	return func() captured {
		<-done
		check(err, "hash, write and close the capture")
		return out
	}
}

// captureNow takes a point-in-time view of the state of s, writes it, and returns once the view is closed.
func (s *subject) captureNow() captured {
	begin := make(chan struct{})
	close(begin)
	return s.capture(begin)()
}

// verify checks that the snapshot taken with Capture holds the state that the machine had halfway through the test's
// commands.
func (w *harness) verify(c captured, what string) {
	want, got := w.fresh(half), w.fresh(firstIndex+2)
	if _, ok := want.Machine.(statemachine.Hasher); ok && c.hashed && c.hash != want.hash() {
		fail("%s: its hash is %016x, but the machine's hash at that index is %016x", what, c.hash, want.hash())
	}
	check(got.Restore(c.dir, half), what+": Restore")
	got.through = half
	got.same(want, what)
	if got.describe() == "" && mustReadSaved(c.dir).inMemory && w.checkpointsDiffer(c.dir, want.captureNow().dir, half) {
		fail("%s: %s", what, differentCheckpoints)
	}
	got.sameFuture(want, what)
}

// captureRestores checks that a view from Capture, written out immediately, can be restored. It first abandons two
// other views, as a node might: one without writing it, and one by canceling the write.
func (w *harness) captureRestores() {
	s := w.fresh(firstIndex + 2)
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	for _, write := range []bool{false, true} {
		c, err := require[statemachine.Capturer](s).Capture()
		check(err, "Capture")
		if write {
			_ = c.Checkpoint(cancelled, w.tempDir()) // it may finish or fail
		}
		check(c.Close(), "close the capture")
		s.apply(s.through+2, 1, true)
	}
	s.apply(half, 4, true)
	w.verify(s.captureNow(), "a capture, compared with the machine")
	s.sameFuture(w.fresh(half), "with and without captures")
}

// captureIsIsolated checks that later calls of Apply don't change a point-in-time view from Capture. It writes one view
// after such calls, and another concurrently with them, for the race detector. The concurrent case comes last, because
// it crashes the process if the view shares a map with the machine.
func (w *harness) captureIsIsolated() {
	for _, when := range []string{"after", "during"} {
		s, begin := w.fresh(half), make(chan struct{})
		wait := s.capture(begin)
		if when == "during" {
			close(begin)
		}
		s.apply(lastIndex, 1, true)
		if when == "after" {
			close(begin)
		}
		w.verify(wait(), fmt.Sprintf("a capture that was written %s later calls of Apply "+
			"(it probably shares a map, a slice or a pointer with the machine)", when))
	}
}
