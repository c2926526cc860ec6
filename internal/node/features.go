package node

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
)

// Require makes the cluster require a feature; see muster.Node.Require.
func (n *Node) Require(ctx context.Context, f cluster.Feature) error {
	for !n.live.view.Load().Membership.Features.Has(f) {
		// The read index brings the membership up to date, and fails without a quorum.
		if _, err := n.ReadIndex(ctx); err != nil {
			return err
		}
		err := n.tryRequire(ctx, f)
		var refused interface{ RefusalCode() string }
		if !errors.As(err, &refused) || refused.RefusalCode() != wire.CodeNotRecorded {
			return err
		}
	}
	return nil
}

// tryRequire requires f of the current members. It is refused with wire.CodeNotRecorded if a
// member is added meanwhile.
func (n *Node) tryRequire(ctx context.Context, f cluster.Feature) error {
	v := n.live.view.Load()
	if v.Membership.Features.Has(f) {
		return nil
	}
	// A member that has recorded f refuses members without f. So no member may record it
	// before all are known to support it.
	if err := forEachMember(ctx, v, f, n.checkSupport); err != nil {
		return n.cfg.RefusedError(string(wire.RefusedFeature), err.Error())
	}
	// All members record f before the log mentions it. In the other order, a member that
	// lags could be restarted with an earlier release, and apply the log differently.
	if err := forEachMember(ctx, v, f, n.recordFeature); err != nil {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	r := wire.Requirement{Feature: f}
	for _, m := range v.Membership.Members {
		r.RecordedBy = append(r.RecordedBy, m.ID)
	}
	if _, err := n.Change(ctx, wire.Change{Require: &r, Why: "asked for"}); err != nil {
		return err
	}
	// The change is committed even if this wait fails.
	_ = n.wait(ctx, func(v *member.View) bool { return v.Membership.Features.Has(f) })
	return nil
}

// featureStep is one step of Require for one member.
type featureStep func(context.Context, cluster.Member, cluster.Feature) error

// forEachMember runs step for all members at the same time, and returns their errors.
func forEachMember(ctx context.Context, v *member.View, f cluster.Feature, step featureStep) error {
	ctx, cancel := context.WithTimeout(ctx, member.CallTimeout)
	defer cancel()
	errs := make([]error, len(v.Membership.Members))
	var group sync.WaitGroup
	for i, m := range v.Membership.Members {
		m.PeerAddr = v.Addr(m)
		group.Go(func() { errs[i] = step(ctx, m, f) })
	}
	group.Wait()
	return errors.Join(errs...)
}

// checkSupport returns an error unless member m is running a program that supports f.
func (n *Node) checkSupport(ctx context.Context, m cluster.Member, f cluster.Feature) error {
	supported := n.cfg.Features
	if m.ID != n.cfg.Self.NodeID {
		_, hello, err := n.tr.Call(ctx, m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}})
		if err != nil {
			return fmt.Errorf("member %s must confirm the feature %q, but does not respond (%w); start or remove it", m.Name, f, err)
		}
		supported = hello.Features
	}
	if !supported.Has(f) {
		return fmt.Errorf("member %s does not support the feature %q; upgrade it", m.Name, f)
	}
	return nil
}

// recordFeature makes member m record f in its data directory.
func (n *Node) recordFeature(ctx context.Context, m cluster.Member, f cluster.Feature) (err error) {
	var resp wire.Response
	if m.ID == n.cfg.Self.NodeID {
		resp, err = onLoop(ctx, n, func() wire.Response { return n.m.RecordFeature(f) })
	} else {
		resp, _, err = n.tr.Call(ctx, m.PeerAddr, m.ID, wire.Request{Require: &wire.Require{Feature: f}})
	}
	switch {
	case resp.Require != nil:
		return nil
	case resp.Nack != nil:
		err = resp.Nack
	case err == nil:
		err = errors.New("it does not understand the request")
	}
	return fmt.Errorf("member %s has not recorded the feature %q: %w", m.Name, f, err)
}
