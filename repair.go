package muster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/recovery/repair"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
)

// Repairs returns how often damage was found in this node's data directory, and how often it was
// repaired. Both numbers are kept across restarts. Repairs never blocks.
func (n *Node) Repairs() (found, repaired uint64) {
	r := n.run.repairs.Record()
	return r.Found, r.Repaired
}

// running holds the internal node to which a [Node] delegates. During a repair that needs other members, that node is
// an idle placeholder (first). The real node (second) replaces it after the repair.
type running struct {
	first   *node.Node
	second  atomic.Pointer[node.Node] // set before first ends, or never
	done    <-chan struct{}
	repairs *datadir.DamageTracker
	keyring *trust.Keyring // nil without a token
	dir     *datadir.Dir

	// inspectDamaged reports on the data directory as it was before the repair. It is set only for a repair that needs
	// other members.
	inspectDamaged func() (Inspection, error)
}

// node returns the internal node to which the methods of [Node] currently delegate.
func (n *Node) node() *node.Node {
	if second := n.run.second.Load(); second != nil {
		return second
	}
	return n.run.first
}

// startRepair returns a node that repairs its disk with the help of other members, and then runs
// as a member.
func (s *starting) startRepair(nc node.Config) *Node {
	if next := nc.OnEvent; next != nil { // both runtimes deliver events for a moment
		var mu sync.Mutex
		nc.OnEvent = func(e event.Event) {
			mu.Lock()
			defer mu.Unlock()
			next(e)
		}
	}
	done := make(chan struct{})
	n := &Node{run: &running{done: done, repairs: nc.Repairs, keyring: nc.Keyring, dir: nc.Dir}, addr: nc.Self.PeerAddr}
	held, inspectErr := recovery.InspectDamaged(nc.Dir, errors.New(nc.Repairs.Record().Repair.Damage.Err))
	n.run.inspectDamaged = func() (Inspection, error) { return held, inspectErr }
	n.run.first = node.StartIdle(nc, func(ctx context.Context, report func(event.Reason)) error {
		second, err := s.repairAndStart(ctx, nc, &held, report)
		if err != nil {
			s.undo()
		}
		// Publish the repaired node now, because the placeholder node stops when this function returns. Otherwise Done
		// would report that the node has stopped, and Close could miss the repaired node.
		n.run.second.Store(second)
		return err
	})
	go func() {
		<-n.run.first.Done()
		<-n.node().Done()
		close(done)
	}()
	return n
}

func (s *starting) repairAndStart(
	ctx context.Context, nc node.Config, held *Inspection, report func(event.Reason),
) (*node.Node, error) {
	listen := addrs(s.cfg.PeerListen)
	for i, l := range nc.Listeners {
		listen[i] = withPortOf(listen[i], l)
	}
	err := s.disk.FromPeers(ctx, repair.Peers{
		Member:    nc.Config,
		Network:   nc.Network,
		Keyring:   nc.Keyring,
		Listeners: nc.Listeners,
		Discovery: nc.Discovery,
		Report:    report,
		Clock:     nc.Clock,
		LogEnd:    replicated.LogEnd{Generation: held.Generation, Term: held.LastTerm, Index: held.LastIndex},

		ReformedBy: held.ReformedBy,
	})
	if err != nil {
		return nil, err
	}
	if nc.Listeners, err = s.listen(listen); err != nil {
		return nil, err
	}
	// Update the configuration from the repaired disk. The repair may have given the node a new identity, and the node
	// must not vote under its old one.
	s.setDisk(&nc)
	return node.Start(nc)
}
