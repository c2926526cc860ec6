package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
)

// changeOnce requests a membership or policy change once and waits for the reply.
func (n *Node) changeOnce(ctx context.Context, c wire.Change) wire.ChangeReply {
	return n.awaitReply(ctx, func(reply func(wire.ChangeReply)) { n.m.Change(c, reply) })
}

// awaitReply runs a function on the event loop and waits for its reply, which may arrive asynchronously. If ctx ends or
// the node stops first, awaitReply returns a timeout or "stopped" reply instead.
func (n *Node) awaitReply(ctx context.Context, ask func(reply func(wire.ChangeReply))) wire.ChangeReply {
	answer := make(chan wire.ChangeReply, 1)
	if !n.call(func() { ask(func(r wire.ChangeReply) { answer <- r }) }) {
		return wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.Stopped, Reason: "the node has stopped"}
	}
	// The event loop has the request now, so without a reply its outcome is unknown.
	r, err := live.Receive(ctx, n.live, answer)
	switch {
	case errors.Is(err, live.ErrStopped):
		return wire.ChangeReply{Status: wire.ChangeUnknown, Code: reasoncode.Stopped, Reason: "the node has stopped"}
	case err != nil:
		return wire.ChangeReply{Status: wire.ChangeUnknown, Code: "timeout", Reason: "no answer in time"}
	}
	return r
}

// Change asks the current leader to make a membership or policy change. It retries with the same request ID until the
// change is applied or refused, or ctx ends.
func (n *Node) Change(ctx context.Context, c wire.Change) (wire.ChangeReply, error) {
	if err := n.checkCaller(ctx); err != nil {
		return wire.ChangeReply{}, err
	}
	// All attempts share one ID, so that a change whose reply was lost is not made a second time.
	c.Request = rand.Text()
	unknown, held := false, false
	var last wire.ChangeReply
	for {
		if out := membershipErr(n.live.View()); out != nil {
			if unknown {
				out = fmt.Errorf("%w: %w", live.ErrUnknownOutcome, out)
			}
			return last, out
		}
		once, cancel := context.WithTimeout(ctx, member.CallTimeout)
		last = n.changeOnce(once, c)
		cancel()
		switch last.Status {
		case wire.ChangeApplied:
			return last, nil
		case wire.ChangeRefused:
			return last, n.cfg.RefusedError(last.Code, last.Reason)
		case wire.ChangeUnknown:
			unknown = true // this attempt may still be applied, whatever later attempts return
		}
		held = last.Code == wire.CodeApprovalHeld || held && ctx.Err() != nil
		select {
		case <-time.After(n.cfg.Heartbeat):
		case <-n.ctx.Done():
			if unknown {
				return last, fmt.Errorf("%w: %w", live.ErrUnknownOutcome, n.live.StoppedErr())
			}
			return last, n.live.StoppedErr()
		case <-ctx.Done():
			if held {
				return last, fmt.Errorf("%w: %w: %w", live.ErrUnknownOutcome, live.ErrApprovalHeld, ctx.Err())
			}
			if unknown {
				return last, fmt.Errorf("%w: %s: %w", live.ErrUnknownOutcome, last.Reason, ctx.Err())
			}
			return last, fmt.Errorf("%w: %s: %w", live.ErrNotLeader, last.Reason, ctx.Err())
		}
	}
}

// membershipErr returns nil if the node is a member of a cluster, ErrRemoved if it was
// removed, and otherwise ErrNotMember.
func membershipErr(v *member.View) error {
	switch {
	case v.InCluster():
		return nil
	case v.Stage == wire.Removed:
		return member.ErrRemoved
	}
	return live.ErrNotMember
}

// SetPolicy changes settings of the cluster's policy; see cluster.PolicyKeys.
func (n *Node) SetPolicy(ctx context.Context, edits map[string]string, why string) error {
	c := wire.Change{Policy: edits, Why: why}
	if err := c.CheckSize(); err != nil {
		return n.cfg.RefusedError(reasoncode.Invalid, err.Error())
	}
	// A leader of release 0.6.0 doesn't require the feature of a setting by itself.
	for key := range edits {
		if f, ok := wire.SettingFeatures[key]; ok {
			if err := n.Features.Require(ctx, f); err != nil {
				return err
			}
		}
	}
	_, err := n.Change(ctx, c)
	return err
}

// Forecast returns the membership changes that the leader would make, or ErrNotLeader on any other node. The suppose
// parameter is an optional list of hypothetical events; see membership.Forecast.
func (n *Node) Forecast(ctx context.Context, suppose string) (event.Forecast, error) {
	type answer struct {
		f   event.Forecast
		err error
	}
	a, err := onLoop(ctx, n, func() (a answer) { a.f, a.err = n.m.Forecast(suppose); return a })
	switch {
	case err != nil:
		return event.Forecast{}, err
	case errors.Is(a.err, replica.ErrNotLeader):
		return event.Forecast{}, fmt.Errorf("%w: %w", live.ErrNotLeader, a.err)
	}
	return a.f, a.err
}

// Remove removes the member with the given ID or alias, or cancels its announcement if
// it has not joined yet; see muster.Node.Remove. With belowFloor, the cluster may have
// fewer voters afterwards than the policy demands.
func (n *Node) Remove(ctx context.Context, id cluster.NodeID, belowFloor bool) error {
	if m, ok := n.live.View().Membership.Known(id); ok {
		id = m.ID
	}
	step := wire.Step{Op: wire.OpRemove, Member: cluster.Member{ID: id}, BelowFloor: belowFloor}
	reply, err := n.Change(ctx, wire.Change{Steps: []wire.Step{step}, Why: "asked for"})
	if id == n.cfg.Self.NodeID && (errors.Is(err, member.ErrRemoved) || errors.Is(context.Cause(n.ctx), member.ErrRemoved)) {
		return nil // this node learned of its removal before the reply arrived
	}
	if err != nil || id != n.cfg.Self.NodeID {
		return err
	}
	if !n.leads(n.live.View()) {
		n.call(func() { n.m.Left(reply.Index) })
		return nil
	}
	// Wait for the node to stop. A leader that removes itself keeps leading until the change is complete.
	select {
	case <-n.ctx.Done():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: the removal is decided, but not completed yet: %w", live.ErrUnknownOutcome, ctx.Err())
	}
}

// Announce registers a member whose node will join later; see private.Node.Announce.
func (n *Node) Announce(ctx context.Context, peerURLs []string, learner bool) (cluster.Announced, error) {
	return n.announce(ctx, cluster.Announced{ID: newID(), PeerURLs: peerURLs, Learner: learner, At: n.cfg.Clock.Now().UnixMilli()})
}

// Approve lets the node at a peer URL join; see muster.Node.Approve.
func (n *Node) Approve(ctx context.Context, peerURL string) (cluster.Announced, error) {
	return n.announce(ctx, cluster.Announced{ID: newID(), PeerURLs: []string{peerURL}, At: cluster.Approval})
}

// announce adds a to the membership, and returns it with its log index.
func (n *Node) announce(ctx context.Context, a cluster.Announced) (cluster.Announced, error) {
	// Pass a copy of a. If ctx ends first, the event loop may still read the announcement while a.Index is set below.
	index, err := n.changeMember(ctx, wire.Step{Op: wire.OpAnnounce, Member: cluster.Member{ID: a.ID}, Announced: new(a)})
	a.Index = index
	return a, err
}

// Promote requests the promotion of a learner; see muster.Node.Promote.
func (n *Node) Promote(ctx context.Context, id cluster.NodeID) error {
	_, err := n.changeMember(ctx, wire.Step{Op: wire.OpVote, Member: cluster.Member{ID: id}})
	return err
}

// Readdress changes the peer URLs of an announced member, or records the address to which a
// member will move; see private.Node.Readdress.
func (n *Node) Readdress(ctx context.Context, id cluster.NodeID, peerURLs []string) error {
	moved := &cluster.Announced{ID: id, PeerURLs: peerURLs}
	_, err := n.changeMember(ctx, wire.Step{Op: wire.OpReaddress, Member: cluster.Member{ID: id}, Announced: moved})
	return err
}

// changeMember makes the membership change s and returns its log index. It then
// waits until this node has applied the change, or until ctx ends.
func (n *Node) changeMember(ctx context.Context, s wire.Step) (index uint64, err error) {
	reply, err := n.Change(ctx, wire.Change{Steps: []wire.Step{s}, Why: "asked for"})
	if err != nil {
		return 0, err
	}
	_ = n.live.Wait(ctx, func(v *member.View) bool { return v.Status.Applied >= reply.Index })
	return reply.Index, nil
}

// newID returns a random ID for a member that is added before it has started.
func newID() cluster.NodeID {
	var i cluster.Incarnation
	_, _ = rand.Read(i[:]) // never fails: crypto/rand ends the program instead
	return i.NodeID()
}
