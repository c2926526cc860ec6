package mustertest

import (
	"fmt"
	"reflect"
	"slices"
	"time"
)

// trace holds the results and the states of one machine while it applied the test log.
type trace struct {
	results []string
	points  []point
}

// point is the state of a machine at one index.
type point struct {
	index uint64
	state string // from describe
	dir   string // a checkpoint, if describe can't see the state
}

// traceIndexes are the log indexes at which a test run records the machine's state for comparison. There are several,
// because a later command may overwrite a difference.
var traceIndexes = []uint64{firstIndex + 2, half, lastIndex}

// record applies the test log to n new machines in lockstep, and returns a trace of each one's results and states.
func (w *harness) record(n int, advance func(s *subject, through uint64)) []trace {
	machines, traces := make([]*subject, n), make([]trace, n)
	for i := range machines {
		machines[i] = w.fresh(0)
	}
	for _, index := range traceIndexes {
		for i, s := range machines {
			advance(s, index)
			traces[i].results = s.results
			traces[i].points = append(traces[i].points, s.point())
		}
	}
	for _, s := range machines {
		s.stop()
	}
	return traces
}

// withCommands applies the generated test commands up to an index, in one call.
func withCommands(s *subject, through uint64) { s.apply(through, lastIndex, true) }

// withoutCommands advances a machine to an index, as if the log held no commands.
func withoutCommands(s *subject, through uint64) { s.applyEntries(through, nil) }

// point captures the state machine's current index and state for later comparison.
func (s *subject) point() point {
	p := point{index: s.through, state: s.describe()}
	if p.state == "" {
		p.dir = s.checkpoint()
	}
	return p
}

// saved summarises the checkpoints that a machine wrote while it applied the test log.
func (t trace) saved() (all []saved) {
	for _, p := range t.points {
		if p.dir != "" {
			all = append(all, mustReadSaved(p.dir))
		}
	}
	return all
}

func mustReadSaved(dir string) saved {
	s, err := readSaved(dir)
	check(err, "read the checkpoint")
	return s
}

// sameBytes reports whether the checkpoints recorded in two test runs consist of the same bytes, in any order.
func sameBytes(a, b trace) bool {
	return slices.EqualFunc(a.saved(), b.saved(), func(x, y saved) bool { return x.counts == y.counts })
}

// difference compares the results and states of two test runs, and describes the first mismatch or returns "". It
// compares checkpoints only for in-memory state machines.
func (w *harness) difference(a, b trace) string {
	for i, x := range a.results {
		if x != b.results[i] {
			return fmt.Sprintf("the results differ:\n%s\n%s", x, b.results[i])
		}
	}
	for i, x := range a.points {
		y := b.points[i]
		if x.state != y.state {
			return fmt.Sprintf("the states at index %d differ:\n%s\n%s", x.index, x.state, y.state)
		}
		if x.dir != "" && mustReadSaved(x.dir).inMemory && w.checkpointsDiffer(x.dir, y.dir, x.index) {
			return differentCheckpoints
		}
	}
	return ""
}

const differentCheckpoints = "the checkpoints hold different data (set MachineTest.State if that data is not part of the state)"

// repeatable checks that the same commands always produce the same state. It uses many state machines, because two
// often iterate over a small map in the same order by chance.
func (w *harness) repeatable() {
	// Limit the total time, because a state machine may be slow to open.
	const minRuns, diskLimit, memoryLimit = 16, 2 * time.Second, 20 * time.Second
	limit := diskLimit
	if s := w.fresh(0); memoryType(s.Machine) != nil {
		limit = memoryLimit
	}
	empty := w.record(1, withoutCommands)[0]
	first := w.record(1, withCommands)[0]
	for runs, begun := 0, time.Now(); runs < samples && (runs < minRuns || time.Since(begun) < limit); runs += 2 {
		w.scratch(func() {
			for _, t := range w.record(2, withCommands) {
				diff := w.difference(first, t)
				if diff == "" && w.textsDiffer(first, t, empty) {
					diff = differentCheckpoints
				}
				if diff != "" {
					fail("two machines applied the same commands, but %s\nApply probably depends on the iteration order of a map, "+
						"on random numbers, on the clock, or on a global variable such as a counter. Sort the keys of the map, "+
						"and put random numbers and the time into the command.", diff)
				}
			}
		})
	}
}

// textsDiffer reports whether the checkpoints of test runs a and b show different on-disk states. It compares only text
// files, because database files can differ for equal states. empty is a control run without commands, which reveals
// files that differ on every run.
func (w *harness) textsDiffer(a, b, empty trace) bool {
	if slices.ContainsFunc(a.saved(), func(s saved) bool { return s.inMemory || !s.text }) || sameBytes(a, b) {
		return false
	}
	differ := false
	for i, x := range a.points {
		differ = differ || w.checkpointsDiffer(x.dir, b.points[i].dir, x.index)
	}
	// The difference might be just an instance ID or a timestamp. Rule that out by checking that two runs without
	// commands write identical files.
	return differ && sameBytes(empty, w.record(1, withoutCommands)[0])
}

// reloaded is a state machine that has restored a checkpoint, written a new one, and been closed.
type reloaded struct {
	*subject
	saved
	next string // the checkpoint to restore next
}

func (w *harness) reload(dir string, index uint64) reloaded {
	s := w.fresh(0)
	check(s.Restore(dir, index), "Restore")
	if mustReadSaved(dir).inMemory {
		dir = s.checkpoint()
		s.stop()
		return reloaded{s, mustReadSaved(dir), dir}
	}
	s.applyEntries(index+1, nil) // so that the machine writes its files, instead of only copying them
	r := reloaded{s, mustReadSaved(s.checkpoint()), dir}
	s.stop()
	return r
}

// equalities lists the functions that compare two state machines after a checkpoint round trip. Each one gives false
// alarms for some correct machines, so checkpointsDiffer first tests which ones are reliable.
var equalities = []func(a, b reloaded) bool{
	func(a, b reloaded) bool { return !a.inMemory || a.exact == b.exact },
	func(a, b reloaded) bool { return a.counts == b.counts },
	func(a, b reloaded) bool {
		// Skip the deep comparison for a state machine with channels, whose goroutines may be changing its fields.
		t := memoryType(a.Machine)
		return t == nil || containsType(t, isChan) || reflect.DeepEqual(a.Machine, b.Machine)
	},
}

// variation identifies a comparison function from the equalities list that is unreliable at a given log index, because
// it reported a difference between two equal states.
type variation struct {
	index    uint64
	equality int
}

// checkpointsDiffer reports whether two checkpoints taken at the same index hold different states. It tries each
// comparison in equalities. To avoid false alarms, it trusts a comparison only if each checkpoint still equals itself
// after many rounds of restoring and saving.
func (w *harness) checkpointsDiffer(a, b string, index uint64) (differ bool) {
	if mustReadSaved(a).exact == mustReadSaved(b).exact {
		return false
	}
	w.scratch(func() {
		firstA, firstB := w.reload(a, index), w.reload(b, index)
		var usable []int
		for k, equal := range equalities {
			if !w.varies[variation{index, k}] && !equal(firstA, firstB) {
				usable = append(usable, k)
			}
		}
		x, y := firstA, firstB
		for i := 0; i < samples && len(usable) > 0; i++ {
			x, y = w.reload(x.next, index), w.reload(y.next, index)
			usable = slices.DeleteFunc(usable, func(k int) bool {
				w.varies[variation{index, k}] = !equalities[k](firstA, x) || !equalities[k](firstB, y)
				return w.varies[variation{index, k}]
			})
		}
		differ = len(usable) > 0
	})
	return differ
}
