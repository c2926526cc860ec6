package keyring

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// This file creates the first certificate authority of a cluster, and retires the previous one after a rotation.

// createAuthority makes sure that the cluster has a certificate authority, and that this node has the newest trust
// record (the cluster's tokens and authorities). If the cluster was founded without a cluster token, it first waits
// until all members have one.
func (k *Keeper) createAuthority() {
	for {
		if k.Live.Wait(k.Live.Context(), live.HasLeader) != nil {
			return
		}
		ctx, cancel := context.WithTimeout(k.Live.Context(), 3*member.CallTimeout)
		done := k.tryCreateAuthority(ctx)
		cancel()
		pause := k.Live.Heartbeat
		if !k.Keyring.Exclusive() || k.waits.Load() != nil {
			pause = k.Live.ElectionTimeout
		}
		if done || wait.Sleep(k.Live.Context(), pause) != nil {
			return
		}
	}
}

// tryCreateAuthority is one attempt of createAuthority. It returns false if another is needed.
func (k *Keeper) tryCreateAuthority(ctx context.Context) (done bool) {
	keyring := k.Keyring
	// Catch up first. An outdated membership may lack the newest tokens and authorities, or omit a member that has no
	// cluster token.
	if _, err := k.Cluster.ReadIndex(ctx); err != nil {
		return false
	}
	v := k.Live.View()
	if v.Membership.KeyringVersion > 0 {
		// Record on disk that the cluster uses tokens. This member may have missed that step if a leader failed while
		// the cluster was switching to a token.
		if k.Features.Record(ctx, v.Status.Self, wire.FeatureToken) != nil {
			return false
		}
		if k.adopt(v) != nil {
			k.waits.Store(new(diagnose.TokenUnknownLocked()))
			return true // only a restart with another token helps
		}
		// The keyring has caught up. Only from now on is an unknown token certainly invalid, rather than newly added.
		keyring.SetUpToDate()
		k.waits.Store(nil)
		return true
	}
	var err error
	switch leads := live.LedTerm(v) > 0; {
	case !keyring.Exclusive():
		// Before making tokens mandatory, check that all members have the same cluster token. Afterwards, members with
		// different tokens would refuse each other.
		if err = live.ForEachMember(ctx, v, k.checkToken); err == nil && leads {
			err = k.Features.Require(ctx, wire.FeatureToken)
		}
	case leads:
		// Check that no running member lacks a cluster token, because creating the certificate authority would shut it
		// out. Such members can exist if this node joined while the cluster was switching to a token. Members that are
		// down are ignored, so that a failed founder doesn't block a new cluster.
		err = live.ForEachMember(ctx, v, k.checkNotTokenless)
	}
	if err != nil {
		k.waits.Store(new(diagnose.TokenPending(joinErrors(err))))
		return false
	}
	if keyring.Exclusive() {
		k.waits.Store(nil)
	}
	if live.LedTerm(v) > 0 {
		// Propose version 1 of the keyring. If two leaders both do so, the second proposal is refused.
		first := &wire.KeyringUpdate{Version: 1, Sealed: keyring.First()}
		_, _ = k.Cluster.Change(ctx, wire.Change{Keyring: first, Why: "the first authority"})
	}
	return false
}

// checkToken returns an error unless member m runs with the same token as this node.
func (k *Keeper) checkToken(ctx context.Context, m cluster.Member) error {
	supported, err := k.Features.SupportedBy(ctx, m)
	switch {
	case err != nil:
		return fmt.Errorf("member %s does not respond", m.Name)
	case !supported.Has(wire.FeatureToken):
		return fmt.Errorf("member %s runs without a cluster token", m.Name)
	case m.ID == k.Live.Self:
		return nil
	}
	if _, _, err := k.Transport.Call(transport.TokenOnly(ctx), m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}}); err != nil {
		return fmt.Errorf("member %s can't be reached with the cluster token (%w)", m.Name, err)
	}
	return nil
}

// checkNotTokenless returns an error if member m runs without a cluster token. An unreachable member passes.
func (k *Keeper) checkNotTokenless(ctx context.Context, m cluster.Member) error {
	if _, err := k.Features.SupportedBy(ctx, m); transport.PeerLacksToken(err) {
		return fmt.Errorf("member %s runs without a cluster token", m.Name)
	}
	return nil
}

// RetireAuthority drops the old certificate authority after a rotation to a new one; see muster.Authority.Retire.
func (k *Keeper) RetireAuthority(ctx context.Context) error {
	return k.Edit(ctx, "the previous authority was retired", func(r *trust.Record) (bool, error) {
		if changed, err := r.Retire(k.Keyring.Clock.Now()); !changed || r.HasLastingToken() {
			return changed, err
		}
		return true, k.awaitIssuers(ctx, r.NewestIssuer())
	})
}

// ForceRetire drops the old certificate authority at once; see muster.Authority.ForceRetire.
func (k *Keeper) ForceRetire(ctx context.Context) error {
	return k.Edit(ctx, "the earlier authorities were ended by force", func(r *trust.Record) (bool, error) {
		changed := r.ForceRetire(k.Keyring.Clock.Now())
		if changed && !r.HasLastingToken() {
			// Give the running members a moment to learn of the new authority, but let no member delay its end further.
			ctx, cancel := context.WithTimeout(ctx, k.Live.ElectionTimeout)
			defer cancel()
			_ = k.awaitIssuers(ctx, r.NewestIssuer())
		}
		return changed, nil
	})
}

// whyRotation returns a reason while the cluster has two authorities.
func (k *Keeper) whyRotation() []event.Reason {
	switch unrenewed, pending := k.Keyring.Rotation(); {
	case unrenewed > 0:
		return []event.Reason{diagnose.RotationAwaitsRenewals(unrenewed)}
	case pending:
		return []event.Reason{diagnose.RotationAwaitsRetire()}
	}
	return nil
}

// awaitIssuers waits until every member uses the new certificate authority. A member that has missed the rotation could
// no longer connect after the old one is retired.
func (k *Keeper) awaitIssuers(ctx context.Context, issuer string) error {
	return live.ForEachMember(ctx, k.Live.View(), func(ctx context.Context, m cluster.Member) error {
		return k.awaitIssuer(ctx, m, issuer)
	})
}

// awaitIssuer waits until member m connects with a certificate of the given issuer.
func (k *Keeper) awaitIssuer(ctx context.Context, m cluster.Member, issuer string) error {
	for m.ID != k.Live.Self && m.WitnessToken == "" { // a witness token doesn't depend on the authority
		_, hello, err := k.Transport.Call(ctx, m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}})
		if hello.Issuer == issuer {
			break
		}
		if err != nil || wait.Sleep(ctx, k.Live.Heartbeat) != nil {
			return fmt.Errorf("member %s has not confirmed the new authority, and could not return without it; start or remove it",
				m.Name)
		}
	}
	return nil
}
