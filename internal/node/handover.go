package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/outcome"
)

// HandOver prepares the cluster for the stop of this node: it transfers leadership to
// another voter, and has a ready learner promoted to voter in this node's place. It
// returns when that is done, has failed, or ctx ends. Failures are only logged,
// because the node can stop anyway.
func (n *Node) HandOver(ctx context.Context) {
	if n.checkCaller(ctx) != nil {
		return
	}
	n.awaitPromotion(ctx)
	if v := n.live.View(); live.LedTerm(v) != 0 && len(v.Membership.Voters()) == 1 {
		n.handOverAlone(ctx)
		return
	}
	var steps []wire.Step
	for ctx.Err() == nil && n.leads(n.live.View()) {
		steps, _ = onLoop(ctx, n, n.m.StandDown) // empty if ctx has ended
		reply := n.awaitReply(ctx, func(reply func(wire.ChangeReply)) { reply(n.m.TransferLeadership(0)) })
		if reply.Status != wire.ChangeApplied {
			n.log.Warn("leadership could not be handed over before stopping", "reason", reply.Reason)
			return
		}
		try, cancel := context.WithTimeout(ctx, 2*n.live.ElectionTimeout)
		// Wait for the new leader. If this node still leads after the timeout, try again.
		_ = n.live.Wait(try, func(v *member.View) bool { return v.Status.Leader != 0 && !n.leads(v) })
		cancel()
	}
	n.standDown(ctx, steps)
}

// handOverAlone lets a learner take over from this node, which is the only voter. The learner is promoted, becomes the
// leader, and demotes this node.
func (n *Node) handOverAlone(ctx context.Context) {
	steps, _ := onLoop(ctx, n, n.m.StandDown) // empty if ctx has ended
	if len(steps) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 4*n.live.ElectionTimeout)
	defer cancel()
	if _, err := n.Change(ctx, wire.Change{Steps: steps, Why: "it stops"}); err != nil {
		n.log.Warn("no learner took over this member's vote, so the cluster stops with it", "err", err)
		return
	}
	n.log.Info("a learner took over this member's vote")
}

// awaitPromotion delays the stop of this voter while a connected learner is about to be promoted, for at most two
// election timeouts. If this voter stopped first, the others might lack the quorum for that promotion.
func (n *Node) awaitPromotion(ctx context.Context) {
	due := func() bool {
		s := n.Status()
		return s.Self.Role == cluster.Voter &&
			slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.DueToVote && m.Connected })
	}
	limit := 2 * n.live.ElectionTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2) // leave time to transfer leadership
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// A joint configuration still needs a quorum of the old voters. After an error the node stops anyway.
	_ = n.live.Wait(ctx, func(v *member.View) bool { return v.Status.Leader == 0 || !v.Status.Joint && !due() })
}

// standDown makes a learner a voter in place of this node. steps is the change that this node
// planned while it led; if it is empty, the leader plans the change. standDown takes at most
// two election timeouts.
func (n *Node) standDown(ctx context.Context, steps []wire.Step) {
	v := n.live.View()
	self, ok := v.Membership.Member(n.cfg.Self.NodeID)
	spare := slices.ContainsFunc(v.Membership.Members, func(m cluster.Member) bool { return m.Role == cluster.Learner })
	if ctx.Err() != nil || !v.InCluster() || !ok || self.Role != cluster.Voter || !spare {
		return
	}
	if len(steps) == 0 {
		steps = []wire.Step{{Op: wire.OpStandDown, Member: cluster.Member{ID: self.ID}}}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*n.live.ElectionTimeout)
	defer cancel()
	if n.live.Wait(ctx, func(v *member.View) bool { return v.Status.Leader != 0 }) != nil {
		return
	}
	reply := n.changeOnce(ctx, wire.Change{Request: rand.Text(), Steps: steps, Why: "it stops"})
	if reply.Status != wire.ChangeApplied {
		n.log.Debug("no learner took over this member's vote", "reason", reply.Reason)
		return
	}
	n.log.Info("a learner took over this member's vote")
}

// Transfer transfers leadership to the voter with the given ID, and returns when this
// node sees the new leader. If the ID is 0, the leader chooses a voter, and tries
// another voter if the first does not lead within two election timeouts.
func (n *Node) Transfer(ctx context.Context, to cluster.NodeID) error {
	if err := n.checkCaller(ctx); err != nil {
		return err
	}
	old := n.live.View().Status.Leader
	if to != 0 && old == to {
		return nil
	}
	moved := func(v *member.View) bool {
		l := v.Status.Leader
		return l != 0 && (l == to || (to == 0 && l != old))
	}
	for retry := false; ; retry = true {
		try, cancel := ctx, context.CancelFunc(func() {})
		if retry { // the old leader may have stepped down, and then Change would wait for a new one
			try, cancel = context.WithTimeout(ctx, 2*n.live.ElectionTimeout)
		}
		_, err := n.Change(try, wire.Change{Steps: []wire.Step{{Op: wire.OpTransfer, Member: cluster.Member{ID: to}}}, Why: "asked for"})
		cancel()
		if err != nil && !(retry && to == 0 && n.lostLeadership(old)) {
			if retry && ctx.Err() != nil && !errors.Is(err, outcome.ErrUnknownOutcome) { // the earlier request may still succeed
				err = fmt.Errorf("%w: %w", outcome.ErrUnknownOutcome, err)
			}
			return err
		}
		try, cancel = context.WithTimeout(ctx, 2*n.live.ElectionTimeout)
		err = n.live.Wait(try, moved)
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("%w: leadership has not moved yet: %w", outcome.ErrUnknownOutcome, err)
		case try.Err() == nil:
			return err
		case to == 0 && n.lostLeadership(old):
			return fmt.Errorf("%w: this member has stopped leading, and nobody else leads yet", outcome.ErrUnknownOutcome)
		}
	}
}

// lostLeadership reports whether this node was the leader and now knows no leader, so
// that it has no leadership to transfer. The argument is the previous leader's ID.
func (n *Node) lostLeadership(old cluster.NodeID) bool {
	return old == n.cfg.Self.NodeID && n.live.View().Status.Leader == 0
}

// leads reports whether this node leads a cluster with other voters.
func (n *Node) leads(v *member.View) bool {
	return v.InCluster() && v.Status.Leader == n.cfg.Self.NodeID && len(v.Membership.Voters()) > 1
}
