package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
)

// suite is a group of loads that are run together.
type suite struct {
	name string // for -only
	// fresh gives each measurement new servers. Otherwise, consecutive workloads in a round share servers if they use
	// the same cluster configuration.
	fresh bool
	once  bool // one round, whatever -rounds says
	// independent lets the remaining loads run on the same servers after one has failed.
	independent bool
	loads       []load
	about       string // the settings, for the heading
	write       func(io.Writer, []*measure.Report) error
	// prepare, if not nil, is called before any suite runs. dir is the run's temporary directory.
	prepare func(ctx context.Context, s settings, dir string) error
}

// load is a benchmark workload.
type load struct {
	name    string
	unit    string // what an operation is
	targets []string
	clients []int // nil: those of the flag -clients
	ops     int64 // number of operations to measure; 0: as many as fit into -duration
	cluster cluster
	only    string // the one system that has this load; "": all
	// start prepares a steady load for n clients.
	start func(ctx context.Context, r *rig, n int) (job, error)
	// run, if not nil, is called instead of start, and does its own measuring. Its estimated duration is in takes.
	run   runFunc
	takes time.Duration
}

// runFunc measures a load, and stores the results in the sample.
type runFunc = func(context.Context, *rig, *servers, *measure.Sample) error

// scenario returns a three-member workload that the run function measures. It gets one connection per member, in order.
func scenario(name, unit string, takes time.Duration, run runFunc) load {
	return load{name: name, unit: unit, targets: []string{toAll}, clients: []int{1}, takes: takes, run: run}
}

// job is a load that is ready to run.
type job struct {
	workers int // 0: as many as clients
	before  measure.Do
	do      measure.Do
	stop    func() // releases the job's resources; may be nil
}

// rig holds what a workload needs: the settings, the client connections and the value to write.
type rig struct {
	settings
	load  string             // the name
	conns []*clientv3.Client // the clients share them, in turn
	value string
}

// conn returns the connection for a worker's n-th operation. It rotates over the
// connections, so that each worker uses all members equally.
func (r *rig) conn(worker, n int) *clientv3.Client { return r.conns[(worker+n)%len(r.conns)] }

// own returns the connection assigned to a worker.
func (r *rig) own(worker int) *clientv3.Client { return r.conns[worker%len(r.conns)] }

func (s settings) allSuites() []suite {
	about := fmt.Sprintf("3 member processes on loopback, %d-byte values, %d keys, %d connections, medians of %d rounds of %v after %v of warm-up",
		s.valueBytes, s.keys, s.conns, s.rounds, s.duration, s.warmUp)
	return []suite{
		{name: "puts", fresh: true, loads: []load{puts()}, about: about, write: writeTables},
		{name: "reads", loads: reads(), about: about, write: writeTables},
		{name: "txn", loads: txns(), about: about, write: writeTables},
		{name: "watch", loads: watches(), about: about, write: writeTables},
		{name: "lease", loads: leases(), about: about, write: writeTables},
		{name: "memory", fresh: true, loads: memory(), about: about, write: writeTables},
		s.fixedRates(),
		s.delays(),
		s.idle(),
		s.bulk(),
		s.expiry(),
		s.floods(),
		s.costs(),
		s.lists(),
		s.failover(),
		s.controlPlane(),
		s.large(),
		s.snapshots(),
	}
}

// writeTables writes one table for each report.
func writeTables(w io.Writer, reports []*measure.Report) error {
	for _, r := range reports {
		if err := r.WriteRows(w); err != nil {
			return err
		}
	}
	return nil
}

// suitesOf returns the named suites, in the order in which they are defined.
func suitesOf(all []suite, names string) ([]suite, error) {
	wanted := map[string]bool{}
	for n := range strings.SplitSeq(names, ",") {
		wanted[n] = true
	}
	var chosen []suite
	var known []string
	for _, s := range all {
		known = append(known, s.name)
		if wanted[s.name] {
			chosen = append(chosen, s)
		}
		delete(wanted, s.name)
	}
	for n := range wanted {
		return nil, fmt.Errorf("-only: %q is none of %s", n, strings.Join(known, ", "))
	}
	return chosen, nil
}

// filterLoads returns the suites with only those loads whose names contain one of the texts, which "|" separates.
func filterLoads(all []suite, texts string) (left []suite) {
	for _, s := range all {
		s.loads = slices.DeleteFunc(s.loads, func(l load) bool {
			return !slices.ContainsFunc(strings.Split(texts, "|"), func(text string) bool { return strings.Contains(l.name, text) })
		})
		if len(s.loads) > 0 {
			left = append(left, s)
		}
	}
	return left
}

// puts returns a workload that writes random values to random keys.
func puts() load {
	return load{name: "puts", unit: "puts", targets: []string{toLeader, toAll}, start: func(_ context.Context, r *rig, _ int) (job, error) {
		return job{do: func(ctx context.Context, worker, n int) error {
			key := fmt.Sprintf("bench/%016x", rand.IntN(r.keys))
			_, err := r.conn(worker, n).Put(ctx, key, r.value)
			return err
		}}, nil
	}}
}

// randomValue returns a value that can't be compressed.
func randomValue(size int) string {
	value := make([]byte, size)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return string(value)
}
