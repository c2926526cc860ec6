package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// hashicorpSettings are the settings in which the default and the tuned hashicorp/raft
// differ.
type hashicorpSettings struct {
	maxAppendEntries int  // entries in one AppendEntries and in one group at the leader
	batchApply       bool // Config.BatchApplyCh, and a state machine that takes batches
	logCache         int  // entries kept in front of the log on disk; 0: none
}

// startHashicorpDefault starts a cluster with raft.DefaultConfig.
func startHashicorpDefault(ctx context.Context, opt options) (cluster, error) {
	return startHashicorp(ctx, opt, hashicorpSettings{maxAppendEntries: raft.DefaultConfig().MaxAppendEntries})
}

// startHashicorpTuned starts a cluster with the largest batches that the library allows,
// and with a log cache as in Consul and Nomad.
func startHashicorpTuned(ctx context.Context, opt options) (cluster, error) {
	return startHashicorp(ctx, opt, hashicorpSettings{
		maxAppendEntries: 1024, // the most that ValidateConfig accepts
		batchApply:       true,
		logCache:         4096,
	})
}

type hashicorpCluster struct {
	states
	nodes   []*raft.Raft
	leader  atomic.Pointer[raft.Raft]
	closers []io.Closer // logs and transports, which Shutdown does not close
	ports   loopback.Ports
}

func startHashicorp(ctx context.Context, opt options, set hashicorpSettings) (_ cluster, err error) {
	c := &hashicorpCluster{states: newStates(opt.StateBytes)}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	addrs, err := c.ports.ReserveAny(members)
	if err != nil {
		return nil, err
	}
	servers := make([]raft.Server, members)
	for i, a := range addrs {
		servers[i] = raft.Server{ID: raft.ServerID(memberName(i)), Address: raft.ServerAddress(a)}
	}
	for i, s := range servers {
		if err := c.startNode(i, servers, opt, set); err != nil {
			return nil, fmt.Errorf("start %s: %w", s.ID, err)
		}
	}
	if err := c.findLeader(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *hashicorpCluster) startNode(i int, all []raft.Server, opt options, set hashicorpSettings) error {
	self, dir := all[i], opt.memberDir(i)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	logger := hclog.New(&hclog.LoggerOptions{Output: os.Stderr, Level: hclog.Error})
	store, err := wal.Open(dir, wal.WithLogger(logger))
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	c.closers = append(c.closers, store)
	advertise, err := net.ResolveTCPAddr("tcp", string(self.Address))
	if err != nil {
		return err
	}
	transport, err := raft.NewTCPTransportWithConfig(string(self.Address), advertise, &raft.NetworkTransportConfig{
		MaxPool: members, Timeout: 10 * time.Second, Logger: logger,
	})
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	c.closers = append(c.closers, transport)

	cfg := raft.DefaultConfig()
	cfg.LocalID = self.ID
	cfg.Logger = logger
	cfg.NoLegacyTelemetry = true
	cfg.MaxAppendEntries = set.maxAppendEntries
	cfg.BatchApplyCh = set.batchApply
	cfg.TrailingLogs = uint64(opt.SnapshotEvery)
	cfg.SnapshotThreshold = uint64(opt.SnapshotEvery)
	cfg.SnapshotInterval = 67 * time.Millisecond // one to two times this, so 100 ms on average, as in muster
	if opt.RequestSnapshots {
		cfg.SnapshotThreshold = math.MaxUint64
	}
	var logs raft.LogStore = store
	if set.logCache > 0 {
		if logs, err = raft.NewLogCache(set.logCache, store); err != nil {
			return err
		}
	}
	fsm := hashicorpFSM{c.states[i]}
	var machine raft.FSM = fsm
	if set.batchApply {
		machine = hashicorpBatchFSM{fsm}
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, 1, logger)
	if err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	if err := raft.BootstrapCluster(cfg, logs, store, snaps, transport, raft.Configuration{Servers: all}); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	node, err := raft.NewRaft(cfg, machine, logs, store, snaps, transport)
	if err != nil {
		return err
	}
	c.nodes = append(c.nodes, node)
	return nil
}

// findLeader waits until a leader has committed a barrier, and stores it in c.leader.
func (c *hashicorpCluster) findLeader(ctx context.Context) error {
	i, err := waitForLeader(ctx, func(i int) bool {
		return c.nodes[i].State() == raft.Leader && c.nodes[i].Barrier(5*time.Second).Error() == nil
	})
	if err == nil {
		c.leader.Store(c.nodes[i])
	}
	return err
}

// Propose implements cluster. hashicorp/raft takes no context, and its timeout covers
// only the wait to be queued. If a proposal is lost after that, Propose blocks until the
// parent process kills this one.
func (c *hashicorpCluster) Propose(ctx context.Context, command []byte) error {
	timeout := time.Duration(0)
	if at, ok := ctx.Deadline(); ok {
		timeout = time.Until(at)
	}
	return c.await(ctx, c.leader.Load().Apply(command, timeout))
}

// hashicorpInFlight limits the commands in flight, so that the leader sends entries from its cache, not from its disk.
const hashicorpInFlight = 2048

// ProposeAll implements cluster.
func (c *hashicorpCluster) ProposeAll(ctx context.Context, commands [][]byte) error {
	leader, futures := c.leader.Load(), make([]raft.ApplyFuture, 0, len(commands))
	for i := range commands {
		for len(futures) < min(len(commands), i+hashicorpInFlight) {
			futures = append(futures, leader.Apply(commands[len(futures)], 0))
		}
		if err := c.await(ctx, futures[i]); err != nil {
			return err
		}
	}
	return nil
}

// await returns the error of a command's future.
func (c *hashicorpCluster) await(ctx context.Context, f raft.ApplyFuture) error {
	err := f.Error()
	if errors.Is(err, raft.ErrNotLeader) {
		// Find the new leader. Unlike the other libraries, hashicorp/raft doesn't forward commands.
		return errors.Join(err, c.findLeader(ctx))
	}
	return err
}

// RequestSnapshot implements snapshotRequester.
func (c *hashicorpCluster) RequestSnapshot(_ context.Context, member int) error {
	return c.nodes[member].Snapshot().Error()
}

// SnapshotFiles implements cluster. The name of an unfinished snapshot ends in ".tmp".
func (c *hashicorpCluster) SnapshotFiles() string { return "snapshots/*[0-9]/state.bin" }

// Close implements cluster.
func (c *hashicorpCluster) Close() error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.Shutdown().Error())
	}
	for _, cl := range c.closers {
		errs = append(errs, cl.Close())
	}
	c.ports.Release()
	return errors.Join(errs...)
}

// hashicorpFSM adapts the benchmark's state machine to a raft.FSM.
type hashicorpFSM struct{ state *state }

// Apply implements raft.FSM.
func (f hashicorpFSM) Apply(l *raft.Log) any { return f.state.apply(l.Data) }

// Snapshot implements raft.FSM.
func (f hashicorpFSM) Snapshot() (raft.FSMSnapshot, error) {
	return hashicorpSnapshot{f.state.capture()}, nil
}

// Restore implements raft.FSM.
func (f hashicorpFSM) Restore(r io.ReadCloser) error { return f.state.load(r) }

// hashicorpSnapshot adapts a copy of the benchmark's state to raft.FSMSnapshot.
type hashicorpSnapshot struct{ state *state }

// Persist implements raft.FSMSnapshot. The library closes or cancels the sink.
func (s hashicorpSnapshot) Persist(sink raft.SnapshotSink) error { return s.state.Save(sink) }

// Release implements raft.FSMSnapshot.
func (hashicorpSnapshot) Release() {}

// hashicorpBatchFSM is a hashicorpFSM that applies entries in batches.
type hashicorpBatchFSM struct{ hashicorpFSM }

// ApplyBatch implements raft.BatchingFSM.
func (f hashicorpBatchFSM) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	for i, l := range logs {
		if l.Type == raft.LogCommand {
			results[i] = f.Apply(l)
		}
	}
	return results
}
