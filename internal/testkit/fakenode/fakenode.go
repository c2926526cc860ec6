// Package fakenode stands in for a node and its cluster in the tests of the packages below internal/node.
package fakenode

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/features"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/pki"
)

// Node is a fake leader, named n1 and with ID 1, of a cluster of voters. Its methods may be called concurrently.
type Node struct {
	Live *live.State

	mu     sync.Mutex
	hellos map[cluster.NodeID]func() wire.Hello // of the peers that are running
	steps  []string
}

// New returns the leader of a cluster whose other members are down. The node stops when the test ends.
func New(t *testing.T, members int) *Node {
	state := live.New(live.Config{
		Self:            1,
		Logger:          slog.New(slog.DiscardHandler),
		Heartbeat:       100 * time.Millisecond,
		ElectionTimeout: time.Second,
	})
	v := &member.View{Stage: wire.InCluster}
	for id := 1; id <= members; id++ {
		m := cluster.Member{ID: cluster.NodeID(id), Name: fmt.Sprint("n", id), Role: cluster.Voter}
		v.Membership.Members = append(v.Membership.Members, m)
	}
	v.Status = cluster.Status{Self: v.Membership.Members[0], Leader: 1, Term: 1, Applied: 1}
	state.Publish(v)
	t.Cleanup(func() {
		state.Stop(live.ErrClosed)
		state.Join()
	})
	return &Node{Live: state, hellos: map[cluster.NodeID]func() wire.Hello{}}
}

// StartPeer makes a peer respond with hello, and with a clock that is ahead by the given duration.
func (n *Node) StartPeer(id cluster.NodeID, hello wire.Hello, ahead time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hellos[id] = func() wire.Hello {
		hello.Now = time.Now().Add(ahead).UnixMilli()
		return hello
	}
}

// Note records the name of an action, so that a test can check the order of actions with [Node.Steps].
func (n *Node) Note(step string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.steps = append(n.steps, step)
}

// Steps returns the names of the actions that were recorded since the last call, in order and separated by commas.
func (n *Node) Steps() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	steps := strings.Join(n.steps, ", ")
	n.steps = nil
	return steps
}

// ReadIndex returns 1 if a majority of the members are running, and ErrNotLeader otherwise.
func (n *Node) ReadIndex(context.Context) (uint64, error) {
	if 2*(1+len(n.Peers())) <= len(n.Live.View().Membership.Members) {
		return 0, live.ErrNotLeader
	}
	return 1, nil
}

// Change applies a feature requirement or a new trust record, and logs it in [Node.Steps] as "require" or "keyring".
func (n *Node) Change(_ context.Context, c wire.Change) (wire.ChangeReply, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := *n.Live.View()
	switch m := &v.Membership; {
	case c.Require != nil:
		m.Features = append(slices.Clone(m.Features), c.Require.Feature)
		n.steps = append(n.steps, "require")
	case c.Keyring != nil && c.Keyring.Version == m.KeyringVersion+1:
		m.Keyring, m.KeyringVersion = c.Keyring.Sealed, c.Keyring.Version
		n.steps = append(n.steps, "keyring")
	default:
		return wire.ChangeReply{}, live.ErrRefused
	}
	n.Live.Publish(&v)
	return wire.ChangeReply{Status: wire.ChangeApplied}, nil
}

// Call simulates a request to a peer and returns the peer's handshake message. It fails if the peer is not running. A
// Require request is logged in [Node.Steps] as "record".
func (n *Node) Call(_ context.Context, _ string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	hello := n.hellos[to]
	switch {
	case hello == nil:
		return wire.Response{}, wire.Hello{}, live.ErrUnreachable
	case req.Require != nil:
		n.steps = append(n.steps, "record")
	}
	return wire.Response{Require: &wire.RequireReply{}}, hello(), nil
}

// RecordFeature adds "record" to the actions that [Node.Steps] returns.
func (n *Node) RecordFeature(_ context.Context, f cluster.Feature) (wire.Response, error) {
	n.Note("record")
	return wire.Response{Require: &wire.RequireReply{}}, nil
}

// Peers returns the running peers, sorted by ID.
func (n *Node) Peers() (peers []transport.PeerStatus) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(n.hellos)) {
		peers = append(peers, transport.PeerStatus{ID: id, Connected: true})
	}
	return peers
}

// CloseOutdated does nothing, because the node has no connections.
func (n *Node) CloseOutdated() {}

// SetWitnesses does nothing, because the node has no connections.
func (n *Node) SetWitnesses([]pki.TokenInfo) {}

// SpareError returns nil.
func (n *Node) SpareError(string) error { return nil }

// Gate returns a feature gate for this node, which acts as if it supported the given features.
func (n *Node) Gate(supported cluster.Features) *features.Gate {
	return &features.Gate{
		Live:         n.Live,
		Cluster:      n,
		Transport:    n,
		Member:       n,
		Supported:    supported,
		InApplier:    func() bool { return false },
		RefusedError: RefusedError,
	}
}

// RefusedError returns an ErrRefused with the given reason.
func RefusedError(_, reason string) error { return fmt.Errorf("%w: %s", live.ErrRefused, reason) }
