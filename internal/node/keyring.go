package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wait"
)

// This file keeps the keyring of a node with a token in step with its cluster; see package trust.

// keyringInterval is the time between two checks for tokens that have expired.
const keyringInterval = time.Second

// followKeyring adopts each new record of the cluster, and closes the connections that are no longer
// valid, until the node ends.
func (n *Node) followKeyring() {
	n.spawn(func() { n.cfg.Keyring.RunQueue(n.ctx, n.commitCertificates) })
	n.spawn(n.watchRevocations)
	own, warned := n.cfg.Keyring.Own().ID(), false
	for n.ctx.Err() == nil {
		seen := n.live.view.Load()
		_ = n.adoptKeyring(seen) // Why reports the error
		// Why doesn't report an invalid token, which is normal for a member that has joined with a short-lived one.
		if v := n.cfg.Keyring.Verdict(own); !warned && seen.InCluster() && (v == trust.Expired || v == trust.Revoked) {
			warned = true
			n.log.Warn("this member's token is no longer valid; the member keeps running, but needs a valid token to join again "+
				"after losing its disk", "token_id", own, "state", string(v))
		}
		n.tr.CloseOutdated()
		ctx, cancel := context.WithTimeout(n.ctx, keyringInterval)
		_ = n.wait(ctx, func(v *member.View) bool {
			return v.Membership.KeyringVersion != seen.Membership.KeyringVersion || v.TokenOnly != seen.TokenOnly
		})
		cancel()
	}
	if errors.Is(context.Cause(n.ctx), member.ErrRemoved) {
		// A removed member has no use for the cluster key. If this write fails, the next start repeats it.
		_ = n.cfg.Dir.ClearKeyring()
	}
}

// adoptKeyring updates and saves this node's keyring if the membership in v, or a committed entry, has a newer record
// of the authority.
func (n *Node) adoptKeyring(v *member.View) error {
	m := v.Membership
	if n.cfg.Keyring.Version() > 0 { // the first record takes effect together with the feature that it requires
		m = n.preview.withCommittedKeyring(m)
	}
	err := n.cfg.Keyring.Adopt(&m, func(s trust.Stored) error { return n.cfg.Dir.SaveKeyring(s) })
	if errors.Is(err, datadir.ErrFailed) {
		n.fail(err)
	}
	return err
}

// UpdateKeyring adopts the newest committed record that this node knows, if followKeyring has not done so yet.
func (n *Node) UpdateKeyring() {
	if v := n.live.view.Load(); n.preview.withCommittedKeyring(v.Membership).KeyringVersion > n.cfg.Keyring.Version() {
		_ = n.adoptKeyring(v) // Why reports the error
	}
}

// createAuthority makes sure that the cluster has an authority, and that this node has its newest
// record. If the cluster was founded without a token, it first waits until all members have one.
func (n *Node) createAuthority() {
	for {
		if n.wait(n.ctx, func(v *member.View) bool { return v.InCluster() && v.Status.Leader != 0 }) != nil {
			return
		}
		ctx, cancel := context.WithTimeout(n.ctx, 3*member.CallTimeout)
		done := n.tryCreateAuthority(ctx)
		cancel()
		pause := n.cfg.Heartbeat
		if !n.cfg.Keyring.Exclusive() || n.keyringWaits.Load() != nil {
			pause = n.electionTimeout()
		}
		if done || wait.Sleep(n.ctx, pause) != nil {
			return
		}
	}
}

// tryCreateAuthority is one attempt of createAuthority. It returns false if another is needed.
func (n *Node) tryCreateAuthority(ctx context.Context) (done bool) {
	keyring := n.cfg.Keyring
	if _, err := n.ReadIndex(ctx); err != nil {
		return false
	}
	v := n.live.view.Load()
	if v.Membership.KeyringVersion > 0 {
		// This member may not have recorded the feature yet, if a leader failed during the move.
		if n.recordFeature(ctx, v.Status.Self, wire.FeatureToken) != nil {
			return false
		}
		if n.adoptKeyring(v) != nil {
			n.keyringWaits.Store(new(diagnose.TokenUnknownLocked()))
			return true // only a restart with another token helps
		}
		keyring.SetUpToDate()
		n.keyringWaits.Store(nil)
		return true
	}
	var err error
	switch leads := ledTerm(v) > 0; {
	case !keyring.Exclusive():
		// Once a member has recorded the feature, it refuses nodes without its token. So every member
		// must first prove that it has the same token.
		if err = forEachMember(ctx, v, n.checkToken); err == nil && leads {
			err = n.Require(ctx, wire.FeatureToken)
		}
	case leads:
		// This node may have joined during the move. Creating the authority now would shut out
		// the members that have no token yet. A member that is down is ignored, so that a new cluster
		// gets its authority even if a founder has failed.
		err = forEachMember(ctx, v, n.checkNotTokenless)
	}
	if err != nil {
		n.keyringWaits.Store(new(diagnose.TokenPending(joinErrors(err))))
		return false
	}
	if keyring.Exclusive() {
		n.keyringWaits.Store(nil)
	}
	if ledTerm(v) > 0 {
		// If two leaders try this, the second change is refused.
		_, _ = n.Change(ctx, wire.Change{Keyring: &wire.KeyringUpdate{Version: 1, Sealed: keyring.First()}, Why: "the first authority"})
	}
	return false
}

// joinErrors returns the text of an error of forEachMember on one line.
func joinErrors(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// checkToken returns an error unless member m runs with the same token as this node.
func (n *Node) checkToken(ctx context.Context, m cluster.Member) error {
	supported, err := n.featuresOf(ctx, m)
	switch {
	case err != nil:
		return fmt.Errorf("member %s does not respond", m.Name)
	case !supported.Has(wire.FeatureToken):
		return fmt.Errorf("member %s runs without a token", m.Name)
	case m.ID == n.cfg.Self.NodeID:
		return nil
	}
	if _, _, err := n.tr.Call(transport.TokenOnly(ctx), m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}}); err != nil {
		return fmt.Errorf("member %s can't be reached with the token (%w)", m.Name, err)
	}
	return nil
}

// checkNotTokenless returns an error if member m responds, and runs without a token.
func (n *Node) checkNotTokenless(ctx context.Context, m cluster.Member) error {
	if _, err := n.featuresOf(ctx, m); transport.PeerLacksToken(err) {
		return fmt.Errorf("member %s runs without a token", m.Name)
	}
	return nil
}

// whyToken returns the reasons for Why that concern the node's token.
func (n *Node) whyToken() []event.Reason {
	keyring := n.cfg.Keyring
	if r := n.keyringWaits.Load(); r != nil && (r.Code != event.CodeTokenPending || keyring.Version() == 0) {
		return []event.Reason{*r}
	}
	if keyring != nil && keyring.Verdict(keyring.Own().ID()) == trust.Unknown {
		return []event.Reason{diagnose.TokenUnknown(keyring.Own().ID())}
	}
	return nil
}

// SyncKeyring waits until the cluster has an authority, and the keyring has every change that was
// committed before the call.
func (n *Node) SyncKeyring(ctx context.Context) error {
	// A script asks for its first certificate as soon as it has started the nodes. If the cluster is not
	// founded by then, ReadIndex returns the error.
	founding, cancel := context.WithTimeout(ctx, 2*n.electionTimeout())
	defer cancel()
	_ = n.wait(founding, (*member.View).InCluster)
	if _, err := n.ReadIndex(ctx); err != nil {
		return err
	}
	if why := n.whyToken(); !n.cfg.Keyring.Exclusive() && len(why) > 0 {
		return n.cfg.RefusedError(why[0].Code, why[0].Text+"; "+why[0].WayOut)
	}
	if err := n.wait(ctx, func(v *member.View) bool { return v.Membership.KeyringVersion > 0 }); err != nil {
		return fmt.Errorf("the cluster has no authority yet: %w", err)
	}
	if err := n.adoptKeyring(n.live.view.Load()); err != nil {
		return n.cfg.RefusedError(event.CodeTokenUnknown, err.Error())
	}
	return nil
}

// EditKeyring changes the cluster's record with edit, which may be called several times. An error
// of edit is returned as a refusal. The text why, if any, is logged if the record has changed.
func (n *Node) EditKeyring(ctx context.Context, why string, edit func(*trust.Record) (changed bool, err error)) error {
	var refusal error // of the last attempt
	var tried uint64  // the version of that attempt
	for {
		if err := n.SyncKeyring(ctx); err != nil {
			return err
		}
		if n.cfg.Keyring.Version() < tried {
			return refusal // the record is unchanged, so no concurrent change has caused the refusal
		}
		sealed, version, err := n.cfg.Keyring.Edit(edit)
		if err != nil {
			return n.cfg.RefusedError(event.CodeInvalid, err.Error())
		}
		if sealed == "" {
			return nil
		}
		_, err = n.Change(ctx, wire.Change{Keyring: &wire.KeyringUpdate{Version: version, Sealed: sealed}, Why: why})
		if errors.Is(err, ErrRefused) {
			refusal, tried = err, version
			continue // another change may have come first
		}
		if err == nil {
			if why != "" {
				n.log.Info(why)
			}
			_ = n.SyncKeyring(ctx) // the change is committed even if this fails
		}
		return err
	}
}

// RetireAuthority drops the previous authority of a rotation; see muster.Authority.Retire.
func (n *Node) RetireAuthority(ctx context.Context) error {
	return n.EditKeyring(ctx, "the previous authority was retired", func(r *trust.Record) (bool, error) {
		if !r.Retire() {
			return false, nil
		}
		if r.HasLastingToken() {
			return true, nil
		}
		// A member that has missed the rotation could not connect any more.
		err := forEachMember(ctx, n.live.view.Load(), func(ctx context.Context, m cluster.Member) error {
			return n.awaitIssuer(ctx, m, r.NewestIssuer())
		})
		return true, err
	})
}

// awaitIssuer waits until member m connects with the given issuer.
func (n *Node) awaitIssuer(ctx context.Context, m cluster.Member, issuer string) error {
	for m.ID != n.cfg.Self.NodeID {
		_, hello, err := n.tr.Call(ctx, m.PeerAddr, m.ID, wire.Request{Probe: &wire.Probe{}})
		if hello.Issuer == issuer {
			break
		}
		if err != nil || wait.Sleep(ctx, n.cfg.Heartbeat) != nil {
			return fmt.Errorf("member %s has not confirmed the new authority, and could not return without it; start or remove it", m.Name)
		}
	}
	return nil
}
