package startup

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
)

// Node is a started node. During a repair that needs other members, it delegates to an idle placeholder. The real node
// replaces the placeholder after the repair.
type Node struct {
	Addr    string // at which peers reach the node
	Repairs *datadir.DamageTracker
	Keyring *trust.Keyring // nil without a token

	first  *node.Node
	second atomic.Pointer[node.Node] // set before first ends, or never
	done   <-chan struct{}
	dir    *datadir.Dir

	// inspectDamaged reports on the data directory as it was before the repair. It is set only for a repair that needs
	// other members.
	inspectDamaged func() (cluster.Inspection, error)
}

// Current returns the placeholder during a repair, and otherwise the real node.
func (n *Node) Current() *node.Node {
	if second := n.second.Load(); second != nil {
		return second
	}
	return n.first
}

// Done returns a channel that is closed when the node has stopped.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns the error that stopped the node, or nil.
func (n *Node) Err() error { return recovery.Classify(n.Current().Err()) }

// Why returns what the node waits for, or explains the error that has stopped it.
func (n *Node) Why() []event.Reason {
	if err := n.Err(); err != nil {
		return []event.Reason{whyMemberStopped(err, n.Current().Status().Self)}
	}
	return n.Current().Why()
}

// Close implements muster.Node.Close.
func (n *Node) Close() error {
	// Closing waits for all callbacks, so a callback that waited here would wait for itself.
	if current := n.Current(); current.InCallback() || n.first.InCallback() {
		current.BeginClose()
		go n.Close() //nolint:errcheck // Node.Err returns the error
		return nil
	}
	// During a repair, first is a placeholder that starts the real node when it is done. Close the placeholder first,
	// so that no node can be started after the check below.
	err := n.first.Close()
	if second := n.second.Load(); second != nil {
		err = second.Close()
	}
	<-n.done
	if errors.Is(err, live.ErrStalled) {
		return fmt.Errorf("%w: %w", recovery.ErrDisk, err)
	}
	return err
}

// Inspect is like muster.Inspect, but for a node that is running or awaiting repair. Members and Committed reflect the
// last applied entry, except that Members includes nodes added by later entries. Errors: ErrData, ErrStopped.
func (n *Node) Inspect(ctx context.Context) (cluster.Inspection, error) {
	if n.inspectDamaged != nil && n.second.Load() == nil {
		r, err := n.inspectDamaged()
		if err != nil {
			return cluster.Inspection{}, fmt.Errorf("%w: %w", recovery.ErrData, err)
		}
		return r, nil
	}
	held, err := n.Current().Recovered(ctx)
	if err != nil {
		return cluster.Inspection{}, recovery.Classify(err)
	}
	self := n.Current().Status().Self // a repair may have replaced the identity with which the directory was opened
	id := wire.Identity{Incarnation: self.Incarnation, NodeID: self.ID, Name: self.Name}
	return recovery.InspectRunning(n.dir, id, held), nil
}
