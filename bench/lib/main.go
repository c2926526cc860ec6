// Lib compares the muster library with hashicorp/raft and dragonboat: three members in one
// process over TCP on loopback, every write synced, the same state machine, and proposers at
// the leader. The suite throughput measures the highest rate of commands. The suites batches and
// large-batches measure it for one goroutine with many commands in flight. The suite snapshots
// measures the latency of writes while the members take snapshots of a large state.
//
// See ../README.md for how to read what it prints.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench-lib:", err)
		os.Exit(1)
	}
}

type settings struct {
	suites        []string
	systems       []string // nil: those of the suite
	rounds, bytes int
	limit         time.Duration
	dataDir       string
	profileDir    string
	json          bool
	cell          string

	// The flags of the suite "throughput".
	proposers        []int
	snapshotEvery    int
	warmUp, duration time.Duration

	// The flags of the suites "batches" and "large-batches", which also use those above.
	perCall, largeBytes int

	// The flags of the suite "snapshots".
	stateMiB, rate  int
	snapshotsWithin time.Duration
}

// suites holds the suites by name.
var suites = map[string]func(settings) suite{
	"throughput":    settings.throughputSuite,
	"snapshots":     settings.snapshotsSuite,
	"batches":       func(s settings) suite { return s.batchesSuite(s.bytes) },
	"large-batches": func(s settings) suite { return s.batchesSuite(s.largeBytes) },
}

func parse(args []string) (settings, error) {
	var s settings
	var only, systems, proposers string
	f := flag.NewFlagSet("bench-lib", flag.ContinueOnError)
	f.StringVar(&only, "only", "throughput,snapshots,batches,large-batches", "`suites` to run, separated by commas")
	f.StringVar(&systems, "systems", "", "`systems` to measure, in the order of the table (default: depends on the suite)")
	f.IntVar(&s.rounds, "rounds", 3, "how often to repeat each measurement; the table shows medians")
	f.IntVar(&s.bytes, "bytes", 128, "size of a command")
	f.StringVar(&proposers, "clients", "1,64,1024", "throughput: `numbers` of concurrent proposers")
	f.IntVar(&s.snapshotEvery, "snapshot-every", 50000, "throughput: number of commands between two snapshots")
	f.DurationVar(&s.warmUp, "warmup", 500*time.Millisecond, "throughput: duration of the warm-up before each measurement")
	f.DurationVar(&s.duration, "duration", 2500*time.Millisecond, "throughput: duration of one measurement")
	f.IntVar(&s.perCall, "per-call", 16384, "batches: number of commands in one call, up to 16 MiB")
	f.IntVar(&s.largeBytes, "large-bytes", 16<<10, "large-batches: size of a command")
	f.IntVar(&s.stateMiB, "state-mib", 1024, "snapshots: size of each member's state in MiB")
	f.IntVar(&s.rate, "rate", 2000, "snapshots: commands per second")
	f.DurationVar(&s.snapshotsWithin, "snapshots-within", 9*time.Second, "snapshots: time within which each member begins a snapshot")
	f.DurationVar(&s.limit, "timeout", 20*time.Minute, "time limit for the whole run")
	f.StringVar(&s.dataDir, "data-dir", "", "`directory` on the disk to measure, for temporary files (default: the system's)")
	f.StringVar(&s.profileDir, "profile", "", "`directory` for a CPU profile of each measurement")
	f.BoolVar(&s.json, "json", false, "print every sample as JSON instead of the table")
	f.StringVar(&s.cell, "cell", "", "internal: run one cell in this process")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if f.NArg() > 0 {
		return s, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if min(s.rounds, s.bytes, s.snapshotEvery, s.perCall, s.largeBytes, s.stateMiB, s.rate) < 1 || min(s.duration, s.snapshotsWithin) <= 0 {
		return s, errors.New("numbers, sizes, -duration and -snapshots-within must be positive")
	}
	s.suites = strings.Split(only, ",")
	for _, name := range s.suites {
		if suites[name] == nil {
			return s, fmt.Errorf("unknown suite %q: choose from throughput, snapshots, batches, large-batches", name)
		}
	}
	if systems != "" {
		s.systems = strings.Split(systems, ",")
	}
	for _, name := range s.systems {
		if _, err := systemNamed(name); err != nil {
			return s, err
		}
	}
	for n := range strings.SplitSeq(proposers, ",") {
		i, err := strconv.Atoi(n)
		if err != nil || i < 1 {
			return s, fmt.Errorf("-clients: %q is not a positive number", n)
		}
		s.proposers = append(s.proposers, i)
	}
	return s, nil
}

func run(ctx context.Context, args []string, out io.Writer) error {
	s, err := parse(args)
	if err != nil {
		return err
	}
	if s.cell != "" {
		return runCell(ctx, s.cell, out)
	}
	if s.profileDir != "" {
		if err := os.MkdirAll(s.profileDir, 0o755); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp(s.dataDir, "bench-lib-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	about, err := measure.Describe(dir,
		fmt.Sprintf("3 members in one process on loopback, %d-byte commands, medians of %d rounds", s.bytes, s.rounds))
	if err != nil {
		return err
	}
	if !s.json {
		fmt.Fprintf(out, "%s\n\n", about)
	}
	ctx, cancel := context.WithTimeout(ctx, s.limit)
	defer cancel()
	var reports []*measure.Report
	failed := 0
	for _, name := range s.suites {
		suite := suites[name](s)
		report := s.measure(ctx, name, suite, dir)
		report.About = about
		reports, failed = append(reports, report), failed+len(report.Failed)
		if !s.json {
			if err := suite.write(report, out); err != nil {
				return err
			}
		}
	}
	if s.json {
		e := json.NewEncoder(out)
		e.SetIndent("", "  ")
		if err := e.Encode(reports); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d measurements failed", failed)
	}
	return nil
}

// runCell performs the measurement that the parent process has described in JSON, and prints the
// result as JSON.
func runCell(ctx context.Context, spec string, out io.Writer) error {
	var cell cellSpec
	if err := json.Unmarshal([]byte(spec), &cell); err != nil {
		return fmt.Errorf("-cell: %w", err)
	}
	w, err := cell.run(ctx)
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(w)
}

// measure measures every system in every round. Every other round reverses the order of the
// systems, so that a gradual change in the machine's speed favours no system.
func (s settings) measure(ctx context.Context, name string, suite suite, dir string) *measure.Report {
	report := &measure.Report{Title: suite.title, Size: suite.size, Unit: "commands", Systems: suite.systems, Subject: "muster"}
	if s.systems != nil {
		report.Systems = s.systems
	}
	report.Peers = slices.DeleteFunc(slices.Clone(report.Systems), func(name string) bool { return !systems[name].peer })
	order := slices.Clone(report.Systems)
	for round := 1; round <= s.rounds; round++ {
		for _, cell := range suite.cells {
			for _, system := range order {
				what := fmt.Sprintf("%s, round %d, %s, %d proposers", name, round, system, cell.Proposers)
				if ctx.Err() != nil {
					report.Failed = append(report.Failed, what+": not run, out of time")
					continue
				}
				cell.System, cell.Dir = system, dir
				if s.profileDir != "" {
					cell.Profile = filepath.Join(s.profileDir, fmt.Sprintf("%s-%s-%d-round-%d.pprof", system, name, cell.Proposers, round))
				}
				w, err := cell.spawn(ctx)
				if err != nil {
					fmt.Fprintf(os.Stderr, "%s: %v\n", what, err)
					report.Failed = append(report.Failed, fmt.Sprintf("%s: %v", what, err))
					continue
				}
				fmt.Fprintf(os.Stderr, "%s: %.0f/s for %.1f s, worst %.0f ms, snapshots %v\n", what, w.PerSecond, w.Seconds, w.Max, w.Snapshots)
				report.Samples = append(report.Samples,
					measure.Sample{System: system, Clients: cell.Proposers, Target: "leader", Round: round, Window: w})
			}
		}
		slices.Reverse(order)
	}
	return report
}
