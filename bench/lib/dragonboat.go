package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// startDragonboatPebble starts a cluster with the log in Pebble, which is the default.
func startDragonboatPebble(ctx context.Context, opt options) (cluster, error) {
	logDB := config.GetDefaultLogDBConfig()
	logDB.Shards = 1
	return startDragonboat(ctx, opt, config.ExpertConfig{LogDB: logDB})
}

// startDragonboatTan starts a cluster that uses Tan, dragonboat's own log storage. It chooses the smallest LogDB
// configuration, which affects only the size of Tan's 16 buffers. By default they would take 2 GiB for each member.
func startDragonboatTan(ctx context.Context, opt options) (cluster, error) {
	return startDragonboat(ctx, opt, config.ExpertConfig{LogDBFactory: tan.Factory, LogDB: config.GetTinyMemLogDBConfig()})
}

// dragonboatShard is the ID of the only Raft group.
const dragonboatShard = 1

type dragonboatCluster struct {
	states
	hosts   []*dragonboat.NodeHost
	leader  *dragonboat.NodeHost
	session *client.Session // without deduplication, as in muster's Node.Propose
	ports   loopback.Ports
}

func startDragonboat(ctx context.Context, opt options, expert config.ExpertConfig) (_ cluster, err error) {
	setDragonboatLogger()
	// The default numbers of workers are meant for thousands of groups. One group uses only one of each.
	expert.Engine = config.EngineConfig{ExecShards: 1, CommitShards: 1, ApplyShards: 1, SnapshotShards: 1, CloseShards: 1}
	c := &dragonboatCluster{states: newStates(opt.StateBytes)}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	addrs, err := c.ports.ReserveAny(members)
	if err != nil {
		return nil, err
	}
	founders := map[uint64]dragonboat.Target{}
	for i, a := range addrs {
		founders[uint64(i+1)] = a
	}
	for i := range addrs {
		if err := c.startNode(i, founders, opt, expert); err != nil {
			return nil, fmt.Errorf("start %s: %w", memberName(i), err)
		}
	}
	i, err := waitForLeader(ctx, func(i int) bool {
		if id, _, known, err := c.hosts[i].GetLeaderID(dragonboatShard); err != nil || !known || id != uint64(i+1) {
			return false
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := c.hosts[i].SyncRead(ctx, dragonboatShard, nil) // succeeds once the leader has committed an entry
		return err == nil
	})
	if err != nil {
		return nil, err
	}
	c.leader, c.session = c.hosts[i], c.hosts[i].GetNoOPSession(dragonboatShard)
	return c, nil
}

func (c *dragonboatCluster) startNode(i int, founders map[uint64]dragonboat.Target, opt options, expert config.ExpertConfig) error {
	id := uint64(i + 1)
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir:    opt.memberDir(i),
		RaftAddress:    founders[id],
		RTTMillisecond: 100,
		Expert:         expert,
	})
	if err != nil {
		return err
	}
	c.hosts = append(c.hosts, host)
	cfg := config.Config{
		ShardID:            dragonboatShard,
		ReplicaID:          id,
		HeartbeatRTT:       1,
		ElectionRTT:        10,
		CheckQuorum:        true,
		PreVote:            true,
		CompactionOverhead: uint64(opt.SnapshotEvery),
	}
	if !opt.RequestSnapshots {
		cfg.SnapshotEntries = uint64(opt.SnapshotEvery)
	}
	machine := func(_, _ uint64) sm.IConcurrentStateMachine { return dragonboatMachine{c.states[i]} }
	return host.StartConcurrentReplica(founders, false, machine, cfg)
}

// Propose implements cluster.
func (c *dragonboatCluster) Propose(ctx context.Context, command []byte) error {
	_, err := c.leader.SyncPropose(ctx, c.session, command)
	return err
}

// ProposeAll implements cluster. While dragonboat's queue is full, it waits for the oldest command in flight.
func (c *dragonboatCluster) ProposeAll(_ context.Context, commands [][]byte) error {
	inFlight := make([]*dragonboat.RequestState, 0, len(commands))
	for len(commands)+len(inFlight) > 0 {
		if len(commands) > 0 {
			request, err := c.leader.Propose(c.session, commands[0], proposeTimeout)
			if err == nil {
				commands, inFlight = commands[1:], append(inFlight, request)
				continue
			}
			if !errors.Is(err, dragonboat.ErrSystemBusy) || len(inFlight) == 0 {
				return err
			}
		}
		if result := <-inFlight[0].AppliedC(); !result.Completed() {
			return fmt.Errorf("a command has failed: %+v", result)
		}
		inFlight[0].Release()
		inFlight = inFlight[1:]
	}
	return nil
}

// RequestSnapshot implements snapshotRequester.
func (c *dragonboatCluster) RequestSnapshot(ctx context.Context, member int) error {
	_, err := c.hosts[member].SyncRequestSnapshot(ctx, dragonboatShard, dragonboat.DefaultSnapshotOption)
	return err
}

// SnapshotFiles implements cluster. The directory of an unfinished snapshot ends in ".generating".
func (c *dragonboatCluster) SnapshotFiles() string {
	return "*/*/snapshot-part-*/snapshot-*/snapshot-*[0-9A-F]/*.gbsnap"
}

// Close implements cluster.
func (c *dragonboatCluster) Close() error {
	for _, h := range c.hosts {
		h.Close()
	}
	c.ports.Release()
	return nil
}

// dragonboatMachine adapts the benchmark's state machine to an IConcurrentStateMachine.
type dragonboatMachine struct{ state *state }

// Update implements IConcurrentStateMachine.
func (m dragonboatMachine) Update(entries []sm.Entry) ([]sm.Entry, error) {
	for i := range entries {
		entries[i].Result.Value = m.state.apply(entries[i].Cmd)
	}
	return entries, nil
}

// Lookup implements IConcurrentStateMachine.
func (m dragonboatMachine) Lookup(any) (any, error) { return m.state.applied.Load(), nil }

// PrepareSnapshot implements IConcurrentStateMachine.
func (m dragonboatMachine) PrepareSnapshot() (any, error) { return m.state.capture(), nil }

// SaveSnapshot implements IConcurrentStateMachine.
func (dragonboatMachine) SaveSnapshot(prepared any, w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return prepared.(*state).Save(w)
}

// RecoverFromSnapshot implements IConcurrentStateMachine.
func (m dragonboatMachine) RecoverFromSnapshot(r io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return m.state.load(r)
}

// Close implements IConcurrentStateMachine.
func (dragonboatMachine) Close() error { return nil }

// setDragonboatLogger makes dragonboat log only errors. Its logger is global, and can be set only once.
var setDragonboatLogger = sync.OnceFunc(func() {
	logger.SetLoggerFactory(func(string) logger.ILogger { return dragonboatLogger{} })
})

// dragonboatLogger is a logger.ILogger that prints only errors.
type dragonboatLogger struct{}

func (dragonboatLogger) SetLevel(logger.LogLevel)          {}
func (dragonboatLogger) Debugf(string, ...any)             {}
func (dragonboatLogger) Infof(string, ...any)              {}
func (dragonboatLogger) Warningf(string, ...any)           {}
func (dragonboatLogger) Errorf(format string, args ...any) { log.Printf(format, args...) }
func (dragonboatLogger) Panicf(format string, args ...any) { log.Panicf(format, args...) }
