package mustertest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// MachineTest configures [TestMachine].
type MachineTest struct {
	// New returns a machine that has not been opened. Required.
	New func() statemachine.Machine

	// Command returns command number i, starting with 0. It must always return
	// the same command for the same i, and the commands should change all parts
	// of the state. The default is the text "command i".
	Command func(i int) []byte

	// State returns a description of an open machine's state. Two descriptions must be equal if and only if the states
	// are. TestMachine also compares command results, as formatted by fmt, and the hash of a [statemachine.Hasher].
	//
	// If there is neither State nor a hash, TestMachine compares checkpoints, provided that they appear to be
	// deterministic. That works for most in-memory machines, but finds few bugs in machines backed by a database.
	State func(m statemachine.Machine) (string, error)
}

// TestMachine tests whether a machine fulfils the contract of [statemachine.Machine]. A
// cluster relies on every rule of the contract, and a violation may cause damage only
// months later. There is one subtest for each rule. The rules of [statemachine.Capturer] and
// [statemachine.Hasher] apply to machines that implement them. Run the test with the race
// detector too.
//
// The subtest Repeatable finds machines that depend on the iteration order of a map, on random
// numbers or on global variables. The subtest Clock finds machines that depend on the time. It
// runs the test program again, for this subtest only, and changes the clock of that process with
// [testing/synctest]. So TestMain and the code of the test before TestMachine run twice.
//
// TestMachine starts subtests, and therefore can't be called in a synctest bubble.
func TestMachine(t *testing.T, x MachineTest) {
	if x.Command == nil {
		x.Command = func(i int) []byte { return fmt.Appendf(nil, "command %d", i) }
	}
	for _, r := range rules {
		w := &harness{MachineTest: x}
		t.Run(r.name, func(t *testing.T) {
			if err := w.run(t, r); err != nil {
				t.Error(err)
			}
		})
		if w.reported {
			t.SkipNow() // the first process runs the rest of the test
		}
	}
}

// harness tests a state machine against one rule of the [statemachine.Machine] contract.
type harness struct {
	MachineTest
	t        *testing.T
	dir      string // holds the directories from tempDir
	open     []*subject
	varies   map[variation]bool
	reported bool // this is the second process of the rule Clock, and it has finished
}

// tempDir returns a new empty directory.
func (w *harness) tempDir() string {
	dir, err := os.MkdirTemp(w.dir, "")
	check(err, "create a directory")
	return dir
}

// scratch calls f, and then deletes the directories that f got from tempDir. f must stop the
// machines that it opens.
func (w *harness) scratch(f func()) {
	outer := w.dir
	w.dir = w.tempDir()
	f()
	check(os.RemoveAll(w.dir), "delete a directory")
	w.dir = outer
}

// violation is the panic value that ends the test of a contract rule. Its error is nil if the rule doesn't apply to the
// machine.
type violation struct{ error }

// fail aborts the current check, and reports that the state machine violates its contract.
func fail(format string, args ...any) { panic(violation{fmt.Errorf(format, args...)}) }

// check calls fail if err is not nil.
func check(err error, what string) {
	if err != nil {
		fail("%s: %w", what, err)
	}
}

// run tests one contract rule and closes the machines that the test opened.
func (w *harness) run(t *testing.T, r rule) (err error) {
	w.t, w.dir, w.varies = t, t.TempDir(), map[variation]bool{}
	defer func() {
		if p := recover(); p != nil {
			v, ok := p.(violation)
			if !ok {
				panic(p) // the machine has panicked
			}
			err = v.error
		}
		for _, s := range w.open {
			for _, closed := range s.captures {
				<-closed
			}
			if cerr := s.Close(); cerr != nil && err == nil {
				err = fmt.Errorf("Close: %w", cerr)
			}
		}
		w.open = nil
	}()
	r.test(w)
	return nil
}

// subject is an open state machine under test, with a record of what was applied to it.
type subject struct {
	statemachine.Machine
	w       *harness
	dir     string
	opened  uint64   // the index that Open returned
	through uint64   // the index up to which entries were applied
	results []string // results of the wanted entries, in order

	captures []chan struct{} // one for each capture; closed when that capture has been closed
}

func (w *harness) start(dir string) *subject {
	s := &subject{Machine: w.New(), w: w, dir: dir}
	var err error
	s.opened, err = s.Open(dir)
	check(err, "Open")
	s.through = s.opened
	w.open = append(w.open, s)
	return s
}

func (s *subject) stop() {
	s.w.open = slices.DeleteFunc(s.w.open, func(o *subject) bool { return o == s })
	check(s.Close(), "Close")
}

func (s *subject) durable() uint64 {
	d, err := s.Durable()
	check(err, "Durable")
	return d
}

// checkpoint writes a checkpoint of the machine to a new directory.
func (s *subject) checkpoint() (dir string) {
	if p, ok := s.Machine.(storehooks.Preparer); ok {
		check(p.Prepare(), "Prepare")
	}
	dir = s.w.tempDir()
	check(s.Checkpoint(dir), "Checkpoint")
	return dir
}

// restore restores the checkpoint in dir, which must have been taken at the middle of
// the log.
func (s *subject) restore(dir string) {
	check(s.Restore(dir, half), fmt.Sprintf("Restore over a state through %d", s.through))
	s.through = half
}

// All machines get the same log: command i is in the entry with index
// firstIndex + i/2, so that two commands share an entry.
const (
	firstIndex = 2
	commands   = 60
	half       = firstIndex + commands/4 // an index in the middle of the log
	lastIndex  = firstIndex + (commands-1)/2
)

// entries generates the test log entries with indexes in (after, through], each with the given value of Wanted.
func (w *harness) entries(after, through uint64, wanted bool) []statemachine.Entry {
	var out []statemachine.Entry
	for i := range commands {
		if at := uint64(firstIndex + i/2); at > after && at <= through {
			out = append(out, statemachine.Entry{Index: at, Term: 2 + at/10, Command: w.Command(i), Wanted: wanted})
		}
	}
	return out
}

// apply applies the test log entries with indexes in (s.through, through], each with the given value of Wanted. The
// step parameter is the maximum number of indexes per Apply call.
func (s *subject) apply(through, step uint64, wanted bool) {
	for s.through < through {
		to := min(s.through+step, through)
		s.applyEntries(to, s.w.entries(s.through, to, wanted))
	}
}

func (s *subject) applyEntries(through uint64, entries []statemachine.Entry) {
	results, err := s.Apply(through, entries)
	check(err, fmt.Sprintf("Apply through %d", through))
	if len(results) != len(entries) {
		fail("Apply returned %d results for %d entries", len(results), len(entries))
	}
	s.through = through
	for i, e := range entries {
		if e.Wanted {
			s.results = append(s.results, fmt.Sprintf("%d: %+v", e.Index, results[i]))
		}
	}
}

// same fails the test if the states of s and o differ. The string describes the case in the
// failure message.
func (s *subject) same(o *subject, what string) {
	if s.through != o.through {
		fail("%s: through %d and %d", what, s.through, o.through)
	}
	if a, b := s.describe(), o.describe(); a != b {
		fail("%s: the states differ:\n%s\n%s", what, a, b)
	}
}

// describe returns the output of MachineTest.State and the machine's hash, omitting whichever is unavailable.
func (s *subject) describe() string {
	var parts []string
	if s.w.State != nil {
		parts = append(parts, "state "+s.state())
	}
	if _, ok := s.Machine.(statemachine.Hasher); ok {
		parts = append(parts, fmt.Sprintf("hash %016x", s.hash()))
	}
	return strings.Join(parts, ", ")
}

func (s *subject) state() string {
	state, err := s.w.State(s.Machine)
	check(err, "State")
	return state
}

// sameFuture checks that s and o produce the same results and state when they apply the rest of the log.
func (s *subject) sameFuture(o *subject, what string) {
	s.results, o.results = nil, nil
	s.apply(lastIndex, 3, true)
	o.apply(lastIndex, 3, true)
	if !slices.Equal(s.results, o.results) {
		fail("%s: later results differ:\n%v\n%v", what, s.results, o.results)
	}
	s.same(o, what)
}
