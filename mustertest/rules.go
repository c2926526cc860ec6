package mustertest

import (
	"fmt"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/storehooks"
)

// rule is one rule of the contract of [statemachine.Machine]. Its test calls fail
// if the machine violates the rule.
type rule struct {
	name string
	test func(*harness)
}

var rules = []rule{
	{"Check", (*harness).checkFindsNoFault},
	{"EmptyIsZero", (*harness).emptyIsZero},
	{"ResultsPerEntry", (*harness).resultsPerEntry},
	{"Clock", (*harness).clock},
	{"Repeatable", (*harness).repeatable},
	{"Deterministic", (*harness).deterministic},
	{"WantedChangesNothing", (*harness).wantedChangesNothing},
	{"CommandIsNotKept", (*harness).commandIsNotKept},
	{"Reopen", (*harness).reopen},
	{"CrashAfterApply", (*harness).crashAfterApply},
	{"CheckpointStaysAsItIs", (*harness).checkpointStaysAsItIs},
	{"RestoreReplaces", (*harness).restoreReplaces},
	{"ReopenAfterRestore", (*harness).reopenAfterRestore},
	{"DurableBesideApply", (*harness).durableBesideApply},
	{"HashDependsOnlyOnState", (*harness).hashDependsOnlyOnState},
	{"HashShowsDifferences", (*harness).hashShowsDifferences},
	{"CaptureRestores", (*harness).captureRestores},
	{"CaptureIsIsolated", (*harness).captureIsIsolated},
}

// fresh opens a new machine in a new directory and applies all entries up to and including
// the given index.
func (w *harness) fresh(through uint64) *subject {
	s := w.start(w.tempDir())
	s.apply(through, 4, true)
	return s
}

func (w *harness) emptyIsZero() {
	s := w.start(w.tempDir())
	if s.opened != 0 {
		fail("Open of an empty directory returned index %d, want 0", s.opened)
	}
	if d := s.durable(); d != 0 {
		fail("Durable of an empty machine returned %d, want 0", d)
	}
}

func (w *harness) resultsPerEntry() {
	s := w.fresh(half) // applyEntries checks the number of results
	// An Apply without entries still has to advance the index.
	s.applyEntries(lastIndex+5, nil)
}

func (w *harness) deterministic() {
	a, b := w.fresh(0), w.fresh(0)
	a.apply(half, 1, true)
	b.apply(half, half, true)
	if !slices.Equal(a.results, b.results) {
		fail("the same commands, one entry at a time and all at once, gave different results:\n%v\n%v", a.results, b.results)
	}
	a.same(b, "the same commands, one entry at a time and all at once")
	a.sameFuture(b, "after the same commands")
}

func (w *harness) wantedChangesNothing() {
	a, b := w.fresh(half), w.fresh(0)
	b.apply(half, 4, false)
	a.sameFuture(b, "with and without callers that wait for the results")
}

func (w *harness) commandIsNotKept() {
	a, b := w.fresh(half), w.fresh(0)
	for b.through < half {
		entries := w.entries(b.through, b.through+1, true)
		var before [][]byte
		for _, e := range entries {
			before = append(before, slices.Clone(e.Command))
		}
		b.applyEntries(b.through+1, entries)
		for i, e := range entries {
			if !slices.Equal(e.Command, before[i]) {
				fail("Apply changed command %q to %q", before[i], e.Command)
			}
			for k := range e.Command {
				e.Command[k] = 0xff // the caller may reuse the memory
			}
		}
	}
	a.sameFuture(b, "commands whose memory was reused after Apply")
}

// replayed opens the machine in dir and applies the entries that it doesn't
// hold yet.
func (w *harness) replayed(dir string, through uint64) *subject {
	s := w.start(dir)
	if s.opened > through {
		fail("Open returned index %d, but only %d was applied", s.opened, through)
	}
	s.apply(through, 4, true)
	return s
}

func (w *harness) reopen() {
	a, b := w.fresh(half), w.fresh(half)
	for range 2 {
		b.stop()
		b = w.replayed(b.dir, half)
	}
	a.sameFuture(b, "after Close, Open and applying lost entries again")
}

// crashAfterApply tests recovery from a killed process: it copies the files of an open
// machine and opens the copy.
func (w *harness) crashAfterApply() {
	a := w.fresh(0)
	for through := uint64(firstIndex); through < half; through += 3 {
		a.apply(through, 2, true)
		durable := a.durable()
		dir := w.tempDir()
		check(copyConsistent(a.dir, dir), "copy the files")
		b := w.replayed(dir, through)
		if b.opened < durable {
			fail("Durable returned %d, but after a crash Open returned %d", durable, b.opened)
		}
		a.same(b, fmt.Sprintf("after a crash at index %d and applying lost entries again", through))
		b.stop()
	}
}

func (w *harness) checkpointStaysAsItIs() {
	a := w.fresh(half)
	dir := a.checkpoint()
	before, err := contents(dir)
	check(err, "read the checkpoint")
	if len(before) == 0 {
		fail("Checkpoint wrote no file")
	}
	a.apply(lastIndex, 1, true)
	a.stop()
	b := w.fresh(0)
	b.restore(dir)
	b.apply(lastIndex, 1, true)
	check(unchanged(dir, before), "after later commands and Restore")
}

func (w *harness) restoreReplaces() {
	a := w.fresh(half)
	dir := a.checkpoint()
	a.apply(lastIndex-3, 5, true) // must not change the checkpoint
	for _, held := range []uint64{0, firstIndex + 2} {
		b := w.fresh(held)
		b.restore(dir)
		what := fmt.Sprintf("Restore over a state through %d", held)
		fresh := w.fresh(half)
		b.same(fresh, what)
		b.sameFuture(fresh, what)
	}
}

func (w *harness) reopenAfterRestore() {
	a := w.fresh(half)
	dir := a.checkpoint()
	b := w.fresh(firstIndex + 2)
	b.restore(dir)
	b.stop()
	b = w.start(b.dir)
	if b.opened > half {
		fail("Open returned index %d after a checkpoint through %d was restored", b.opened, half)
	}
	if b.opened < half { // allowed, like after a crash; machines in memory always do this
		b.restore(dir)
	}
	a.sameFuture(b, "after Restore, Close and Open")
}

// durableBesideApply calls Durable and Prepare during Apply. It finds data
// races if the test runs with the race detector.
func (w *harness) durableBesideApply() {
	s := w.fresh(half)
	last := s.durable()
	done := make(chan struct{})
	var group sync.WaitGroup
	var beside error
	group.Go(func() {
		for ended := false; !ended && beside == nil; {
			select {
			case <-done:
				ended = true // check once more after the last Apply
			default:
			}
			d, err := s.Durable()
			if err == nil && d < last {
				err = fmt.Errorf("the index decreased from %d to %d", last, d)
			}
			if p, ok := s.Machine.(storehooks.Preparer); ok && err == nil {
				err = p.Prepare()
			}
			last, beside = d, err
		}
	})
	func() {
		defer group.Wait()
		defer close(done)
		s.apply(lastIndex, 1, true)
	}()
	check(beside, "Durable or Prepare during Apply")
	if d := s.durable(); d > lastIndex {
		fail("Durable returned %d, but only %d was applied", d, uint64(lastIndex))
	}
}
