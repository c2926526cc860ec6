package mustertest

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/statemachine"
)

// reportVariable is an environment variable that the subtest Clock sets for its child process. It names the file to
// which the child writes its result, a clockReport.
const reportVariable = "MUSTERTEST_CLOCK_REPORT"

// clockJump is added to the start time of a synctest bubble. It is chosen so that every field of the
// date and the time changes, including the day of the week and the quarter.
const clockJump = (40*365+138)*24*time.Hour + 13*time.Hour + 17*time.Minute + 19*time.Second + 123456789

// clockReport is the result of applying the test log at different times.
type clockReport struct {
	Difference string // empty if the time made no difference
	Hash       hashedLog
}

// hashedLog is a state machine's hash after applying the test log. It is zero if the machine doesn't implement Hasher.
type hashedLog struct {
	Commands [sha256.Size]byte
	State    uint64
}

// clock tests that the machine doesn't depend on the time.
//
// Only a synctest bubble can change the time. But even a correct machine may crash the process in a bubble,
// for example by passing a channel to a goroutine outside it. So the bubbles run in a second process.
func (w *harness) clock() {
	if file := os.Getenv(reportVariable); file != "" {
		b, err := json.Marshal(w.atDifferentTimes())
		check(err, "encode the report")
		check(os.WriteFile(file, b, 0o600), "write the report")
		w.reported = true
		return
	}
	begun := time.Now()
	before := w.record(1, withCommands)[0]
	report, err := w.askSecondProcess(10*time.Second + 100*time.Since(begun))
	if err != nil {
		w.t.Logf("The machine could not be tested with a changed clock, so clocks coarser than a second go unnoticed: %v", err)
		time.Sleep(time.Second)
		report.Difference = w.difference(before, w.record(1, withCommands)[0])
	}
	if report.Difference != "" {
		fail("two machines applied the same commands at different times, and %s\n"+
			"Apply probably reads the clock. Put the time into the command instead.", report.Difference)
	}
	if own := w.hashLog(); own.Commands == report.Hash.Commands && own.State != report.Hash.State && own == w.hashLog() {
		fail("the same commands gave the hash %016x here and %016x in another process\n"+
			"Hash or Apply probably uses a value that each process chooses, such as a seed of hash/maphash.", own.State, report.Hash.State)
	}
}

// askSecondProcess runs the current test in a new process, and returns the report of that process.
func (w *harness) askSecondProcess(timeout time.Duration) (report clockReport, err error) {
	program, err := os.Executable()
	if err != nil {
		return report, err
	}
	levels := strings.Split(w.t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	// Pass the timeout to the child process, so that the child ends even if its parent is killed.
	args := []string{"-test.run=" + strings.Join(levels, "/"), "-test.timeout=" + timeout.String()}
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") || f.Name == "test.short" {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	dir := w.tempDir()
	file := filepath.Join(dir, "report")
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), reportVariable+"="+file, "TMPDIR="+dir, "GOTMPDIR="+dir, "GORACE=atexit_sleep_ms=0")
	cmd.WaitDelay = time.Second
	output, runErr := cmd.CombinedOutput()
	b, err := os.ReadFile(file)
	if err != nil {
		return report, fmt.Errorf("the second process wrote no report (%v):\n%.500s", runErr, output) //nolint:errorlint // runErr may be nil
	}
	return report, json.Unmarshal(b, &report)
}

// atDifferentTimes applies the test log in synctest bubbles whose clocks show different times.
func (w *harness) atDifferentTimes() clockReport {
	// Run the machine once outside a synctest bubble. Its packages may start goroutines on first use, and those
	// goroutines must not belong to a bubble.
	w.record(1, withCommands)
	report := clockReport{Hash: w.hashLog()}

	var empty [2]trace
	var runs [2][]trace
	for i, jump := range []time.Duration{0, clockJump} {
		w.inBubble(func() {
			time.Sleep(jump) // before a machine has started a ticker
			empty[i], runs[i] = w.record(1, withoutCommands)[0], w.record(1, withCommands)
			if onDisk(empty[i]) {
				runs[i] = append(runs[i], w.record(11, withCommands)...)
			}
		})
	}
	early, late := runs[0], runs[1]
	report.Difference = w.difference(early[0], late[0])
	// For an on-disk state machine, also compare the files written under the two clocks. A difference could be harmless
	// random data or timestamps, so report it only if two control checks pass: repeated runs under one clock write
	// identical files, and so do runs with no commands under both clocks.
	constant := func(all []trace) bool {
		return !slices.ContainsFunc(all, func(t trace) bool { return !sameBytes(all[0], t) })
	}
	if onDisk(early[0]) && constant(early) && constant(late) && constant(empty[:]) && !sameBytes(early[0], late[0]) {
		report.Difference = differentCheckpoints
	}
	if report.Difference == "" {
		report.Difference = w.difference(early[0], w.recordWithPauses())
	}
	// If a difference was found, run again without changing the clock. If the results still differ, the state machine
	// is nondeterministic for another reason, which other subtests report.
	for i := 0; i < 32 && report.Difference != ""; i++ {
		w.inBubble(func() {
			if w.difference(early[0], w.record(1, oneAtATime)[0]) != "" {
				report = clockReport{}
			}
		})
	}
	return report
}

// onDisk reports whether the checkpoints recorded in a test run come from a state machine that keeps its state on
// disk.
func onDisk(t trace) bool {
	return slices.ContainsFunc(t.saved(), func(s saved) bool { return !s.inMemory })
}

// oneAtATime applies the test log up to an index, with one call for each entry.
func oneAtATime(s *subject, through uint64) { s.apply(through, 1, true) }

// recordWithPauses applies the test log with growing pauses between entries. This exposes state machines that depend on
// elapsed time, for example to expire keys.
func (w *harness) recordWithPauses() (t trace) {
	// Stop pausing after 200 ms of real time. A long virtual pause takes real time if the state machine has a ticker.
	var late atomic.Bool
	defer time.AfterFunc(200*time.Millisecond, func() { late.Store(true) }).Stop()
	w.inBubble(func() {
		pause := time.Second
		t = w.record(1, func(s *subject, through uint64) {
			for s.through < through {
				oneAtATime(s, s.through+1)
				if !late.Load() {
					time.Sleep(pause)
					pause += pause / 2
				}
			}
		})[0]
	})
	return t
}

// inBubble calls f in a synctest bubble. Goroutines that f leaves behind stay blocked.
func (w *harness) inBubble(f func()) {
	failure := any(violation{errors.New("the machine is blocked in a synctest bubble")})
	defer func() {
		_ = recover() // synctest.Test panics if goroutines remain
		if failure != nil {
			panic(failure)
		}
	}()
	synctest.Test(w.t, func(*testing.T) {
		defer func() { failure = recover() }()
		f()
	})
}

// hashLog applies the test log to a new machine, and returns its hash.
func (w *harness) hashLog() hashedLog {
	s := w.fresh(0)
	defer s.stop()
	if _, ok := s.Machine.(statemachine.Hasher); !ok {
		return hashedLog{}
	}
	withCommands(s, lastIndex)
	return hashedLog{sha256.Sum256(fmt.Append(nil, w.entries(0, lastIndex, true))), s.hash()}
}
