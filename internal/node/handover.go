package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// HandOver prepares the cluster for this node's shutdown by handing its leadership and its voter role to other members.
// It returns when that is done or impossible, when ctx ends, or after [replica.StopTimeouts] election timeouts.
// Failures are only logged, because the node can stop anyway.
func (n *Node) HandOver(ctx context.Context) {
	if n.checkCaller(ctx) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, replica.StopTimeouts*n.live.ElectionTimeout)
	defer cancel()
	var reason string
	for ctx.Err() == nil && n.ctx.Err() == nil {
		leader := n.live.View().Status.Leader
		// Limit each attempt, because a leader that has failed may never respond.
		try, cancel := context.WithTimeout(ctx, 2*n.live.ElectionTimeout)
		reply := n.awaitReply(try, n.m.HandOver)
		cancel()
		switch reply.Status {
		case wire.ChangeRefused:
			return
		case wire.ChangeApplied:
			// Keep asking, because the configuration change may still need this member's vote. Once the change is
			// complete, the leader refuses the request, which ends the loop.
			n.log.Info("this member has given up its vote")
			continue
		}
		reason = reply.Reason
		_ = n.live.WaitUpTo(ctx, n.cfg.Heartbeat, func(v *member.View) bool { return v.Status.Leader != leader })
	}
	if reason != "" {
		n.log.Warn("the time to hand over before stopping is up", "reason", reason)
	}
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
			if retry && ctx.Err() != nil && !errors.Is(err, live.ErrUnknownOutcome) { // the earlier request may still succeed
				err = fmt.Errorf("%w: %w", live.ErrUnknownOutcome, err)
			}
			return err
		}
		switch err := n.live.WaitUpTo(ctx, 2*n.live.ElectionTimeout, moved); {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("%w: leadership has not moved yet: %w", live.ErrUnknownOutcome, err)
		case to == 0 && n.lostLeadership(old):
			return fmt.Errorf("%w: this member has stopped leading, and nobody else leads yet", live.ErrUnknownOutcome)
		}
	}
}

// lostLeadership reports whether this node was the leader and now knows no leader, so
// that it has no leadership to transfer. The argument is the previous leader's ID.
func (n *Node) lostLeadership(old cluster.NodeID) bool {
	return old == n.cfg.Self.NodeID && n.live.View().Status.Leader == 0
}

// leads reports whether this node is the leader and is not the only voter.
func (n *Node) leads(v *member.View) bool {
	return v.InCluster() && v.Status.Leader == n.cfg.Self.NodeID && len(v.Membership.Voters()) > 1
}
