package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	startTimeout = 30 * time.Second // for electing a leader and a first put through each member
	opTimeout    = 5 * time.Second
	readyTimeout = 5 * time.Minute // for preparing a load
)

// withServers starts the members of a system with empty directories, calls f, and
// stops them.
func (s settings) withServers(ctx context.Context, dir, system string, c cluster, f func(*servers, []*clientv3.Client) error) (err error) {
	sys, err := systemOf(system)
	if err != nil {
		return err
	}
	cellDir, err := os.MkdirTemp(dir, "cell-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(cellDir)) }()
	var flags []string
	if s.profileDir != "" {
		flags = append(flags, "--enable-pprof")
	}
	srv, err := startServers(sys, c, s.binaries[sys.name], cellDir, flags...)
	if err != nil {
		return err
	}
	defer srv.kill()
	if s.logDir != "" {
		defer func() { err = errors.Join(err, s.saveLogs(srv)) }()
	}
	probes, err := dial(srv.Members)
	defer closeAll(probes)
	if err != nil {
		return err
	}
	return f(srv, probes)
}

// saveLogs copies the members' logs to a new directory below s.logDir.
func (s settings) saveLogs(srv *servers) error {
	name := notInFileName.ReplaceAllString(srv.system.name+" "+srv.setup.size+" "+filepath.Base(srv.dir), "-")
	dir := filepath.Join(s.logDir, name)
	logs, err := filepath.Glob(filepath.Join(srv.dir, "*.log"))
	err = errors.Join(err, os.MkdirAll(dir, 0o755))
	for _, log := range logs {
		text, readErr := os.ReadFile(log)
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(dir, filepath.Base(log)), text, 0o644))
	}
	return err
}

// window runs one measurement window of workload l over new connections, and stores the results in sample. The probe
// clients, one per member, are used to find the leader.
func (s settings) window(ctx context.Context, srv *servers, probes []*clientv3.Client, l load, sample *measure.Sample) error {
	before, err := waitForLeader(ctx, srv, probes)
	if err != nil {
		return err
	}
	conns, err := dial(s.spread(srv.Members, before.at, sample))
	defer closeAll(conns)
	if err != nil {
		return err
	}
	srv.leader = before.at
	r := &rig{settings: s, load: l.name, conns: conns, value: randomValue(s.valueBytes)}
	if l.run != nil {
		ctx, cancel := context.WithCancel(ctx) // ends the watches of the load
		defer cancel()
		return l.run(ctx, r, srv, sample)
	}
	ready, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	j, err := l.start(ready, r, sample.Clients)
	if err != nil {
		return fmt.Errorf("prepare the load: %w", err)
	}
	if j.stop != nil {
		defer j.stop()
	}
	workers := sample.Clients
	if j.workers > 0 {
		workers = j.workers
	}
	// Fetching metrics would disturb the measurement, so allocations and operations are
	// counted over the whole run, including the warm-up.
	var ops atomic.Int64
	counted := func(ctx context.Context, worker, n int) error {
		ops.Add(1)
		return j.do(ctx, worker, n)
	}
	allocsBefore, err := srv.allocations()
	if err != nil {
		return err
	}
	sample.Window, err = measure.Run(ctx, measure.Plan{
		Workers: workers, WarmUp: s.warmUp, Duration: s.duration, Ops: l.ops, Timeout: opTimeout, Before: j.before,
	}, counted, srv.usage)
	if err != nil {
		return err
	}
	sample.Note = leaderChange(ctx, probes, before)
	allocs, err := srv.allocations()
	sample.Allocs = (allocs - allocsBefore) / float64(max(ops.Load(), 1))
	return err
}

// spread returns the member that each client connection should dial: always the leader, or
// all members in turn, depending on sample.Target.
func (s settings) spread(all []*testproc.Member, leader int, sample *measure.Sample) []*testproc.Member {
	if sample.Target == toLeader {
		to := make([]*testproc.Member, min(s.conns, sample.Clients))
		for i := range to {
			to[i] = all[leader]
		}
		return to
	}
	// Connect to every member even if there is only one client. That client rotates through the connections.
	n := max(len(all), min(s.conns, sample.Clients))
	to := make([]*testproc.Member, n)
	for i := range to {
		to[i] = all[i%len(all)]
	}
	return to
}

func dial(to []*testproc.Member) ([]*clientv3.Client, error) {
	clients := make([]*clientv3.Client, 0, len(to))
	for _, m := range to {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Client}, Logger: zap.NewNop()})
		if err != nil {
			return clients, fmt.Errorf("connect to %s: %w", m.Client, err)
		}
		clients = append(clients, c)
	}
	return clients, nil
}

// dialWithoutRetries returns a connection that sends each request once. etcd's client would
// hide failures, and add its backoff to the latency.
func dialWithoutRetries(m *testproc.Member) (*grpc.ClientConn, error) {
	return grpc.NewClient(m.Client, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
}

func closeAll(clients []*clientv3.Client) {
	for _, c := range clients {
		_ = c.Close() // all requests have ended; nothing is lost
	}
}
