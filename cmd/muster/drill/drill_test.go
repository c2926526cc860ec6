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
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/internal/testkit/servertest"
)

var (
	firstSeed  = flag.Uint64("first", 1, "the first seed")
	runs       = flag.Int("runs", 0, "the number of seeds (default 4, or 200 with TEST_DEEP=1)")
	virtualFor = flag.Duration("for", 0, "go on with further seeds until the runs have taken this much virtual time")
	with       = flag.String("with", "", "names of settings, clients, faults and steps that each run has, separated by commas")
	size       = flag.Int("size", 0, "the number of founders (default: drawn)")
	logDir     = flag.String("logs", filepath.Join(os.TempDir(), "muster-drill"), "the directory for the logs of runs that fail")
	keepLogs   = flag.Bool("keep", false, "also keep the logs of runs that pass")
)

// fullRuns is the number of runs from which each of the situations must be reached.
const fullRuns = 200

// heapPerRun is the memory that each of the concurrent runs may fill before garbage is collected.
const heapPerRun = 768 << 20

func TestDrill(t *testing.T) {
	want := *runs
	if want == 0 && race.Enabled {
		want = 1
	} else if want == 0 {
		want = depth.Pick(4, fullRuns)
	}
	// A heap of constant size is much quicker than one that returns its pages to the system after each run.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(int64(runtime.GOMAXPROCS(0)) * heapPerRun))
	var (
		workers       sync.WaitGroup
		begun, passed atomic.Int64 // runs, and virtual time
		reached       situations
	)
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for !(t.Failed() && failFast()) {
				n := begun.Add(1)
				if n > int64(want) && time.Duration(passed.Load()) >= *virtualFor {
					begun.Add(-1)
					return
				}
				seed := *firstSeed + uint64(n) - 1
				t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { passed.Add(int64(runSeed(t, seed, &reached))) })
			}
		})
	}
	workers.Wait()
	t.Logf("%d runs, %v of virtual time\n%v", begun.Load(), time.Duration(passed.Load()).Round(time.Second), &reached)
	if missing := reached.missing(); len(missing) > 0 && begun.Load() >= fullRuns && *with == "" && *size == 0 {
		t.Errorf("no run has reached: %s", strings.Join(missing, "; "))
	}
}

func failFast() bool { return flag.Lookup("test.failfast").Value.String() == "true" }

// runSeed runs one seed, and returns the virtual time that it took. The log is written to a file as the
// run goes on, so that it survives a panic.
func runSeed(t *testing.T, seed uint64, reached *situations) (took time.Duration) {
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
		began := time.Now()
		defer func() { took = time.Since(began) }()
		newRun(t, c, seed, reached).play()
	})
	returned = true
	return took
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
