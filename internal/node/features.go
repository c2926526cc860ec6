package node

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// Require makes the cluster require a feature; see muster.Node.Require.
func (n *Node) Require(ctx context.Context, f cluster.Feature) error {
	for !n.live.view.Load().Membership.Features.Has(f) {
		if n.callbacks.inApplier() {
			return errInApplier
		}
		// The read index brings the membership up to date, and fails without a quorum.
		if _, err := n.ReadIndex(ctx); err != nil {
			return err
		}
		err := n.tryRequire(ctx, f)
		var refused interface{ RefusalCode() string }
		if !errors.As(err, &refused) || refused.RefusalCode() != wire.CodeNotRecorded {
			return err
		}
		if err := wait.Sleep(ctx, n.cfg.Heartbeat); err != nil {
			return withContext(ctx, fmt.Errorf("%w: %w", ErrUnknownOutcome, err))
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
	check := func(ctx context.Context, m cluster.Member) error { return n.checkSupport(ctx, m, f) }
	if err := forEachMember(ctx, v, check); err != nil {
		return n.unconfirmed(ctx, err)
	}
	// All members record f before the log mentions it. In the other order, a member that
	// lags could be restarted with an earlier release, and apply the log differently.
	record := func(ctx context.Context, m cluster.Member) error { return n.recordFeature(ctx, m, f) }
	if err := forEachMember(ctx, v, record); err != nil {
		return withContext(ctx, fmt.Errorf("%w: %w", ErrUnknownOutcome, err))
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

// SupportedVersion returns the highest application version that all members support; see
// muster.Node.SupportedVersion.
func (n *Node) SupportedVersion(ctx context.Context) (int, error) {
	if _, err := n.ReadIndex(ctx); err != nil {
		return 0, err
	}
	var mu sync.Mutex
	lowest := n.cfg.Features.AppVersion()
	err := forEachMember(ctx, n.live.view.Load(), func(ctx context.Context, m cluster.Member) error {
		supported, err := n.featuresOf(ctx, m)
		if err != nil {
			return fmt.Errorf("member %s must report its application version, but does not respond (%w); start or remove it", m.Name, err)
		}
		mu.Lock()
		defer mu.Unlock()
		lowest = min(lowest, supported.AppVersion())
		return nil
	})
	if err != nil {
		return 0, n.unconfirmed(ctx, err)
	}
	return lowest, nil
}

// RequiredVersion returns the application version that the cluster requires; see
// muster.Node.RequiredVersion.
func (n *Node) RequiredVersion() int { return n.live.view.Load().Membership.Features.AppVersion() }

// unconfirmed returns the error for a call that failed with err while it asked the members what
// they support.
func (n *Node) unconfirmed(ctx context.Context, err error) error {
	if n.ctx.Err() != nil {
		return n.stoppedErr()
	}
	return withContext(ctx, n.cfg.RefusedError(string(wire.RefusedFeature), err.Error()))
}

// forEachMember runs step for all members at the same time, and returns their errors.
func forEachMember(ctx context.Context, v *member.View, step func(context.Context, cluster.Member) error) error {
	ctx, cancel := context.WithTimeout(ctx, member.CallTimeout)
	defer cancel()
	errs := make([]error, len(v.Membership.Members))
	var group sync.WaitGroup
	for i, m := range v.Membership.Members {
		m.PeerAddr = v.Addr(m)
		group.Go(func() { errs[i] = step(ctx, m) })
	}
	group.Wait()
	return errors.Join(errs...)
}

// featuresOf returns the features of the program that member m is running.
func (n *Node) featuresOf(ctx context.Context, m cluster.Member) (cluster.Features, error) {
	if m.ID == n.cfg.Self.NodeID {
		return n.cfg.Features, nil
	}
	_, hello, err := n.tr.Call(ctx, m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}})
	return hello.Features, err
}

// checkSupport returns an error unless member m is running a program that supports f.
func (n *Node) checkSupport(ctx context.Context, m cluster.Member, f cluster.Feature) error {
	supported, err := n.featuresOf(ctx, m)
	switch {
	case err != nil:
		return fmt.Errorf("member %s must confirm %s, but does not respond (%w); start or remove it", m.Name, wire.Describe(f), err)
	case supported.Has(f):
		return nil
	case f.AppVersion() > 0:
		return fmt.Errorf("member %s does not support %s: its program has version %d; upgrade it",
			m.Name, wire.Describe(f), supported.AppVersion())
	}
	return fmt.Errorf("member %s does not support %s; upgrade it", m.Name, wire.Describe(f))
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
	return fmt.Errorf("member %s has not recorded %s: %w", m.Name, wire.Describe(f), err)
}
