// Package features enables a new command or format for a whole cluster, after all members have confirmed that they
// support it and have recorded it on disk.
package features

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// Gate checks which features the members support, and makes the cluster require them. All fields must be set. It is
// safe for concurrent use.
type Gate struct {
	Live         *live.State
	Cluster      Cluster
	Transport    Transport
	Member       Member
	Supported    cluster.Features // by this node's program
	Baseline     cluster.Features // those that every member supports
	InApplier    func() bool      // reports whether the state machine is the caller
	RefusedError func(code, reason string) error
}

// Cluster has the node's methods that send requests to the cluster's leader.
type Cluster interface {
	ReadIndex(context.Context) (uint64, error)
	Change(context.Context, wire.Change) (wire.ChangeReply, error)
}

// Transport is the part of the node's transport that this package uses.
type Transport interface {
	Call(ctx context.Context, addr string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error)
}

// Member is the part of the local member that this package uses.
type Member interface {
	// RecordFeature durably records in the data directory that only a program with the feature may open it.
	RecordFeature(context.Context, cluster.Feature) (wire.Response, error)
}

// Require makes the cluster require a feature; see muster.Node.Require.
func (g *Gate) Require(ctx context.Context, f cluster.Feature) error {
	for !g.Live.View().Membership.Features.Has(f) {
		if g.InApplier() {
			return live.ErrInApplier
		}
		// The read index brings the membership up to date, and fails without a quorum.
		if _, err := g.Cluster.ReadIndex(ctx); err != nil {
			return err
		}
		err := g.tryRequire(ctx, f)
		var refused interface{ RefusalCode() string }
		if !errors.As(err, &refused) || refused.RefusalCode() != wire.CodeNotRecorded {
			return err
		}
		if err := wait.Sleep(ctx, g.Live.Heartbeat); err != nil {
			return live.WithContext(ctx, fmt.Errorf("%w: %w", live.ErrUnknownOutcome, err))
		}
	}
	return nil
}

// tryRequire tries once to make feature f mandatory for all members. It fails with wire.CodeNotRecorded if a member
// joins in the meantime.
func (g *Gate) tryRequire(ctx context.Context, f cluster.Feature) error {
	v := g.Live.View()
	if v.Membership.Features.Has(f) {
		return nil
	}
	if !g.Baseline.Has(f) {
		// Check that all members support f before any of them records it, because a member that has recorded f refuses
		// peers that lack it.
		check := func(ctx context.Context, m cluster.Member) error { return g.checkSupport(ctx, m, f) }
		if err := live.ForEachMember(ctx, v, check); err != nil {
			return g.unconfirmed(ctx, err)
		}
		// Every member must record f on disk before f appears in the log. Otherwise a lagging member could restart with
		// an earlier release, and apply the log differently.
		record := func(ctx context.Context, m cluster.Member) error { return g.Record(ctx, m, f) }
		if err := live.ForEachMember(ctx, v, record); err != nil {
			return live.WithContext(ctx, fmt.Errorf("%w: %w", live.ErrUnknownOutcome, err))
		}
	}
	// The requirement lists the members, so that the change is refused if a new member has joined in the meantime.
	r := wire.NewRequirement(f, v.Membership.Members)
	if _, err := g.Cluster.Change(ctx, wire.Change{Require: r, Why: "asked for"}); err != nil {
		return err
	}
	// Wait until this node has applied the change. Ignore the error, because the change is committed anyway.
	_ = g.Live.Wait(ctx, func(v *member.View) bool { return v.Membership.Features.Has(f) })
	return nil
}

// SupportedVersion returns the highest application version that all members support; see
// muster.Node.SupportedVersion.
func (g *Gate) SupportedVersion(ctx context.Context) (int, error) {
	if _, err := g.Cluster.ReadIndex(ctx); err != nil {
		return 0, err
	}
	// A member that doesn't respond is an error, because it may have the lowest version.
	var mu sync.Mutex
	lowest := g.Supported.AppVersion()
	err := live.ForEachMember(ctx, g.Live.View(), func(ctx context.Context, m cluster.Member) error {
		supported, err := g.SupportedBy(ctx, m)
		if err != nil {
			return fmt.Errorf("member %s must report its application version, but does not respond (%w); start or remove it",
				m.Name, err)
		}
		mu.Lock()
		defer mu.Unlock()
		lowest = min(lowest, supported.AppVersion())
		return nil
	})
	if err != nil {
		return 0, g.unconfirmed(ctx, err)
	}
	return lowest, nil
}

// RequiredVersion returns the application version that the cluster requires; see
// muster.Node.RequiredVersion.
func (g *Gate) RequiredVersion() int { return g.Live.View().Membership.Features.AppVersion() }

// unconfirmed returns the error to report when querying the members' features has failed with err.
func (g *Gate) unconfirmed(ctx context.Context, err error) error {
	if g.Live.Context().Err() != nil {
		return g.Live.StoppedErr()
	}
	return live.WithContext(ctx, g.RefusedError(string(wire.RefusedFeature), err.Error()))
}

// SupportedBy returns the features of the program that member m is running.
func (g *Gate) SupportedBy(ctx context.Context, m cluster.Member) (cluster.Features, error) {
	if m.ID == g.Live.Self {
		return g.Supported, nil
	}
	_, hello, err := g.Transport.Call(ctx, m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}})
	return hello.Features, err
}

// checkSupport returns an error unless member m is running a program that supports f.
func (g *Gate) checkSupport(ctx context.Context, m cluster.Member, f cluster.Feature) error {
	supported, err := g.SupportedBy(ctx, m)
	switch {
	case err != nil:
		return fmt.Errorf("member %s must confirm %s, but does not respond (%w); start or remove it",
			m.Name, wire.Describe(f), err)
	case supported.Has(f):
		return nil
	case f.AppVersion() > 0:
		return fmt.Errorf("member %s does not support %s: its program has version %d; upgrade it",
			m.Name, wire.Describe(f), supported.AppVersion())
	}
	return fmt.Errorf("member %s does not support %s; upgrade it", m.Name, wire.Describe(f))
}

// Record asks member m to persist the required feature f in its data directory.
func (g *Gate) Record(ctx context.Context, m cluster.Member, f cluster.Feature) (err error) {
	var resp wire.Response
	if m.ID == g.Live.Self {
		resp, err = g.Member.RecordFeature(ctx, f)
	} else {
		resp, _, err = g.Transport.Call(ctx, m.PeerAddr, m.ID, wire.Request{Require: &wire.Require{Feature: f}})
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
