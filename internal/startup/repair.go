package startup

import (
	"context"
	"errors"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/recovery/repair"
	"github.com/musterhq/muster/internal/replicated"
)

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
	n := &Node{Addr: nc.Self.PeerAddr, Repairs: nc.Repairs, Keyring: nc.Keyring, done: done, dir: nc.Dir}
	held, inspectErr := recovery.InspectDamaged(nc.Dir, errors.New(nc.Repairs.Record().Repair.Damage.Err))
	n.inspectDamaged = func() (cluster.Inspection, error) { return held, inspectErr }
	n.first = node.StartIdle(nc, func(ctx context.Context, report func(event.Reason)) error {
		second, err := s.repairAndStart(ctx, nc, &held, report)
		if err != nil {
			s.undo()
		}
		// Publish the repaired node now, because the placeholder node stops when this function returns. Otherwise Done
		// would report that the node has stopped, and Close could miss the repaired node.
		n.second.Store(second)
		return err
	})
	go func() {
		<-n.first.Done()
		<-n.Current().Done()
		close(done)
	}()
	return n
}

func (s *starting) repairAndStart(
	ctx context.Context, nc node.Config, held *cluster.Inspection, report func(event.Reason),
) (*node.Node, error) {
	for i, l := range nc.Listeners {
		s.Listen[i].Addr = withPortOf(s.Listen[i].Addr, l) // listen at the same ports after the repair
	}
	err := s.disk.FromPeers(ctx, repair.Peers{
		Member:    nc.Config,
		Transport: transport.Config{Network: nc.Network, TLS: nc.TLS, Move: nc.Move, Keyring: nc.Keyring},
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
	if nc.Listeners, err = s.listen(); err != nil {
		return nil, err
	}
	// Update the configuration from the repaired disk. The repair may have given the node a new identity, and the node
	// must not vote under its old one.
	s.setDisk(&nc)
	return node.Start(nc)
}
