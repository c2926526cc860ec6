package sim

import (
	"crypto/rand"
	"fmt"
	"io"
	randv2 "math/rand/v2"
	"runtime/debug"
	"strings"
	"sync"
)

// Result is the outcome of one simulation.
type Result struct {
	Seed       uint64
	Script     Script // the script that was carried out
	Failure    string // "" if the run passed
	Hash       uint64 // hash of the transcript
	Tail       []string
	Counters   map[string]int // number of times that each event occurred
	LeaderTook instant        // time from the last fault until there was a leader
	Turns      uint64
	Ops        int // number of client operations
}

// global allows only one simulation at a time, because each replaces crypto/rand.Reader by a seeded source.
var global sync.Mutex

// NewScript returns the list of faults that a seed generates.
func NewScript(seed uint64) Script { return newScript(seed, newPlan(seed)) }

// LateLeader reports whether it took longer than four election timeouts to elect a
// leader after the last fault.
func (r *Result) LateLeader() bool { return r.LeaderTook > usualLeaderTime }

// Run simulates a cluster that goes through the faults of a script. The same seed
// and script always give the same Result.
func Run(seed uint64, script Script) Result { return RunTo(nil, seed, script) }

// RunTo is like Run and also writes the whole transcript, with every message, to
// out.
func RunTo(out io.Writer, seed uint64, script Script) Result {
	return runPlan(out, seed, newPlan(seed), script)
}

// runPlan is like RunTo, but takes the cluster's parameters instead of deriving them from the seed.
func runPlan(out io.Writer, seed uint64, params plan, script Script) (r Result) {
	global.Lock()
	defer global.Unlock()
	defer seedJitter(seed)()
	w := newWorld(seed, params)
	w.transcript.out = out
	defer func() {
		if p := recover(); p != nil {
			w.fail("panic: %v\n%s", p, debug.Stack())
		}
		w.close()
		r = w.result(script)
	}()
	w.live(script)
	return r
}

// seedJitter makes raft draw its random election timeouts from the seed, until the
// returned function is called.
func seedJitter(seed uint64) (restore func()) {
	old := rand.Reader
	rand.Reader = io.Reader(randv2.NewChaCha8(key(seed, "jitter", 0)))
	return func() { rand.Reader = old }
}

func (w *World) live(script Script) {
	for _, n := range w.nodes {
		// The nodes start in any order, usually at about the same time.
		d := w.jitter(second)
		if w.rng.IntN(4) == 0 {
			d = w.jitter(10 * second)
		}
		w.after(d, "first start", n.start)
	}
	w.clients.start()
	if w.plan.keyspace {
		w.startWatchers()
		w.startLockClients()
	}
	for _, f := range script {
		w.after(f.At, f.Kind, func() { w.runFault(f) })
	}
	w.runUntil(w.plan.trouble)
	if w.failure == "" {
		w.heal()
	}
	w.checkQuiet()
	if w.failure == "" {
		w.checkWatches()
		w.checkHistories()
	}
	switch {
	case w.failure != "":
	case !w.plan.keyspace && w.seed%rollbackRuns == 0:
		w.rollBack()
	case w.votingRegion() != "":
		if w.cutOffStandby(); w.failure == "" && !w.plan.keyspace {
			w.promoteStandby()
		}
	}
}

// close closes the state machines of all running processes.
func (w *World) close() {
	for _, p := range w.running() {
		p.close()
	}
}

func (w *World) result(script Script) Result {
	return Result{
		Seed: w.seed, Script: script, Failure: w.failure, Hash: w.transcript.sum.Sum64(), Tail: w.transcript.end(),
		Counters: w.counters, LeaderTook: w.leaderTook, Turns: w.seq, Ops: len(w.clients.ops),
	}
}

// Shrink minimizes a failing script by removing the faults that aren't needed to reproduce the failure. It makes at
// most the given number of runs, and returns the result for the shortest script.
func Shrink(failed Result, tries int) Result { return shrink(failed, tries, Run) }

func shrink(failed Result, tries int, run func(uint64, Script) Result) Result {
	best := failed
	for size := len(best.Script) / 2; size >= 1 && tries > 0; size /= 2 {
		for from := 0; from < len(best.Script) && tries > 0; {
			to := min(from+size, len(best.Script))
			script := append(append(Script{}, best.Script[:from]...), best.Script[to:]...)
			tries--
			if r := run(best.Seed, script); r.Failure != "" && sameKind(r.Failure, failed.Failure) {
				best = r
			} else {
				from = to
			}
		}
	}
	return best
}

// Explain describes a failed run: the end of its transcript, its script, and the
// command that repeats it.
func Explain(r Result) string {
	return fmt.Sprintf("FAIL seed %d: %s\n\nthe end of the transcript:\n%s\n\nthe script, %d of %d lines:\n%s\nsee it again:\n  go run ./cmd/mustersim -first %d -keep %s -v\n",
		r.Seed, r.Failure, strings.Join(r.Tail, "\n"), len(r.Script), len(NewScript(r.Seed)), r.Script, r.Seed, Kept(r.Seed, r.Script))
}

// sameKind reports whether two failures have the same first line, apart from
// numbers and names.
func sameKind(a, b string) bool {
	plain := func(s string) string {
		s, _, _ = strings.Cut(s, "\n")
		return strings.Map(func(r rune) rune {
			if r >= '0' && r <= '9' || r >= 'a' && r <= 'f' {
				return -1
			}
			return r
		}, s)
	}
	return plain(a) == plain(b)
}

// Kept returns the value of mustersim's -keep flag that reproduces a shrunk script: the line numbers of its faults in
// the seed's full script.
func Kept(seed uint64, script Script) string {
	whole := NewScript(seed)
	var out []string
	at := 0
	for _, f := range script {
		for whole[at] != f {
			at++
		}
		out = append(out, fmt.Sprint(at))
	}
	return strings.Join(out, ",")
}

// Keep returns the faults with the given line numbers from the script that seed generates.
func Keep(seed uint64, lines []int) (Script, error) {
	whole := NewScript(seed)
	var out Script
	for _, i := range lines {
		if i < 0 || i >= len(whole) {
			return nil, fmt.Errorf("the script of seed %d has lines 0 to %d, not %d", seed, len(whole)-1, i)
		}
		out = append(out, whole[i])
	}
	return out, nil
}
