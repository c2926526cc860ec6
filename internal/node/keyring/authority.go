package keyring

import (
	"context"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// This file creates the first authority of a cluster, and retires the previous one after a rotation.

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
	// Catch up first. An old membership may lack the newest trust record, or a member that has no token.
	if _, err := k.Cluster.ReadIndex(ctx); err != nil {
		return false
	}
	v := k.Live.View()
	if v.Membership.KeyringVersion > 0 {
		// This member may not have recorded the feature yet, if a leader failed during the move.
		if k.Features.Record(ctx, v.Status.Self, wire.FeatureToken) != nil {
			return false
		}
		if k.adopt(v) != nil {
			k.waits.Store(new(diagnose.TokenUnknownLocked()))
			return true // only a restart with another token helps
		}
		// Only now is a token that is missing in the trust record known to be invalid, and not just newer than the
		// record.
		keyring.SetUpToDate()
		k.waits.Store(nil)
		return true
	}
	var err error
	switch leads := live.LedTerm(v) > 0; {
	case !keyring.Exclusive():
		// Once a member has recorded the feature, it refuses nodes without its token. So every member
		// must first prove that it has the same token.
		if err = live.ForEachMember(ctx, v, k.checkToken); err == nil && leads {
			err = k.Features.Require(ctx, wire.FeatureToken)
		}
	case leads:
		// This node may have joined during the move. Creating the authority now would shut out
		// the members that have no token yet. A member that is down is ignored, so that a new cluster
		// gets its authority even if a founder has failed.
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
		// If two leaders try this, the second change is refused.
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

// checkNotTokenless returns an error if member m responds, and runs without a token.
func (k *Keeper) checkNotTokenless(ctx context.Context, m cluster.Member) error {
	if _, err := k.Features.SupportedBy(ctx, m); transport.PeerLacksToken(err) {
		return fmt.Errorf("member %s runs without a cluster token", m.Name)
	}
	return nil
}

// RetireAuthority drops the old certificate authority after a rotation to a new one; see muster.Authority.Retire.
func (k *Keeper) RetireAuthority(ctx context.Context) error {
	return k.Edit(ctx, "the previous authority was retired", func(r *trust.Record) (bool, error) {
		if !r.Retire() {
			return false, nil
		}
		if r.HasLastingToken() {
			return true, nil
		}
		// A member that has missed the rotation could not connect any more.
		err := live.ForEachMember(ctx, k.Live.View(), func(ctx context.Context, m cluster.Member) error {
			return k.awaitIssuer(ctx, m, r.NewestIssuer())
		})
		return true, err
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
