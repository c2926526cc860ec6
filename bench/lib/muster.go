package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/statemachine"
)

// startMusterCapturing starts a cluster that writes its snapshots while it applies commands.
func startMusterCapturing(ctx context.Context, opt options) (cluster, error) {
	return startMuster(ctx, opt, func(cfg muster.Config, _ int, s *state) (*muster.Node, error) {
		return muster.Start(ctx, cfg, statemachine.InMemory(musterCapturer{musterMemory{s}}))
	})
}

// startMusterNoCapture starts a cluster whose members stop applying commands while they write a snapshot.
func startMusterNoCapture(ctx context.Context, opt options) (cluster, error) {
	return startMuster(ctx, opt, func(cfg muster.Config, _ int, s *state) (*muster.Node, error) {
		return muster.Start(ctx, cfg, statemachine.InMemory(musterMemory{s}))
	})
}

type musterCluster struct {
	states
	nodes  []*muster.Node
	leader int // index in nodes
	ports  loopback.Ports
}

// startMember starts member i of a muster cluster.
type startMember func(cfg muster.Config, i int, s *state) (*muster.Node, error)

// startMuster starts a cluster with the default settings, except for the interval of snapshots.
func startMuster(ctx context.Context, opt options, start startMember) (_ *musterCluster, err error) {
	c := &musterCluster{states: newStates(opt.StateBytes)}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Close())
		}
	}()
	addrs, err := c.ports.ReserveAny(members)
	if err != nil {
		return nil, err
	}
	for i, a := range addrs {
		n, err := start(muster.Config{
			Name:             memberName(i),
			DataDir:          opt.memberDir(i),
			PeerListen:       a,
			Seeds:            addrs,
			SnapshotLogBytes: int64(opt.SnapshotEvery) * int64(opt.CommandBytes),
		}, i, c.states[i])
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", memberName(i), err)
		}
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		if err := n.Ready(ctx); err != nil {
			return nil, err
		}
	}
	c.leader, err = waitForLeader(ctx, func(i int) bool {
		s := c.nodes[i].Status()
		return s.Leader != 0 && s.Leader == s.Self.ID
	})
	return c, err
}

// Propose implements cluster.
func (c *musterCluster) Propose(ctx context.Context, command []byte) error {
	_, err := c.nodes[c.leader].Propose(ctx, command)
	return err
}

// ProposeAll implements cluster.
func (c *musterCluster) ProposeAll(ctx context.Context, commands [][]byte) error {
	_, err := c.nodes[c.leader].ProposeAll(ctx, commands)
	return err
}

// SnapshotFiles implements cluster.
func (c *musterCluster) SnapshotFiles() string { return "snapshot/image-*/data/memory" }

// Close implements cluster.
func (c *musterCluster) Close() error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.Close())
	}
	c.ports.Release()
	return errors.Join(errs...)
}

// musterMemory adapts the benchmark's state machine to a statemachine.Memory.
type musterMemory struct{ state *state }

// Apply implements statemachine.Memory.
func (m musterMemory) Apply(command []byte) statemachine.Result { return m.state.apply(command) }

// Save implements statemachine.Memory.
func (m musterMemory) Save(w io.Writer) error { return m.state.Save(w) }

// Load implements statemachine.Memory.
func (m musterMemory) Load(r io.Reader) error { return m.state.load(r) }

// musterCapturer is a musterMemory that can copy its state quickly, so that snapshots are written in the background.
type musterCapturer struct{ musterMemory }

// Capture implements statemachine.MemoryCapturer.
func (m musterCapturer) Capture() statemachine.Saver { return m.state.capture() }
