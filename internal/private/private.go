// Package private has the settings and methods of package muster that only muster's server, commands and tests use:
//
//	private.Options(&cfg).Clock = wrongClock
//	node, err := muster.Start(ctx, cfg, machine)
//	index, err := private.NodeOf(node).Commit(ctx, command)
package private

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/ballast"
)

// Options returns the private field of cfg, to be read or changed.
func Options(cfg *muster.Config) *startup.Options { return startup.Hooks.Options(cfg) }

// Node adds methods to a [muster.Node].
type Node struct{ *muster.Node }

// NodeOf returns n with its private methods.
func NodeOf(n *muster.Node) Node { return Node{n} }

// node returns the internal node to which n currently delegates.
func (n Node) node() *node.Node { return startup.Hooks.Node(n.Node).Current() }

// ReadAhead is like [muster.Node.ReadIndex], but doesn't wait for a busy state machine. It returns a committed index that is
// at least the commit index at the time of the call. Every command up to that index has been applied or passed to the
// machine's [storehooks.Previewer], and the [Authority] reflects all certificate changes up to that index. If this
// member is the leader of the same term before and after the call, a quorum has confirmed its leadership.
func (n Node) ReadAhead(ctx context.Context) (uint64, error) {
	if err := n.node().CheckHasData(); err != nil {
		return 0, err
	}
	index, err := n.node().ReadAhead(ctx)
	return index, cmp.Or(n.Explain(err), n.CheckState())
}

// Commit is like [muster.Node.Propose], but returns the command's log index as soon as the command is committed.
// The result of the state machine is discarded. If the leader changes meanwhile, Commit may return
// [muster.ErrUnknownOutcome] before ctx ends.
//
// Several commands are committed in order, as one batch, and Commit returns the index of the last. After
// ErrUnknownOutcome, any prefix of the commands may be applied. After any other error, none is applied.
//
// Unlike a proposal, the commands are not delayed while the state machine is behind, and
// [muster.Config.MaxPendingBytes] doesn't apply to them. So the caller must limit how many commands it commits.
func (n Node) Commit(ctx context.Context, commands ...[]byte) (index uint64, err error) {
	index, err = n.node().Commit(ctx, commands...)
	return index, n.Explain(err)
}

// RecentWhy is like [muster.Node.Why] for a running node, but cheap enough for every request. The result may be a
// heartbeat interval old, and must not be modified.
func (n Node) RecentWhy() []event.Reason { return n.node().RecentWhy() }

// WaitingCommands returns a summary of the proposals that wait for room in the log.
func (n Node) WaitingCommands() fair.Waiting { return n.node().WaitingCommands() }

// Disk returns the result of the node's last check of the disks. It never blocks.
func (n Node) Disk() ballast.State { return n.node().Disk() }

// CheckDisk is [node.Node.CheckDisk].
func (n Node) CheckDisk(ctx context.Context) error { return n.node().CheckDisk(ctx) }

// ReleaseBallast is [node.Node.ReleaseBallast].
func (n Node) ReleaseBallast(ctx context.Context) { n.node().ReleaseBallast(ctx) }

// AwaitRoom is [node.Node.AwaitRoom].
func (n Node) AwaitRoom(ctx context.Context, first time.Time) bool {
	return n.node().AwaitRoom(ctx, first)
}

// Announce announces a new member that will be reached at one of the peer URLs, which have
// the form scheme://host:port. It is what `etcdctl member add` does. By default, nodes join without
// being announced. To let a node join without giving it a vote, call [muster.Node.Approve].
//
// The node that joins with one of these addresses is the announced member,
// and keeps the announced ID as its alias. If learner is true, the member stays a learner
// until [muster.Node.Promote] is called. Otherwise it becomes a voter when it has caught up, even if the
// number of voters is then even, unless [cluster.Policy.TargetVoters] is reached.
//
// ErrRefused, as a *[muster.RefusedError] with the code peer_addr_taken, means that another member has
// the address or is announced there. An announcement is valid until the member joins, or until
// [muster.Node.Remove] withdraws it. A member may have 32 peer URLs, and a cluster 256 announcements.
func (n Node) Announce(ctx context.Context, peerURLs []string, learner bool) (cluster.Announced, error) {
	announced, err := n.node().Announce(ctx, peerURLs, learner)
	return announced, n.Explain(err)
}

// Readdress sets the peer URLs of a member that was added with [Node.Announce] and has not
// joined yet. For a member that has joined, the new address is recorded for display only:
// the member reports its real address when it restarts.
func (n Node) Readdress(ctx context.Context, id cluster.NodeID, peerURLs []string) error {
	return n.Explain(n.node().Readdress(ctx, id, peerURLs))
}

// Safeguards returns what a cluster that is restored from this one must keep; see [muster.RestoreOptions]. It never blocks.
func (n Node) Safeguards() cluster.Safeguards { return n.node().Safeguards() }

// ClusterTime returns the time on which most members' clocks agree, for timestamps that are compared across members.
// Unlike [muster.Node.CommandTime], it also corrects a clock that is behind or wrong by seconds, and it needs no quorum.
// The clock of a member that is down counts for three more minutes.
//
// ClusterTime normally uses the comparisons that the node makes in the background. After a start or a jump of the
// clock, it waits for a new comparison for up to half a second, or until ctx ends.
func (n Node) ClusterTime(ctx context.Context) clock.ClusterTime {
	return n.node().Clocks.ClusterTime(ctx)
}

// MovingToTLS reports whether the node has TLS for its peers, but still accepts plain text because other
// members may need it; see [muster.PeerTLS.Rolling]. It never blocks.
func (n Node) MovingToTLS() bool { return n.node().TLSMove.Active() }

// Inspect is like [muster.Inspect], but for a node that is running or awaiting repair.
func (n Node) Inspect(ctx context.Context) (muster.Inspection, error) {
	return startup.Hooks.Node(n.Node).Inspect(ctx)
}
