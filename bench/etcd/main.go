// Etcd benchmarks the muster server against etcd. It runs one or three members of each as processes on loopback, with
// every write synced, and drives them with etcd's Go client.
//
// See ../README.md for how to read the output.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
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
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench-etcd:", err)
		os.Exit(1)
	}
}

type settings struct {
	suites           []suite
	systems          []string
	targets          []string
	clients          []int
	conns            int
	rounds           int
	valueBytes, keys int
	warmUp, duration time.Duration
	limit            time.Duration
	dataDir          string
	binaries         map[string]string // by name; empty: built
	json             bool

	rates      []int // updates per second
	sizes      []int // numbers of keys in the suite costs
	values     int
	readTime   time.Duration
	profileDir string
	logDir     string
	listers    int
	maxMemory  int64 // MiB
	kills      int
	leases     int

	largeFlags         largeSettings
	fillMB, snapshotMB int // megabytes of values
	plane              planeSettings
	soak               soakSettings
}

// The values of the flag -to.
const (
	toLeader = "leader" // every connection goes to the leader
	toAll    = "all"    // connections go to the members in turn
)

func parse(args []string) (settings, error) {
	var s settings
	var only, load, names, targets, clients, rates, sizes, largeSizes, etcd, etcdutl, muster string
	f := flag.NewFlagSet("bench-etcd", flag.ContinueOnError)
	f.StringVar(&only, "only", "puts,reads,txn,watch,lease,memory,rates,delays,idle,fill,expiry,floods,costs,lists,failover",
		"`suites` to run, separated by commas; large and snapshots run only if they are named")
	f.StringVar(&load, "load", "", "run only the loads whose names contain this `text`; separate alternatives by |")
	f.StringVar(&names, "systems", "etcd,muster", "`systems` to measure, in the order of the table")
	f.StringVar(&targets, "to", toLeader+","+toAll, "members that the clients connect to: leader (puts and keep-alives only), all")
	f.StringVar(&clients, "clients", "1,100,1000", "`numbers` of concurrent clients")
	f.IntVar(&s.conns, "conns", 12, "connections that the clients share, at most one per client and target member")
	f.IntVar(&s.rounds, "rounds", 3, "how often to repeat each measurement; the table shows medians")
	f.IntVar(&s.valueBytes, "bytes", 256, "size of a value")
	f.IntVar(&s.keys, "keys", 1_000_000, "number of different keys that the puts choose from")
	f.DurationVar(&s.warmUp, "warmup", 2*time.Second, "duration of the warm-up before each measurement")
	f.DurationVar(&s.duration, "duration", 5*time.Second, "duration of one measurement")
	f.DurationVar(&s.limit, "timeout", 2*time.Hour, "time limit for the whole run, in addition to -soak")
	f.StringVar(&s.dataDir, "data-dir", "", "`directory` on the disk to measure, for temporary files (default: the system's)")
	f.StringVar(&etcd, "etcd", "", "`program` to run as etcd (default: built from the pinned module)")
	f.StringVar(&muster, "muster", "", "`program` to run as muster (default: built from this tree, as a release is)")
	f.BoolVar(&s.json, "json", false, "print every sample as JSON instead of the table")
	f.StringVar(&rates, "rates", "200,500", "rates, delays: `numbers` of updates per second")
	f.StringVar(&sizes, "sizes", "20000,200000", "costs: `numbers` of keys, in multiples of 1000; the queue has half as many deletes")
	f.IntVar(&s.values, "values", 500, "costs: number of values of 1 MB")
	f.DurationVar(&s.readTime, "read-time", 300*time.Millisecond, "costs: how long a read is repeated, after a warm-up of the same duration")
	f.StringVar(&s.profileDir, "profile", "",
		"`directory` for CPU profiles of the members (rates, delays, idle, fill, expiry, costs, large)")
	f.StringVar(&s.logDir, "logs", "", "`directory` in which to keep the members' logs")
	f.IntVar(&s.listers, "lists", 100, "lists: number of concurrent lists")
	f.Int64Var(&s.maxMemory, "max-memory", 4096, "lists: resident memory in `MiB` above which a server is killed")
	f.IntVar(&s.kills, "kills", 20, "failover: how often the leader is killed")
	f.IntVar(&s.leases, "leases", 10_000, "expiry: number of leases that end together")
	f.IntVar(&s.fillMB, "fill-mb", 1000, "fill: `megabytes` of values")
	f.StringVar(&largeSizes, "large-mb", "3000,30000", "large: `megabytes` of values in each store of muster, with their history")
	f.IntVar(&s.largeFlags.etcdSize, "large-etcd-mb", 3000, "large: `megabytes` of values in etcd, with their history")
	f.DurationVar(&s.largeFlags.spaceWait, "large-wait", 15*time.Minute, "large: how long to wait for the space after the compaction")
	f.DurationVar(&s.largeFlags.stepLimit, "large-timeout", 15*time.Minute, "large: time limit for a step; three times that for the fill")
	f.IntVar(&s.snapshotMB, "snapshot-mb", 1000, "snapshots: `megabytes` of values, with their history")
	f.StringVar(&etcdutl, "etcdutl", "", "snapshots: `program` to run as etcdutl (default: built from the pinned module)")
	s.plane.addFlags(f)
	s.soak.addFlags(f)
	if err := f.Parse(args); err != nil {
		return s, err
	}
	var err error
	if s.clients, err = multiples(clients, 1); err != nil {
		return s, fmt.Errorf("-clients: %w", err)
	}
	if s.rates, err = multiples(rates, 1); err != nil {
		return s, fmt.Errorf("-rates: %w", err)
	}
	if s.sizes, err = multiples(sizes, namespaceKeys); err != nil {
		return s, fmt.Errorf("-sizes: %w", err)
	}
	if s.largeFlags.sizes, err = multiples(largeSizes, 1); err != nil {
		return s, fmt.Errorf("-large-mb: %w", err)
	}
	if s.suites, err = suitesOf(s.allSuites(), only); err != nil {
		return s, err
	}
	if s.suites = filterLoads(s.suites, load); len(s.suites) == 0 {
		return s, fmt.Errorf("-load: no load of %s has %q in its name", only, load)
	}
	s.systems, s.targets = strings.Split(names, ","), strings.Split(targets, ",")
	s.binaries = map[string]string{"etcd": etcd, "etcdutl": etcdutl, "muster": muster}
	for _, name := range s.systems {
		if _, err := systemOf(name); err != nil {
			return s, err
		}
	}
	for _, t := range s.targets {
		if !slices.Contains([]string{toLeader, toAll}, t) {
			return s, fmt.Errorf("-to: %q is neither %s nor %s", t, toLeader, toAll)
		}
	}
	if min(s.conns, s.keys, s.rounds, s.values, s.listers, s.kills) < 1 || s.maxMemory < 1 {
		return s, errors.New("-conns, -keys, -rounds, -values, -lists, -kills and -max-memory: want at least 1")
	}
	if min(s.leases, s.fillMB) < 1 || min(slices.Min(s.largeFlags.sizes), s.largeFlags.etcdSize, s.snapshotMB) < 10 {
		return s, errors.New("-leases and -fill-mb: want at least 1; -large-mb, -large-etcd-mb and -snapshot-mb: want at least 10")
	}
	if s.plane.nodes < 1 || s.plane.duration <= 0 {
		return s, errors.New("-nodes and -roll-time: want more than 0")
	}
	if s.soak.duration != 0 && s.soak.duration < time.Minute {
		return s, errors.New("-soak: want at least 1m")
	}
	return s, nil
}

// multiples parses a list of positive multiples of unit, separated by commas.
func multiples(list string, unit int) (numbers []int, err error) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("%q is not a positive number", text)
		}
		if n%unit != 0 {
			return nil, fmt.Errorf("%d is not a multiple of %d", n, unit)
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

func run(ctx context.Context, args []string) error {
	if len(args) == 2 && args[0] == modestCommand {
		return modestMain(ctx, args[1])
	}
	s, err := parse(args)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.limit+s.soak.duration)
	defer cancel()
	dir, err := os.MkdirTemp(s.dataDir, "bench-etcd-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	for _, u := range s.suites {
		if u.prepare == nil {
			continue
		}
		if err := u.prepare(ctx, s, dir); err != nil {
			return err
		}
	}
	if err := s.build(ctx, dir); err != nil {
		return err
	}
	about, err := measure.Describe(dir, "")
	if err != nil {
		return err
	}
	if s.soak.duration > 0 {
		return s.runSoak(ctx, about)
	}
	var points [][]point
	var length time.Duration
	for _, u := range s.suites {
		ps := s.points(u, about)
		points, length = append(points, ps), length+s.estimate(u, ps)
	}
	fmt.Fprintf(os.Stderr, "about %v; ends after %v at the latest\n", length.Round(time.Second), s.limit)
	for i, u := range s.suites {
		s.measure(ctx, dir, u, points[i])
	}
	if err := s.write(points); err != nil {
		return err
	}
	if slices.ContainsFunc(reportsOf(points...), func(r *measure.Report) bool { return len(r.Failed) > 0 }) {
		return errors.New("some measurements failed")
	}
	return nil
}

// reportsOf returns the distinct reports that the benchmark cases belong to, in order of first appearance.
func reportsOf(points ...[]point) []*measure.Report {
	var all []*measure.Report
	for _, p := range slices.Concat(points...) {
		if !slices.Contains(all, p.report) {
			all = append(all, p.report)
		}
	}
	return all
}

// write prints the results. points has the benchmark cases of each suite.
func (s settings) write(points [][]point) error {
	if s.json {
		return writeJSON(reportsOf(points...))
	}
	var heading string
	for i, u := range s.suites {
		reports := reportsOf(points[i])
		if len(reports) == 0 {
			continue
		}
		if u.about != heading {
			heading = u.about
			fmt.Printf("%s\n\n", reports[0].About)
		}
		if err := u.write(os.Stdout, reports); err != nil {
			return err
		}
	}
	return nil
}

func writeJSON(results any) error {
	e := json.NewEncoder(os.Stdout)
	e.SetIndent("", "  ")
	return e.Encode(results)
}
