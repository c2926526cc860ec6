package keyring

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
)

// This file changes the cluster's list of client certificates.

// ListCertificate runs edit, which signs a client certificate and lists it in the cluster's replicated trust record.
// Unlike Edit, it combines concurrent calls into one change of that record.
func (k *Keeper) ListCertificate(ctx context.Context, edit trust.Edit) error {
	// Sync first, so that a missing quorum is reported as such.
	if err := k.Sync(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(k.Live.Context(), cancel)()
	select {
	case r := <-k.Keyring.Submit(ctx, edit):
		if r.Err == nil && r.Refusal != nil {
			return k.RefusedError(reasoncode.Invalid, r.Refusal.Error())
		}
		return r.Err
	case <-ctx.Done():
		// The outcome is unknown, because the edit may already have been proposed.
		return fmt.Errorf("%w: %w", live.ErrUnknownOutcome, ctx.Err())
	}
}

// commitCertificates replicates edit, a batch of queued ListCertificate edits, as one change.
func (k *Keeper) commitCertificates(edit trust.Edit) error {
	ctx, cancel := context.WithTimeout(k.Live.Context(), 3*member.CallTimeout)
	defer cancel()
	return k.Edit(ctx, "", edit)
}

// RevokeCertificates is like Edit for an edit that revokes client certificates. It refuses an edit that would end the
// last cluster token.
func (k *Keeper) RevokeCertificates(ctx context.Context, why string, edit trust.Edit) error {
	return k.Edit(ctx, why, trust.KeepingLastToken(edit, k.Keyring.Clock.Now()))
}

// RevokeAnonymous revokes the certificates and tokens that were issued to unauthenticated callers; see
// private.Authority.RevokeAnonymous.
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

// Review revokes the certificates of deleted users and, if authentication is enabled, the certificates and tokens that
// were obtained without the root role; see private.Authority.Review.
func (k *Keeper) Review(ctx context.Context, users func() trust.Users) error {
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
		// Let the state machine catch up first. The list of certificates may be ahead of it, and a user who was just
		// added would then look deleted.
		if _, stale = k.Cluster.ReadIndex(ctx); stale != nil {
			return nil, false
		}
		return r.Review(users(), k.Keyring.Clock.Now())
	})
	return cmp.Or(err, stale)
}

// RevokeUser revokes the certificates of a user; see private.Authority.RevokeUser.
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

// revokeAndLog commits an edit of the trust record, and logs the serial numbers and token IDs that it revoked.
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
