package node

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/clocks"
	"github.com/musterhq/muster/internal/node/features"
	"github.com/musterhq/muster/internal/node/keyring"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/scrub"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// connectParts creates the node's components and wires them together. It starts no goroutine.
func (n *Node) connectParts() {
	cfg, m := &n.cfg, memberOnLoop{n}
	n.backlog.live, n.backlog.callbacks = n.live, &n.callbacks
	n.backlog.committed = map[cluster.NodeID]time.Duration{}
	n.preview = preview{live: n.live, own: cfg.Keyring}
	n.preview.machine, _ = cfg.Disk.Machine.(storehooks.Previewer)
	n.disk = diskMonitor{live: n.live, space: cfg.DiskSpace, room: cfg.Room, emit: n.emit}
	n.disk.machine, _ = cfg.Disk.Machine.(storehooks.Waiter)
	n.reserve.n = n
	n.captures.live = n.live
	n.captures.machine, _ = cfg.Disk.Machine.(statemachine.Capturer)
	n.tracer = tracer{cfg.Timeline}

	baseline := wire.LibraryFeatures
	if cfg.Program == filekind.ServerProgram.HelloName() { // another program may use these names for features of its own
		baseline = slices.Concat(baseline, clusterversion.ServerBaseline)
	}
	n.Features = &features.Gate{
		Live:         n.live,
		Cluster:      n,
		Transport:    n.tr,
		Member:       m,
		Supported:    cfg.Features,
		Baseline:     baseline,
		InApplier:    n.callbacks.inApplier,
		RefusedError: cfg.RefusedError,
	}
	n.Keyring = &keyring.Keeper{
		Live:          n.live,
		Keyring:       cfg.Keyring,
		Cluster:       n,
		Transport:     n.tr,
		Features:      n.Features,
		Dir:           cfg.Dir,
		RefusedError:  cfg.RefusedError,
		WithCommitted: n.preview.withCommittedKeyring,
	}
	n.TLSMove = &keyring.TLSMove{
		Live:      n.live,
		Keyring:   cfg.Keyring,
		Cluster:   n,
		Transport: n.tr,
		Member:    m,
		UsesTLS:   cfg.TLS != nil,
		Move:      cfg.Move,
	}
	n.Clocks = &clocks.Monitor{
		Live:      n.live,
		Cluster:   n,
		Transport: n.tr,
		Clock:     cfg.Clock,
		Go:        func(f func()) { n.call(func() { n.live.Go(f) }) }, // on the event loop, Go can't race with Close
	}
	verifier, _ := cfg.Disk.Machine.(statemachine.Verifier)
	n.scrubber = scrub.New(scrub.Config{
		Live:      n.live,
		Member:    m,
		Dir:       cfg.Dir,
		Repairs:   cfg.Repairs,
		Identity:  datadir.Identity{Incarnation: cfg.Self.Incarnation, Name: cfg.Self.Name, Epoch: cfg.Epoch, Boots: cfg.Boots},
		Log:       cfg.Disk.Log,
		Snapshots: cfg.Disk.Snapshots,
		Machine:   verifier,
		Interval:  cfg.ScrubInterval,
		DiskLow:   func() bool { return n.disk.low.Load() != nil },
		Emit:      n.emit,
	})
}

// memberOnLoop lets components on other goroutines, such as the scrubber, call the node's member.Member, which only the
// event loop may use. Its methods wait for the event loop, so the event loop must not call them.
type memberOnLoop struct{ *Node }

// RecordFeature implements features.Member.
func (n memberOnLoop) RecordFeature(ctx context.Context, f cluster.Feature) (wire.Response, error) {
	return onLoop(ctx, n.Node, func() wire.Response { return n.m.RecordFeature(f) })
}

// RecordPeerMode implements keyring.Member.
func (n memberOnLoop) RecordPeerMode(mode member.PeerMode) bool {
	ok, _ := onLoop(n.ctx, n.Node, func() bool { return n.m.RecordPeerMode(mode) }) // fails only if the node stops
	return ok
}

// CurrentSnapshot implements scrub.Member, as do the Replace methods.
func (n memberOnLoop) CurrentSnapshot() (*snapshot.Snapshot, error) {
	return onLoop(n.ctx, n.Node, n.m.Snapshots.Current)
}

func (n memberOnLoop) ReplaceDocuments() { n.await(n.m.ReplaceDocuments) }
func (n memberOnLoop) ReplaceSnapshot()  { n.await(n.m.Snapshots.Replace) }
func (n memberOnLoop) ReplaceLog()       { n.await(n.m.Snapshots.ReplaceLog) }

// await runs the callback on the event loop, and blocks until its done function is called or the node stops.
func (n memberOnLoop) await(begin func(done func())) {
	done := make(chan struct{})
	n.call(func() { begin(func() { close(done) }) })
	_, _ = live.Receive(n.ctx, n.live, done) // the caller checks whether the node has stopped
}
