package member

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// Runtime is what a [Member] needs from its environment. All methods are called on the
// event loop and return at once. A done function is called on the event loop later: once,
// or never if the node has ended.
type Runtime interface {
	Network
	Workers
	Watcher
}

// Network connects the member to other nodes.
type Network interface {
	// Send sends a batch of messages, which may be lost.
	Send(to cluster.NodeID, b *wire.Batch)
	// SetPeers sets the peer addresses that Send uses.
	SetPeers(addrs map[cluster.NodeID]string)
	// Call sends a request to the node at addr. If to != 0, the node must have that ID. If the node refuses the
	// connection, done receives a *wire.Refusal.
	Call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done CallDone)
	// Stream sends a snapshot with its raft message. The error is nil if the receiver has
	// all of it.
	Stream(to cluster.NodeID, snap *snapshot.Snapshot, m *raftpb.Message, done func(error))
}

// CallDone receives the response to a request and the responding node's handshake message, or an error.
type CallDone = func(wire.Response, wire.Hello, error)

// Workers runs a member's disk writes, state machine calls and timers outside the event loop.
type Workers interface {
	Append(AppendJob) // for the [Writer], in order
	Apply(ApplyJob)   // for the [Applier], in order
	// Later runs work() outside the event loop. When it returns, done() is called.
	Later(work, done func())
	// After calls done when the time d has passed.
	After(d time.Duration, done func())
}

// Watcher receives a member's state changes, results and events.
type Watcher interface {
	Changed(*View)
	Progress(applied, committed, last uint64) // log indexes; called after each round of effects
	Dropped(replica.Dropped)
	Unknown(seq uint64) // see [replica.Effects.Unknown]
	ReadDone(replica.ReadDone)
	Emit(event.Event)
	Warn(text string, err error) // the member continues
	Fail(error)                  // the member has ended
}

// CallTimeout is the timeout for a request to another node.
const CallTimeout = 3 * time.Second
