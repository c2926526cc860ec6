// Package simcmd implements cmd/mustersim. It is below server/ so that it can import the simulator, package sim.
package simcmd

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/server/internal/testkit/sim"
)

// options holds the flags.
type options struct {
	first   uint64
	seeds   uint64
	limit   time.Duration
	procs   int
	keep    string
	verbose bool
	shrink  int
	worker  bool
	stride  uint64
}

// Main runs the simulations that the flags of the process select.
func Main() {
	o := options{}
	flag.Uint64Var(&o.first, "first", 1, "the first seed")
	flag.Uint64Var(&o.seeds, "seeds", 0, "number of seeds; 0 means one, or with -for as many as possible")
	flag.DurationVar(&o.limit, "for", 0, "start no more seeds after this time; 0 means no limit")
	flag.IntVar(&o.procs, "procs", runtime.NumCPU(), "number of processes, each of which runs one simulation at a time")
	flag.StringVar(&o.keep, "keep", "", "run one seed with only these lines of its script, such as 3,9")
	flag.BoolVar(&o.verbose, "v", false, "print the transcript of a single seed, with every message")
	flag.IntVar(&o.shrink, "shrink", 300, "maximum number of runs for shortening the script of a failed seed")
	flag.BoolVar(&o.worker, "worker", false, "run seeds and report to the parent process (for internal use)")
	flag.Uint64Var(&o.stride, "stride", 1, "difference between two seeds of a worker (for internal use)")
	regions := flag.Bool("regions", false, "run only clusters in two regions; by default one follows every 20th seed")
	flag.Parse()
	if *regions && o.first < sim.RegionSeeds {
		o.first += sim.RegionSeeds
	}
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "mustersim: unknown argument %q; see -help\n", flag.Arg(0))
		os.Exit(2)
	}
	if err := o.run(); err != nil {
		fmt.Fprintln(os.Stderr, "mustersim:", err)
		os.Exit(1)
	}
}

func (o options) run() error {
	switch {
	case o.worker:
		return o.work(os.Stdout)
	case o.seeds == 0 && o.limit == 0:
		return o.one()
	}
	return o.many()
}

// one runs a single seed in this process.
func (o options) one() error {
	script := sim.NewScript(o.first)
	if o.keep != "" {
		var lines []int
		for _, s := range strings.Split(o.keep, ",") {
			n, err := strconv.Atoi(strings.TrimSpace(s))
			if err != nil {
				return fmt.Errorf("-keep: %q is not a number", s)
			}
			lines = append(lines, n)
		}
		var err error
		if script, err = sim.Keep(o.first, lines); err != nil {
			return err
		}
	}
	var w io.Writer
	if o.verbose {
		out := bufio.NewWriter(os.Stdout)
		defer func() { _ = out.Flush() }() // an error means that nobody reads the output any more
		w = out
	}
	r := sim.RunTo(w, o.first, script)
	if r.Failure != "" {
		return fmt.Errorf("FAIL seed %d: %s", r.Seed, r.Failure)
	}
	fmt.Printf("seed %d: ok, %d turns, %d operations of clients, transcript %016x\n", r.Seed, r.Turns, r.Ops, r.Hash)
	return nil
}

// work simulates the seeds o.first, o.first+o.stride, and so on, and writes each result to
// w as a line of JSON.
func (o options) work(w io.Writer) error {
	begun := time.Now()
	enc := json.NewEncoder(w)
	for n := uint64(0); o.seeds == 0 || n < o.seeds; n += o.stride {
		if o.limit > 0 && time.Since(begun) > o.limit {
			return nil
		}
		for _, seed := range sim.Seeds(o.first + n) {
			r := sim.Run(seed, sim.NewScript(seed))
			r.Script = nil // follows from the seed
			if r.Failure == "" {
				r.Tail = nil
			}
			if err := enc.Encode(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// many distributes the seeds over several processes and collects the results.
func (o options) many() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	begun := time.Now()
	results := make(chan sim.Result, 64)
	ended := make(chan error, o.procs)
	var workers []*exec.Cmd
	for i := range o.procs {
		left := uint64(0)
		if o.seeds > 0 {
			if uint64(i) >= o.seeds {
				break
			}
			left = o.seeds - uint64(i)
		}
		cmd := exec.Command(self, "-worker", "-first", fmt.Sprint(o.first+uint64(i)), "-stride", fmt.Sprint(o.procs),
			"-seeds", fmt.Sprint(left), "-for", o.limit.String())
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400")
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		workers = append(workers, cmd)
		go func() { ended <- collect(cmd, out, results) }()
	}
	defer func() {
		for _, c := range workers {
			_ = c.Process.Kill() // fails only for processes that have ended
		}
	}()
	sum := newSummary(begun)
	for running := len(workers); running > 0; {
		select {
		case r := <-results:
			if r.Failure != "" {
				sum.print(os.Stdout)
				return o.explain(r)
			}
			sum.add(r)
		case err := <-ended:
			if err != nil {
				return err
			}
			running--
		}
	}
	for len(results) > 0 {
		r := <-results
		if r.Failure != "" {
			return o.explain(r)
		}
		sum.add(r)
	}
	sum.print(os.Stdout)
	return sum.verdict()
}

func collect(cmd *exec.Cmd, out io.Reader, results chan<- sim.Result) error {
	dec := json.NewDecoder(out)
	for {
		var r sim.Result
		if err := dec.Decode(&r); err == io.EOF {
			break
		} else if err != nil {
			return fmt.Errorf("read the report of a worker: %w", err)
		}
		results <- r
	}
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("a worker failed: %w", err)
	}
	return nil
}

// explain reduces a failed simulation to the faults that are needed to reproduce it, and prints the details.
func (o options) explain(r sim.Result) error {
	fmt.Printf("FAIL seed %d: %s\n", r.Seed, r.Failure)
	r.Script = sim.NewScript(r.Seed)
	if o.shrink > 0 {
		fmt.Printf("shortening its script of %d lines, in at most %d runs …\n", len(r.Script), o.shrink)
		r = sim.Shrink(r, o.shrink)
	}
	fmt.Println(sim.Explain(r))
	return fmt.Errorf("seed %d failed: %s", r.Seed, r.Failure)
}
