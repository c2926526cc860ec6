package drill

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

var (
	firstSeed  = flag.Uint64("first", 1, "the first seed")
	runs       = flag.Int("runs", 0, "the number of seeds (default 1, or 200 with TEST_DEEP=1)")
	virtualFor = flag.Duration("for", 0, "go on with further seeds until the runs have taken this much virtual time")
	with       = flag.String("with", "", "names of settings, clients, faults and steps that each run has, separated by commas")
	size       = flag.Int("size", 0, "the number of founders (default: drawn)")
	logDir     = flag.String("logs", filepath.Join(os.TempDir(), "muster-drill"), "the directory for the logs of runs that fail")
	keepLogs   = flag.Bool("keep", false, "also keep the logs of runs that pass")
)

// A drill of at least fullRuns runs must reach every required situation. If it has missed one by chance, it continues
// for up to maxRuns runs in all.
const (
	fullRuns = 200
	maxRuns  = 4 * fullRuns
)

// heapPerRun is the memory that each of the concurrent runs may fill before garbage is collected.
const heapPerRun = 768 << 20

func TestDrill(t *testing.T) {
	want := *runs
	if want == 0 {
		want = depth.Pick(1, fullRuns)
	}
	// Collect garbage only at a fixed limit. Otherwise the heap shrinks after each run, and page faults slow the next.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(int64(runtime.GOMAXPROCS(0)) * heapPerRun))
	var (
		workers sync.WaitGroup
		total   totals
	)
	missing := func(runs int64) []string {
		if runs < fullRuns || *with != "" || *size != 0 {
			return nil
		}
		return total.reached.missing()
	}
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for !(t.Failed() && failFast()) {
				n := total.runs.Add(1)
				enough := n > int64(want) && time.Duration(total.elapsed.Load()) >= *virtualFor
				if enough && (n > maxRuns || len(missing(n-1)) == 0) {
					total.runs.Add(-1)
					return
				}
				seed := *firstSeed + uint64(n) - 1
				t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { runSeed(t, seed, &total) })
			}
		})
	}
	workers.Wait()
	fmt.Print(&total)
	if names := missing(total.runs.Load()); len(names) > 0 {
		t.Errorf("no run has reached: %s", strings.Join(names, "; "))
	}
}

// totals adds up all runs.
type totals struct {
	runs           atomic.Int64
	elapsed, quiet atomic.Int64 // virtual time, and the part of it with few requests
	reached        situations
}

func (t *totals) String() string {
	return fmt.Sprintf("%d runs, %v of virtual time, %v of it with few requests\n%v", t.runs.Load(),
		time.Duration(t.elapsed.Load()).Round(time.Second), time.Duration(t.quiet.Load()).Round(time.Second), &t.reached)
}

func failFast() bool { return flag.Lookup("test.failfast").Value.String() == "true" }

// runSeed runs one seed. The log is written to a file as the run goes on, so that it survives a panic.
func runSeed(t *testing.T, seed uint64, total *totals) {
	if err := os.MkdirAll(*logDir, 0o700); err != nil {
		t.Fatal(err)
	}
	log, err := os.CreateTemp(*logDir, fmt.Sprintf("seed-%d-*.log", seed))
	if err != nil {
		t.Fatal(err)
	}
	returned := false
	defer func() {
		log.Close()
		if t.Failed() || !returned {
			t.Logf("the script and the logs are in %s\n%s", log.Name(), script(log.Name()))
		} else if !*keepLogs {
			os.Remove(log.Name())
		}
	}()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = log
		r, began := newRun(t, c, seed, &total.reached), time.Now()
		r.play()
		total.elapsed.Add(int64(time.Since(began)))
		total.quiet.Add(r.quietFor.Load())
	})
	returned = true
}

// script returns the lines that the drill itself has written to a log.
func script(file string) string {
	b, _ := os.ReadFile(file)
	var out strings.Builder
	for line := range strings.Lines(string(b)) {
		if line, ok := strings.CutPrefix(line, "## "); ok {
			fmt.Fprintf(&out, "%.400s\n", strings.TrimSpace(line))
		}
	}
	return out.String()
}

// requested reports whether the flag -with has a name.
func requested(name string) bool { return strings.Contains(","+*with+",", ","+name+",") }
