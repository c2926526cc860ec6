// Package keyring keeps a node's credentials in sync with its cluster.
//
// In a cluster that uses a token, a [Keeper] replicates the trust record, which lists the CAs, tokens and client
// certificates. Package trust implements the format and the cryptography. A [TLSMove] completes a cluster's switch from
// plain text to TLS.
package keyring

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/features"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/pki"
)

// Keeper keeps one node's copy of the trust record (the cluster's tokens and certificate authorities) up to date, and
// proposes changes to that record. Any goroutine may use it.
type Keeper struct {
	Live         *live.State
	Keyring      *trust.Keyring // nil without a token; then only Why may be called
	Cluster      features.Cluster
	Transport    Transport
	Features     *features.Gate
	Dir          Dir
	RefusedError func(code, reason string) error

	// WithCommitted returns the membership with the newest committed keyring, which may not be applied yet.
	WithCommitted func(replicated.Membership) replicated.Membership

	waits atomic.Pointer[event.Reason] // why the node can't use the cluster's authority yet, or nil
}

// Transport is the part of the node's transport that this package uses.
type Transport interface {
	Peers() []transport.PeerStatus
	Call(ctx context.Context, addr string, to cluster.NodeID, req wire.Request) (wire.Response, wire.Hello, error)
	CloseOutdated()
	SetWitnesses([]pki.TokenInfo)
	SpareError(addr string) error
}

// Dir keeps the keyring across restarts; see [datadir.Dir].
type Dir interface {
	SaveKeyring(any) error
	ClearKeyring() error
}

// checkInterval is the time between two checks for tokens that have expired.
const checkInterval = time.Second

// Start starts the goroutines that keep the keyring up to date until the node stops.
func (k *Keeper) Start() {
	if k.Keyring.Own().IsWitnessToken() { // it never gets a trust record
		return
	}
	k.Live.Go(k.follow)
	k.Live.Go(k.createAuthority)
	k.Live.Go(func() { k.Keyring.RunQueue(k.Live.Context(), k.commitCertificates) })
	k.Live.Go(k.trackExposed)
}

// follow updates this node's keyring whenever the cluster's tokens or certificates change, and closes the connections
// whose credentials are no longer valid. It runs until the node ends.
func (k *Keeper) follow() {
	own, warned := k.Keyring.Own().ID(), false
	for k.Live.Context().Err() == nil {
		seen := k.Live.View()
		_ = k.adopt(seen) // Why reports the error
		// Log an invalid token once. [Keeper.Why] doesn't report it, because it is normal for a member that joined with
		// a short-lived token.
		if v := k.Keyring.Verdict(own); !warned && seen.InCluster() && (v == trust.Expired || v == trust.Revoked) {
			warned = true
			k.Live.Logger.Warn("this member's token is no longer valid; the member keeps running, "+
				"but needs a valid token to join again after losing its disk", "token_id", own, "state", string(v))
		}
		k.Transport.SetWitnesses(k.witnessTokens(seen))
		// Close the connections that use a revoked or expired token, since credentials are checked only in the
		// handshake.
		k.Transport.CloseOutdated()
		_ = k.Live.WaitUpTo(k.Live.Context(), checkInterval, func(v *member.View) bool {
			return v.Membership.KeyringVersion != seen.Membership.KeyringVersion || v.TokenOnly != seen.TokenOnly ||
				len(v.Membership.Removed) != len(seen.Membership.Removed)
		})
	}
	if errors.Is(context.Cause(k.Live.Context()), member.ErrRemoved) {
		// A removed member has no use for the cluster key. If this write fails, the next start repeats it.
		_ = k.Dir.ClearKeyring()
	}
}

// adopt updates and saves this node's keyring if v or a committed log entry holds a newer version.
func (k *Keeper) adopt(v *member.View) error {
	m := v.Membership
	if k.Keyring.Version() > 0 { // the first record takes effect together with the feature that it requires
		m = k.WithCommitted(m)
	}
	err := k.Keyring.Adopt(&m, func(s trust.Stored) error { return k.Dir.SaveKeyring(s) })
	if errors.Is(err, datadir.ErrFailed) {
		k.Live.Stop(err)
	}
	return err
}

// Update brings this node's keyring up to the newest version known to be committed, without waiting for the background
// goroutine to do so.
func (k *Keeper) Update() {
	if v := k.Live.View(); k.WithCommitted(v.Membership).KeyringVersion > k.Keyring.Version() {
		_ = k.adopt(v) // Why reports the error
	}
}

// joinErrors formats a multi-line error from live.ForEachMember as a single line.
func joinErrors(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// Why returns diagnostics about the tokens of this node and of witnesses, and about a rotation of the authority.
func (k *Keeper) Why() []event.Reason {
	if k.Keyring == nil {
		return nil
	}
	return slices.Concat(k.whyOwnToken(), k.whyWitnesses(), k.whyRotation())
}

func (k *Keeper) whyOwnToken() []event.Reason {
	keyring := k.Keyring
	if r := k.waits.Load(); r != nil && (r.Code != reasoncode.TokenPending || keyring.Version() == 0) {
		return []event.Reason{*r}
	}
	if keyring.Verdict(keyring.Own().ID()) == trust.Unknown {
		return []event.Reason{diagnose.TokenUnknown(keyring.Own().ID())}
	}
	return nil
}

// Sync waits until the cluster has a certificate authority, and this node knows every change to tokens and certificates
// that was committed before the call.
func (k *Keeper) Sync(ctx context.Context) error {
	if k.Keyring.Own().IsWitnessToken() {
		return live.ErrWitness
	}
	// Wait briefly for the cluster to be founded, because scripts request a certificate right after starting the nodes.
	// If the wait times out, ReadIndex returns the error.
	_ = k.Live.WaitUpTo(ctx, 2*k.Live.ElectionTimeout, (*member.View).InCluster)
	if _, err := k.Cluster.ReadIndex(ctx); err != nil {
		return err
	}
	if why := k.whyOwnToken(); !k.Keyring.Exclusive() && len(why) > 0 {
		return k.RefusedError(why[0].Code, why[0].Text+"; "+why[0].WayOut)
	}
	if err := k.Live.Wait(ctx, func(v *member.View) bool { return v.Membership.KeyringVersion > 0 }); err != nil {
		return fmt.Errorf("the cluster has no authority yet: %w", err)
	}
	if err := k.adopt(k.Live.View()); err != nil {
		return k.RefusedError(reasoncode.TokenUnknown, err.Error())
	}
	return nil
}

// Edit applies the given function to the trust record (the cluster's tokens, authorities and certificates). The
// function may be called several times, and its error is returned as ErrRefused. If the record changes, the optional
// reason is logged.
func (k *Keeper) Edit(ctx context.Context, why string, edit func(*trust.Record) (changed bool, err error)) error {
	var refusal error // of the last attempt
	var tried uint64  // the version of that attempt
	for {
		if err := k.Sync(ctx); err != nil {
			return err
		}
		if k.Keyring.Version() < tried {
			return refusal // the record is unchanged, so no concurrent change has caused the refusal
		}
		// The change is a compare-and-swap of the whole keyring, based on its version. So it can't undo a concurrent
		// change, such as a revocation.
		sealed, version, err := k.Keyring.Edit(edit)
		if err != nil {
			return k.RefusedError(reasoncode.Invalid, err.Error())
		}
		if sealed == "" {
			return nil
		}
		_, err = k.Cluster.Change(ctx, wire.Change{Keyring: &wire.KeyringUpdate{Version: version, Sealed: sealed}, Why: why})
		if errors.Is(err, live.ErrRefused) {
			refusal, tried = err, version
			continue // another change may have come first
		}
		if err == nil {
			if why != "" {
				k.Live.Logger.Info(why)
			}
			_ = k.Sync(ctx) // the change is committed even if this fails
		}
		return err
	}
}

// AddToken makes t valid for the cluster. originOf checks the caller's credentials, and returns the origin to record
// with the token. It runs in the same atomic update that adds the token, so that the credentials can't be revoked in
// between. It is nil if the program itself adds the token.
func (k *Keeper) AddToken(ctx context.Context, t trust.Token, originOf func(*trust.Record) (pki.Origin, error)) error {
	if err := k.CheckWitness(ctx, t); err != nil {
		return err
	}
	return k.Edit(ctx, "the token "+t.ID()+" was added", func(r *trust.Record) (changed bool, err error) {
		var origin pki.Origin
		if originOf != nil {
			if origin, err = originOf(r); err != nil {
				return false, err
			}
		}
		k.RevokeReplaced(r, t)
		return r.AddToken(t, origin, k.Keyring.Clock.Now())
	})
}
