package node

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// This file changes the cluster's list of client certificates.

// ListCertificate is like EditKeyring for an edit that signs a client certificate. Concurrent edits
// share one change.
func (n *Node) ListCertificate(ctx context.Context, edit trust.Edit) error {
	// Without a quorum, this returns an error that says so.
	if err := n.SyncKeyring(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	select {
	case r := <-n.cfg.Keyring.Submit(ctx, edit):
		if r.Err == nil && r.Refusal != nil {
			return n.cfg.RefusedError(event.CodeInvalid, r.Refusal.Error())
		}
		return r.Err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, ctx.Err())
	}
}

// commitCertificates makes one change with the queued edits.
func (n *Node) commitCertificates(edit trust.Edit) error {
	ctx, cancel := context.WithTimeout(n.ctx, 3*member.CallTimeout)
	defer cancel()
	return n.EditKeyring(ctx, "", edit)
}

// RevokeCertificates is like EditKeyring for an edit that revokes client certificates.
func (n *Node) RevokeCertificates(ctx context.Context, why string, edit trust.Edit) error {
	// A request that is refused anyway must not keep the members from going back to an earlier release.
	err := n.EditKeyring(ctx, "", func(r *trust.Record) (bool, error) {
		_, err := edit(r)
		return false, err
	})
	if err != nil {
		return err
	}
	if err := n.requireRevocation(ctx); err != nil {
		// Some members may have recorded the feature, but the outcome of the revocation is known.
		return n.cfg.RefusedError(string(wire.RefusedFeature),
			"nothing was revoked, because a member of release 0.3.0 would still accept the certificate: "+joinErrors(err))
	}
	return n.EditKeyring(ctx, why, edit)
}

// requireRevocation makes sure that no member that ignores revocations takes part in the cluster.
//
// Unlike Require, it succeeds while a minority is down, because a stolen certificate can't wait for a repair. The
// running members record the feature, and from then on refuse a member that returns without it. The log
// gets the feature when all members are running; see watchRevocations.
func (n *Node) requireRevocation(ctx context.Context) error {
	v := n.live.view.Load()
	if v.Membership.Features.Has(wire.FeatureRevocation) {
		return nil
	}
	var down sync.Map // has the IDs of the members that don't respond
	err := forEachMember(ctx, v, func(ctx context.Context, m cluster.Member) error {
		ctx, cancel := context.WithTimeout(ctx, member.CallTimeout/2) // the caller needs time for the revocation
		defer cancel()
		if supported, err := n.featuresOf(ctx, m); err != nil {
			down.Store(m.ID, true)
		} else if !supported.Has(wire.FeatureRevocation) {
			return fmt.Errorf("member %s does not support %s; upgrade it", m.Name, wire.Describe(wire.FeatureRevocation))
		}
		return nil
	})
	if err != nil {
		return err
	}
	allRun, majority := true, 0
	for _, m := range v.Membership.Members {
		_, isDown := down.Load(m.ID)
		allRun = allRun && !isDown
		if m.Role == cluster.Voter && isDown {
			majority--
		} else if m.Role == cluster.Voter {
			majority++
		}
	}
	// Without a majority, Require names the members that are down.
	if _, leaderDown := down.Load(v.Status.Leader); allRun || leaderDown || majority <= 0 {
		return n.Require(ctx, wire.FeatureRevocation)
	}
	err = forEachMember(ctx, v, func(ctx context.Context, m cluster.Member) error {
		if _, isDown := down.Load(m.ID); isDown {
			return nil
		}
		return n.recordFeature(ctx, m, wire.FeatureRevocation)
	})
	if err == nil {
		// Features are checked when a connection is opened, and a member that has only paused keeps its connections.
		for id := range down.Range {
			n.tr.Disconnect(id.(cluster.NodeID))
		}
	}
	return err
}

// watchRevocations makes the cluster require the feature once a certificate is revoked, until the node ends.
func (n *Node) watchRevocations() {
	for warned := false; wait.Sleep(n.ctx, keyringInterval) == nil; {
		if !n.cfg.Keyring.HasRevoked() || n.live.view.Load().Membership.Features.Has(wire.FeatureRevocation) {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, 3*member.CallTimeout)
		if _, err := n.ReadIndex(ctx); err == nil {
			if err := n.requireRevocation(ctx); err != nil && !warned && n.ctx.Err() == nil {
				warned = true
				n.log.Warn("a member may still accept the client certificates that were revoked", "err", joinErrors(err))
			}
		}
		cancel()
	}
}

// RevokeAnonymous revokes what anonymous callers have obtained; see muster.Authority.RevokeAnonymous.
func (n *Node) RevokeAnonymous(ctx context.Context, open func(address string) bool) error {
	closed := func(memberID, address string) bool {
		if open == nil {
			return true
		}
		if memberID == n.cfg.Self.NodeID.String() {
			return !open(address)
		}
		members := n.live.view.Load().Membership.Members
		return !slices.ContainsFunc(members, func(m cluster.Member) bool { return m.ID.String() == memberID })
	}
	if !n.cfg.Keyring.HasAnonymous(closed) {
		return nil
	}
	// Nobody waits for this revocation and could repeat it. So it is made even if a member of release 0.3.0
	// would ignore it, and watchRevocations requires the feature afterwards.
	var certificates, tokens []string
	err := n.EditKeyring(ctx, "", func(r *trust.Record) (bool, error) {
		certificates, tokens = r.RevokeAnonymous(closed, n.cfg.Clock.Now()) // this member has caught up by now
		return len(certificates)+len(tokens) > 0, nil
	})
	if err == nil && len(certificates)+len(tokens) > 0 {
		n.log.Warn("revoked the certificates and tokens that callers without credentials have obtained, because the address "+
			"that they used no longer admits such callers", "certificates", certificates, "token_ids", tokens)
	}
	return err
}
