package keyring

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/features"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// TLSMove completes the rolling switch of a cluster from plain text to TLS; see [transport.Move]. Each member stops
// accepting plain text once it has reached all other members with TLS. The Raft log is not involved.
type TLSMove struct {
	Live      *live.State
	Keyring   *trust.Keyring // nil without a token
	Cluster   features.Cluster
	Transport Transport
	Member    Member
	UsesTLS   bool            // [transport.Config.TLS] is set
	Move      *transport.Move // nil unless the node has started during a move

	waits atomic.Pointer[event.Reason] // why the move has not ended, or nil
}

// Member saves this node's TLS mode in its data directory.
type Member interface {
	// RecordPeerMode saves in the data directory whether peers use plain text or TLS, and reports whether that
	// succeeded.
	RecordPeerMode(member.PeerMode) bool
}

// Active reports whether the node has TLS for its peers, but still accepts plain text.
func (t *TLSMove) Active() bool { return t.Move.Active() && !t.tokenOnly() }

// tokenOnly reports whether the node accepts only peers with a token.
func (t *TLSMove) tokenOnly() bool { return t.Keyring != nil && t.Keyring.Exclusive() }

// Run records on disk whether the member uses plain text or TLS. If the cluster is switching to TLS, Run then waits
// until every member is reachable over TLS, and stops accepting plain text.
func (t *TLSMove) Run() {
	if t.tokenOnly() || t.UsesTLS && !t.Active() {
		if t.Live.Wait(t.Live.Context(), (*member.View).InCluster) == nil {
			t.Member.RecordPeerMode(member.TLSPeers)
		}
		return
	}
	if t.Active() {
		t.Live.Logger.Warn("the cluster is moving to TLS: this member also accepts plain text until all members have TLS")
	}
	// Record plain-text mode only after seeing a leader, which proves that the cluster really uses plain text.
	// Otherwise, accidentally starting a TLS cluster's member without TLS would make it accept plain text on its next
	// start.
	if t.Live.Wait(t.Live.Context(), live.HasLeader) != nil ||
		!t.Member.RecordPeerMode(member.PlainPeers) || !t.UsesTLS {
		return
	}
	for !t.tokenOnly() && !t.allHaveTLS() {
		if wait.Sleep(t.Live.Context(), t.Live.ElectionTimeout/2) != nil {
			return
		}
	}
	// Save the TLS-only mode before enforcing it, so that a restart can't accept plain text that was refused before.
	if t.Member.RecordPeerMode(member.TLSPeers) {
		t.Move.End()
		t.Transport.CloseOutdated()
		t.Live.Logger.Info("the move to TLS has ended: this member refuses plain text from now on")
	}
}

// allHaveTLS reports whether this node reaches every member with TLS. If not, it stores the reason for Why.
func (t *TLSMove) allHaveTLS() bool {
	ctx, cancel := context.WithTimeout(t.Live.Context(), 2*member.CallTimeout)
	defer cancel()
	// Catch up first, because a lagging member may not know of a new member that uses plain text.
	if _, err := t.Cluster.ReadIndex(ctx); err != nil {
		return false
	}
	// Plain text is refused only after some member has seen all use TLS. So if any member already refuses it,
	// there is no need to wait for members that are down.
	v := t.Live.View()
	ended := slices.ContainsFunc(v.Membership.Members, func(m cluster.Member) bool { return t.Move.RefusesPlain(m.PeerAddr) })
	err := live.ForEachMember(ctx, v, func(ctx context.Context, m cluster.Member) error { return t.checkTLS(ctx, m, ended) })
	if err != nil {
		t.waits.Store(new(diagnose.TLSPending(joinErrors(err))))
	}
	return err == nil
}

// checkTLS returns an error unless member m and this node accept each other's certificates. If
// mayBeDown is set, it also returns nil if m doesn't respond.
func (t *TLSMove) checkTLS(ctx context.Context, m cluster.Member, mayBeDown bool) error {
	if m.ID == t.Live.Self {
		return nil
	}
	probe := wire.Request{Probe: &wire.Probe{}}
	switch _, hello, err := t.Transport.Call(ctx, m.PeerAddr, m.ID, probe); {
	case err != nil && mayBeDown:
		return nil
	case err != nil:
		return fmt.Errorf("member %s does not respond", m.Name)
	case !hello.TLS:
		return fmt.Errorf("member %s runs without TLS", m.Name)
	}
	// Call again with TLS only, because the first call may have used plain text. If the certificates don't match,
	// refusing plain text would cut m off.
	if _, _, err := t.Transport.Call(transport.TLSOnly(ctx), m.PeerAddr, m.ID, probe); err != nil {
		return fmt.Errorf("member %s can't be reached with TLS (%w)", m.Name, err)
	}
	return nil
}

// Why explains why the switch from plain text to TLS is not complete, if there is a known reason.
func (t *TLSMove) Why() []event.Reason {
	if r := t.waits.Load(); r != nil && t.Active() {
		return []event.Reason{*r}
	}
	return nil
}
