package muster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/statemachine"
)

// Node is a running member of a cluster, or a node that is still founding or joining one.
// [Start] returns it.
//
// # Start here
//
//   - Wait for the cluster: [Node.Ready].
//   - Write and read: [Node.Propose], [Node.ProposeAll], [Node.ReadIndex].
//   - Work on the leader: [Node.Lead].
//   - Observe: [Node.Status], [Node.Why], [Node.Done], [Node.Err].
//   - Back up and upgrade: [Node.Backup], [Node.RequireVersion].
//   - Stop: [Node.Stop], [Node.Close], [Node.Leave].
//
// # For special needs
//
//   - Membership, which is automatic by default: [Node.WaitForVoters], [Node.SetPolicy], [Node.Plan],
//     [Node.Approve], [Node.Promote], [Node.Remove], [Node.RemoveBelowFloor], [Node.LeaveBelowFloor].
//   - Leadership: [Node.Transfer], [Node.HandOver].
//   - Requests between members: [Node.Ask].
//   - Versions and features: [Node.RequiredVersion], [Node.SupportedVersion], [Node.Require].
//   - Time: [Node.CommandTime].
//   - Tokens and certificates: [Node.Authority].
//   - Monitoring: [Node.Glance], [Node.PeerAddr], [Node.Alive], [Node.LastContact], [Node.Survey], [Node.Traffic],
//     [Node.DiskSpace], [Node.Repairs], [Node.CheckState], [Node.Explain].
//   - Maintenance and recovery: [Node.TakeSnapshot], [Node.AbandonGenesis].
type Node struct{ run *startup.Node }

// node returns the internal node to which the methods of [Node] currently delegate.
func (n *Node) node() *node.Node { return n.run.Current() }

// Ready waits until this node is a cluster member, knows the leader, and has applied everything committed up to that
// point. If a witness has been standing in for this node, Ready also waits for that to end. If ctx ends first, the
// error says what the node is waiting for. A member that has caught up, but whose state differs from the majority's,
// returns [ErrStateDiffers].
//
// A joining node is ready while still a learner, so the cluster may not tolerate a failure yet; see
// [Node.WaitForVoters].
func (n *Node) Ready(ctx context.Context) error { return n.WaitForVoters(ctx, 0) }

// WaitForVoters is like [Node.Ready], but also waits until this node sees at least the given number of voters, and
// no change of voters is in progress. A witness that votes counts, and so does a voter that is down.
//
// The [cluster.Policy] decides how many members vote. By default, a node that joins one member stays a learner.
func (n *Node) WaitForVoters(ctx context.Context, voters int) error {
	asked := n.node()
	err := asked.WaitForVoters(ctx, voters)
	if err != nil && n.node() != asked { // a repair has finished meanwhile
		err = n.node().WaitForVoters(ctx, voters)
	}
	return cmp.Or(n.Explain(err), n.CheckState())
}

// Propose replicates a command and returns the result of this member's state machine. It
// may be called on any member. The caller must not change command afterwards. With a context
// from [Node.Lead], the command is limited to that term.
//
// ctx should have a deadline, because a command or its result can be lost between members. If this member is applying
// the command when ctx ends, Propose waits up to an election timeout longer for the result.
//
// New commands wait outside the log, so that the state machine has at most about a second of work.
// A command that still waits behind others shortly before the deadline of ctx, at the earliest after
// half of its time, is refused with ErrOverloaded.
//
// Errors: with ErrUnknownOutcome the outcome is unknown. With any other error the command was
// not applied and will not be: ErrNotMember, ErrNotLeader, ErrOverloaded, ErrDiskFull,
// ErrTooFewCopies, ErrTooLarge, ErrWitness, ErrStateDiffers, ErrInCallback, ErrStopped, or only the error of ctx.
func (n *Node) Propose(ctx context.Context, command []byte) (statemachine.Result, error) {
	if err := n.CheckState(); err != nil {
		return nil, err
	}
	result, err := n.node().Propose(ctx, command)
	if differs := n.CheckState(); err == nil && differs != nil { // the command is applied, but its result may be wrong
		return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, differs)
	}
	return result, n.Explain(err)
}

// Outcome is the outcome of one of several commands. Its fields are what a call with only that command would return.
type Outcome[R any] struct {
	Result R
	Err    error
}

// ProposeAll replicates many commands in order, and returns an outcome for each. It is like calling [Node.Propose] for
// one command after another until one fails, but much faster. The caller must not change the commands afterwards.
//
// A command is applied at most once, and only after all earlier ones. The call is not atomic, and the commands of other
// callers may be applied in between. Any number of commands may be passed: ProposeAll sends them in batches that the
// cluster can apply promptly, so ctx should allow the time for all of them.
//
// The error is nil if all commands were applied. Otherwise it is the error of the first command that has failed, and
// the outcomes are, in this order:
//
//   - a nil Err for each command that was applied;
//   - the returned error, for the first command that failed; see Propose. [ErrUnknownOutcome] is repeated for each
//     command that may be applied;
//   - [ErrSkipped] for the other commands, which were not applied and will not be.
func (n *Node) ProposeAll(ctx context.Context, commands [][]byte) ([]Outcome[statemachine.Result], error) {
	outcomes := make([]Outcome[statemachine.Result], len(commands))
	for done := 0; done < len(commands); {
		results, unknown, err := n.proposeSome(ctx, commands[done:])
		for _, result := range results {
			outcomes[done].Result = result
			done++
		}
		if err != nil {
			for i := done; i < len(outcomes); i++ {
				if outcomes[i].Err = err; i >= done+max(unknown, 1) {
					outcomes[i].Err = ErrSkipped
				}
			}
			return outcomes, err
		}
	}
	return outcomes, nil
}

// proposeSome adds the checks of [Node.Propose] to [node.Node.ProposeSome].
func (n *Node) proposeSome(ctx context.Context, commands [][]byte) (results []statemachine.Result, unknown int, err error) {
	if err := n.CheckState(); err != nil {
		return nil, 0, err
	}
	results, unknown, err = n.node().ProposeSome(ctx, commands)
	if differs := n.CheckState(); len(results) > 0 && differs != nil {
		return nil, len(results) + unknown, fmt.Errorf("%w: %w", ErrUnknownOutcome, differs)
	}
	return results, unknown, n.Explain(err)
}

// ReadIndex waits until this member's state machine has applied everything that was committed
// in the cluster before the call. A read of the state machine after it is linearizable (Raft
// thesis, section 6.4). It writes nothing to the log. It returns the applied index. Errors:
// ErrNotMember, ErrNotLeader, ErrWitness, ErrStateDiffers, ErrInCallback, ErrStopped, and the error of ctx.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	if err := n.node().CheckHasData(); err != nil {
		return 0, err
	}
	index, err := n.node().ReadIndex(ctx)
	return index, cmp.Or(n.Explain(err), n.CheckState())
}

// CheckState returns [ErrStateDiffers] if this member is known to have another state than the majority of the voters;
// see [Config.HashInterval]. [Node.Ready], [Node.Propose] and [Node.ReadIndex] then fail, and [Node.Lead] runs no work.
// Call CheckState before reading the state without ReadIndex. It never blocks.
//
// The member refuses until it agrees with a majority in a later comparison, even after a restart. If the states differ
// and none has a majority, no member refuses; [Node.Why] reports the difference.
func (n *Node) CheckState() error { return n.node().CheckState() }

// Ask sends a request to the [Config.Answer] function of a member, which may be this one, and returns the response. The
// request and the response are each limited to 4 MiB. The request uses the connections between members, with the same
// protection by TLS and join token. It costs one round trip and no sync, and is never sent twice. Questions may
// overtake each other, and the other member may not have applied what this one has; call ReadIndex there if that
// matters.
//
// Errors: with ErrNotMember, ErrRefused, ErrUnreachable, ErrOverloaded, ErrTooLarge and
// ErrStopped the question was not answered. ErrRefused means that there is no such member, or
// that it doesn't answer such questions. An [*AnswerError] is the error that the function
// returned. With ErrUnknownOutcome it is unknown whether the question was answered.
func (n *Node) Ask(ctx context.Context, to cluster.NodeID, question []byte) ([]byte, error) {
	answer, err := n.node().Ask(ctx, to, question)
	return answer, n.Explain(err)
}

// Status returns what this node knows about itself and the cluster. It never blocks.
func (n *Node) Status() *cluster.Status { return n.node().Status() }

// LastContact returns the last time this member was the leader, or received entries or a heartbeat from one. It returns
// the current time on the leader, and the zero time if there has been no contact since startup. It never blocks.
//
// Use it to refuse local reads on a partitioned member. Recent contact doesn't guarantee fresh data: the member may
// lag, and a leader takes one or two election timeouts to notice a partition. See [Node.ReadIndex].
func (n *Node) LastContact() time.Time { return n.node().LastContact() }

// Traffic returns how much this node has exchanged with each other member, sorted by ID.
// The counters begin when that member joined or when this node started, whichever is later.
func (n *Node) Traffic() []cluster.Traffic { return n.node().Traffic() }

// Glance returns a small part of the Status, such as the leader and the term. It allocates nothing, so it suits a call
// for each request.
func (n *Node) Glance() cluster.Glance { return n.node().Glance() }

// Why returns the reasons this node or its cluster is waiting, or none if all is well. If the node has stopped with an
// error, the result explains that error. Why doesn't contact other members.
func (n *Node) Why() []event.Reason { return n.run.Why() }

// Alive returns nil as soon as this node's event loop has responded, and an error
// if ctx ends first or the node has stopped. It is for watchdogs: a node that waits
// for its disk or for other members is alive, and a restart would not help it.
func (n *Node) Alive(ctx context.Context) error { return n.node().Alive(ctx) }

// Survey asks every other member what it is waiting for and which members it can reach. It takes up to about a second.
// The result identifies one-way connections, unreachable members and split votes. It is empty if this node is not in a
// cluster.
func (n *Node) Survey(ctx context.Context) event.Survey { return n.node().Survey(ctx) }

// Leave removes this node from the cluster for good, and returns when that is applied. The
// node then stops with ErrRemoved. ErrRefused means that the remaining members would have no
// quorum, or fewer voters than the policy's minimum number of voters.
func (n *Node) Leave(ctx context.Context) error { return n.Remove(ctx, n.Glance().Self) }

// LeaveBelowFloor is like [Node.Leave], but ignores the policy's minimum number of voters.
func (n *Node) LeaveBelowFloor(ctx context.Context) error {
	return n.RemoveBelowFloor(ctx, n.Glance().Self)
}

// Remove removes the member with the given ID or alias for good; see [Node.Leave]. If the ID
// belongs to an announced member, Remove withdraws the announcement.
func (n *Node) Remove(ctx context.Context, id cluster.NodeID) error {
	return n.Explain(n.node().Remove(ctx, id, false))
}

// RemoveBelowFloor is like [Node.Remove], but ignores the policy's minimum number of voters.
func (n *Node) RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error {
	return n.Explain(n.node().Remove(ctx, id, true))
}

// Approve lets the node at peerURL, which has the form scheme://host:port, join a cluster in which joins must be
// approved ([cluster.JoinApproved]). It is what `muster approve` does. The policy decides whether the node votes.
//
// The approval is valid until the node joins, or until [Node.Remove] withdraws it. A cluster may have 256 approvals.
// ErrRefused, as a *[RefusedError] with the code peer_addr_taken, means that another member has the address or is
// expected there.
func (n *Node) Approve(ctx context.Context, peerURL string) (cluster.Announced, error) {
	return n.node().Approve(ctx, peerURL)
}

// Promote requests the promotion of the learner with the given ID or alias. It returns nil
// if the member is now a voter. It also returns nil if the policy's TargetVoters is reached,
// or another voter is down; the learner is then promoted as soon as that is possible. Otherwise
// Promote returns ErrRefused, as a *[RefusedError] with a code that docs/reference/why.md explains.
// Codes such as catching_up, not_active and would_lose_quorum are temporary, not_learner
// and unknown_member are not.
func (n *Node) Promote(ctx context.Context, id cluster.NodeID) error {
	return n.Explain(n.node().Promote(ctx, id))
}

// SetPolicy changes settings of the cluster's policy and returns when that is applied. The
// keys are those of [cluster.PolicyKeys]. An empty value restores the default. The argument
// why is a comment that is recorded with the change. SetPolicy may be called on any member.
// ErrRefused says what is wrong with the settings.
//
// The setting min-copies may exceed the number of members. The leader then logs a warning, and
// commands fail with [ErrTooFewCopies] until enough members have joined or the setting is lowered.
func (n *Node) SetPolicy(ctx context.Context, settings map[string]string, why string) error {
	return n.Explain(n.node().SetPolicy(ctx, setting.Portable(settings), why))
}

// Plan returns the membership changes that the cluster would make next, with reasons. It
// makes none of them. The argument suppose may contain assumptions such as "remove n3" or
// "fail n1, fail n2"; docs/operate/members/membership.md lists the forms. Errors: ErrNotLeader on any
// member but the leader, because only the leader knows the state of all members; ErrConfig
// if suppose is invalid.
func (n *Node) Plan(ctx context.Context, suppose string) (event.Forecast, error) {
	const maxBytes = 1 << 10 // the event loop simulates each assumption
	if len(suppose) > maxBytes {
		return event.Forecast{}, fmt.Errorf("%w: the assumptions are longer than %d bytes", ErrConfig, maxBytes)
	}
	f, err := n.node().Forecast(ctx, suppose)
	if err != nil && !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrStopped) && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return f, n.Explain(err)
}

// Transfer transfers leadership to the voter with the given ID. If the ID is 0, it chooses the voter with the longest
// log. Transfer returns when this node sees the new leader.
//
// A member that was announced as a voter or promoted with [Node.Promote] may still be a learner, because the policy has
// no room for another voter. Transfer accepts such a learner too, and first makes it a voter, even if that leaves an
// even number of voters.
func (n *Node) Transfer(ctx context.Context, to cluster.NodeID) error {
	return n.Explain(n.node().Transfer(ctx, to))
}

// HandOver prepares this node to stop. It transfers leadership to another voter, and passes this node's vote to an
// up-to-date learner. That works even if this node is the only voter. If there is no such learner, the node gives up
// its vote only if the cluster has more voters than [cluster.Status.Size].
//
// HandOver waits for a learner to catch up, or for other stopping voters to be replaced. It gives up when ctx ends or
// after ten election timeouts. [Node.Stop] calls HandOver and then Close; call HandOver directly to do other work
// before Close.
func (n *Node) HandOver(ctx context.Context) { n.node().HandOver(ctx) }

// AbandonGenesis withdraws this node's agreement to found a cluster, after other founders have been permanently lost.
// Use it when [Node.Why] returns accepted_genesis_blocks, co_founder_missing or conflict_accepted_genesis. Once it has
// been called on every remaining founder, they can found a new cluster. The decision is durable on return.
//
// The gone argument lists the lost founders by name or [cluster.Incarnation], including those of earlier abandoned
// attempts. If several incarnations share a name, it selects the unresponsive ones. The caller must be sure that the
// lost founders never founded a cluster, or that no member of it survives. Otherwise there may be two clusters.
//
// Errors: ErrRefused if a listed founder responds, an unresponsive founder is not listed, a founder from an earlier
// attempt is in a cluster, or there is nothing to abandon. After ErrRefused or ErrStopped, nothing has changed. After
// ErrUnknownOutcome, the decision may or may not have been saved.
func (n *Node) AbandonGenesis(ctx context.Context, gone []string) error {
	return n.node().AbandonGenesis(ctx, gone)
}

// Stop calls [Node.HandOver] and then [Node.Close]. The node remains a member of its cluster.
func (n *Node) Stop(ctx context.Context) error {
	n.HandOver(ctx)
	return n.Close()
}

// Close stops the node at once. It returns when all goroutines have ended and all files are
// synced and closed. It may be called more than once. If a write to the log hangs for several
// election timeouts, Close returns ErrStalled instead of waiting for it.
//
// In a callback, such as Config.OnEvent or a method of the state machine, Close returns nil
// without waiting. [Node.Done] is then closed after the callback has returned.
func (n *Node) Close() error { return n.run.Close() }

// Done returns a channel that is closed when the node has stopped.
func (n *Node) Done() <-chan struct{} { return n.run.Done() }

// Err returns the error that stopped the node: ErrRemoved, ErrDisk, ErrData, ErrNeedsRepair, ErrRolledBack, ErrConfig,
// or an error from its state machine. It returns nil while the node runs and after Close.
func (n *Node) Err() error { return n.run.Err() }

// PeerAddr returns the address at which peers reach this node. If PeerListen had port 0, it
// contains the port that was chosen.
func (n *Node) PeerAddr() string { return n.run.Addr }

// DiskSpace measures the free and the total space for the data directory, in bytes; see
// [Config.DiskSpace]. It may block while the disk is stalled.
func (n *Node) DiskSpace() (free, total int64, err error) { return n.node().DiskSpace() }

// Repairs returns how often damage was found in this node's data directory, and how often it was
// repaired. Both numbers are kept across restarts. Repairs never blocks.
func (n *Node) Repairs() (found, repaired uint64) {
	r := n.run.Repairs.Record()
	return r.Found, r.Repaired
}
