package keyring

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/outcome"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/pki"
)

// This file changes the cluster's list of client certificates.

// ListCertificate runs edit, which signs a client certificate and lists it in the cluster's replicated trust record.
// Unlike Edit, it combines concurrent calls into one change of that record.
func (k *Keeper) ListCertificate(ctx context.Context, edit trust.Edit) error {
	// Without a quorum, this returns an error that says so.
	if err := k.Sync(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(k.Live.Context(), cancel)()
	select {
	case r := <-k.Keyring.Submit(ctx, edit):
		if r.Err == nil && r.Refusal != nil {
			return k.RefusedError(event.CodeInvalid, r.Refusal.Error())
		}
		return r.Err
	case <-ctx.Done():
		// The edit may already be part of a change that is in flight.
		return fmt.Errorf("%w: %w", outcome.ErrUnknownOutcome, ctx.Err())
	}
}

// commitCertificates replicates the queued edits of ListCertificate, combined in edit, as one change.
func (k *Keeper) commitCertificates(edit trust.Edit) error {
	ctx, cancel := context.WithTimeout(k.Live.Context(), 3*member.CallTimeout)
	defer cancel()
	return k.Edit(ctx, "", edit)
}

// RevokeCertificates is like Edit for an edit that revokes client certificates.
func (k *Keeper) RevokeCertificates(ctx context.Context, why string, edit trust.Edit) error {
	// A request that is refused anyway must not keep the members from going back to an earlier release.
	err := k.Edit(ctx, "", func(r *trust.Record) (bool, error) {
		_, err := edit(r)
		return false, err
	})
	if err != nil {
		return err
	}
	// Require support for revocation first, because a member without it would ignore the revocation. Don't wait for
	// members that are down, because a stolen certificate must be revoked at once. watchRevocations later makes the
	// whole cluster require the feature.
	if err := k.Features.RequireOfRunning(ctx, wire.FeatureRevocation); err != nil {
		// Some members may have recorded the feature, but the outcome of the revocation is known.
		return k.RefusedError(string(wire.RefusedFeature),
			"nothing was revoked, because a member of release 0.3.0 would still accept the certificate: "+joinErrors(err))
	}
	return k.Edit(ctx, why, edit)
}

// watchRevocations makes the cluster require wire.FeatureRevocation once a certificate is revoked. It runs until
// the node ends.
func (k *Keeper) watchRevocations() {
	for warned := false; wait.Sleep(k.Live.Context(), checkInterval) == nil; {
		if !k.Keyring.HasRevoked() || k.Live.View().Membership.Features.Has(wire.FeatureRevocation) {
			continue
		}
		ctx, cancel := context.WithTimeout(k.Live.Context(), 3*member.CallTimeout)
		if _, err := k.Cluster.ReadIndex(ctx); err == nil {
			err := k.Features.RequireOfRunning(ctx, wire.FeatureRevocation)
			if err != nil && !warned && k.Live.Context().Err() == nil {
				warned = true
				k.Live.Logger.Warn("a member may still accept the client certificates that were revoked", "err", joinErrors(err))
			}
		}
		cancel()
	}
}

// RevokeAnonymous revokes the certificates and tokens that were issued to unauthenticated callers; see
// muster.Authority.RevokeAnonymous.
func (k *Keeper) RevokeAnonymous(ctx context.Context, open func(address string) bool) error {
	closed := func(memberID, address string) bool {
		if open == nil {
			return true
		}
		if memberID == k.Live.Self.String() {
			return !open(address)
		}
		members := k.Live.View().Membership.Members
		return !slices.ContainsFunc(members, func(m cluster.Member) bool { return m.ID.String() == memberID })
	}
	if !k.Keyring.HasAnonymous(closed) {
		return nil
	}
	// This revocation is automatic, so no operator would repeat it after a refusal. It is therefore made even if a
	// member of release 0.3.0 would ignore it. watchRevocations makes the cluster require the feature afterwards.
	var certificates, tokens []string
	err := k.Edit(ctx, "", func(r *trust.Record) (bool, error) {
		certificates, tokens = r.RevokeAnonymous(closed, k.Keyring.Clock.Now()) // this member has caught up by now
		return len(certificates)+len(tokens) > 0, nil
	})
	if err == nil && len(certificates)+len(tokens) > 0 {
		k.Live.Logger.Warn("revoked the certificates and tokens that callers without credentials have obtained, "+
			"because the address that they used no longer admits such callers",
			"certificates", certificates, "token_ids", tokens)
	}
	return err
}

// Review revokes the certificates and tokens that have lost a user on which they depend; see muster.Authority.Review.
func (k *Keeper) Review(ctx context.Context, users func() pki.Users) error {
	due := false
	if k.Keyring.Version() > 0 {
		_, _, _ = k.Keyring.Edit(func(r *trust.Record) (bool, error) { // only tries the edit on a copy
			_, due = r.Review(users(), k.Keyring.Clock.Now())
			return false, nil
		})
	}
	if !due {
		return nil
	}
	const msg = "revoked the certificates of deleted users, and credentials that were obtained without the role root"
	var stale error
	err := k.revokeAndLog(ctx, msg, func(r *trust.Record) ([]string, bool) {
		// The trust record may be ahead of the state machine. A user who was just added would then look deleted.
		if _, stale = k.Cluster.ReadIndex(ctx); stale != nil {
			return nil, false
		}
		return r.Review(users(), k.Keyring.Clock.Now())
	})
	return cmp.Or(err, stale)
}

// RevokeUser revokes the certificates of a user; see muster.Authority.RevokeUser.
func (k *Keeper) RevokeUser(ctx context.Context, name string) error {
	if _, err := k.Cluster.ReadIndex(ctx); err != nil {
		return err
	}
	if k.Live.View().Membership.KeyringVersion == 0 { // the cluster is still moving to the token
		return nil
	}
	return k.revokeAndLog(ctx, "revoked the certificates of a user who is being deleted", func(r *trust.Record) ([]string, bool) {
		return r.RevokeUser(name, k.Keyring.Clock.Now())
	})
}

// revokeAndLog commits an edit that returns the serial numbers and token IDs that it has revoked, and logs them. Like
// RevokeAnonymous, it doesn't wait until all members enforce revocations.
func (k *Keeper) revokeAndLog(ctx context.Context, msg string, edit func(*trust.Record) ([]string, bool)) error {
	var revoked []string
	err := k.Edit(ctx, "", func(r *trust.Record) (changed bool, _ error) {
		revoked, changed = edit(r)
		return changed, nil
	})
	if err == nil && len(revoked) > 0 {
		k.Live.Logger.Warn(msg, "revoked", revoked)
	}
	return err
}
