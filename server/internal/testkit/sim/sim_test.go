package sim

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

var (
	seeds = flag.Int("sim.seeds", depth.Pick(2, 200), "how many seeds TestSeeds runs")
	first = flag.Uint64("sim.first", 1, "the first of them")
)

// TestMain makes garbage collection rare: a simulation allocates much and keeps little.
func TestMain(m *testing.M) {
	depth.RaceOnly() // a simulation runs in one goroutine
	debug.SetGCPercent(800)
	m.Run()
}

// TestSeeds runs a few random simulations; `make sim` runs many. A failure prints the command that reproduces it.
func TestSeeds(t *testing.T) {
	for i := range *seeds {
		for _, seed := range Seeds(*first + uint64(i)) {
			if r := Run(seed, NewScript(seed)); r.Failure != "" {
				t.Fatal(Explain(Shrink(r, 100)))
			}
		}
	}
}

// found lists the random seeds that have revealed bugs. A change to this package can give a seed other faults, so
// test/mutants checks that the bugs themselves are still detected.
var found = []uint64{4, 13, 31, 38, 90, 176, 638, 1239, 1370, 1624, 1724, 4518, 6016, RegionSeeds + 2, RegionSeeds + 11}

func TestFound(t *testing.T) {
	for _, seed := range found {
		if r := Run(seed, NewScript(seed)); r.Failure != "" {
			t.Error(Explain(r))
		}
	}
}

// TestSameTranscript checks that a random seed always gives the same run. It runs each seed in this process, and in
// other processes with different GOMAXPROCS and GOGC and without the race detector.
func TestSameTranscript(t *testing.T) {
	depth.Slow(t)
	const from = 100
	n := depth.Pick[uint64](1, 8)
	bin := filepath.Join(t.TempDir(), "mustersim")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", bin, "github.com/musterhq/muster/cmd/mustersim")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for seed := uint64(from); seed < from+n; seed++ {
		r := Run(seed, NewScript(seed))
		again := Run(seed, NewScript(seed))
		if r.Hash != again.Hash {
			t.Fatalf("seed %d: two runs in one process differ", seed)
		}
		want := fmt.Sprintf("transcript %016x", r.Hash)
		for _, env := range [][]string{{"GOMAXPROCS=1", "GOGC=off"}, {"GOMAXPROCS=8", "GOGC=5"}} {
			cmd := exec.Command(bin, "-first", fmt.Sprint(seed))
			cmd.Env = append(os.Environ(), env...)
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), want) {
				t.Errorf("seed %d with %v: %v, want %s\n%s", seed, env, err, want, out)
			}
		}
	}
}

// TestShrink checks that a failing script is reduced to the faults that cause the failure, and that their line
// numbers select them again.
func TestShrink(t *testing.T) {
	const seed = 5
	whole := NewScript(seed)
	needed := whole[len(whole)/2]
	r := shrink(Result{Seed: seed, Script: whole, Failure: "it was 7 o'clock"}, 200, func(_ uint64, s Script) Result {
		if slices.Contains(s, needed) {
			return Result{Seed: seed, Script: s, Failure: "it was 8 o'clock"}
		}
		return Result{Seed: seed, Script: s}
	})
	if len(r.Script) != 1 || r.Script[0] != needed {
		t.Fatalf("shortened to\n%s", r.Script)
	}
	if kept := Kept(seed, r.Script); kept != fmt.Sprint(len(whole)/2) {
		t.Errorf("kept %s", kept)
	}
	again, err := Keep(seed, []int{len(whole) / 2})
	if err != nil || again[0] != needed {
		t.Errorf("%v, %v", again, err)
	}
	if _, err := Keep(seed, []int{len(whole)}); err == nil {
		t.Error("a line that isn't there was kept")
	}
}
