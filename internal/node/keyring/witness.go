package keyring

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/pki"
)

// This file manages witness tokens, each of which lets one witness join. Such a token becomes invalid when it is
// revoked, or when its witness is removed.

// hasEnded reports whether the witness that joined with token t has since been removed.
func hasEnded(v *member.View, t pki.TokenInfo) bool {
	_, removed := replica.TokenHolder(&v.Membership, t.ID)
	return removed
}

// witnessTokens returns the witness tokens that are not revoked, and whose witness has not been removed.
func (k *Keeper) witnessTokens(v *member.View) []pki.TokenInfo {
	return slices.DeleteFunc(k.Keyring.WitnessTokens(), func(t pki.TokenInfo) bool { return hasEnded(v, t) })
}

// Trust is like [trust.Keyring.Trust], but also shows the token of a removed witness as revoked.
func (k *Keeper) Trust() pki.Trust {
	out, v := k.Keyring.Trust(), k.Live.View()
	for i, t := range out.Tokens {
		out.Tokens[i].Revoked = t.Revoked || hasEnded(v, t)
	}
	return out
}

// CheckWitness returns an error if t is a witness token with which no node could join.
func (k *Keeper) CheckWitness(ctx context.Context, t trust.Token) error {
	if !t.IsWitnessToken() {
		return nil
	}
	if err := k.Sync(ctx); err != nil {
		return err
	}
	w, v := t.Witness(), k.Live.View()
	if w.Cluster != v.Status.Cluster {
		return k.RefusedError(reasoncode.Invalid, fmt.Sprintf("the token is for the cluster %q, not %q", w.Cluster, v.Status.Cluster))
	}
	for _, m := range v.Membership.Members {
		if m.Name == w.Name && m.NodeRole.StoresData() || m.Name != w.Name && strings.EqualFold(m.PeerAddr, w.Addr) {
			return k.RefusedError(reasoncode.Invalid, fmt.Sprintf("the member %s at %s has that name or address", m.Name, m.PeerAddr))
		}
	}
	return nil
}

// RevokeReplaced revokes obsolete witness tokens in r. A token is obsolete if its witness was removed, or if it is
// unused and has the same witness name or address as the new token t.
func (k *Keeper) RevokeReplaced(r *trust.Record, t trust.Token) {
	w, v := t.Witness(), k.Live.View()
	r.RevokeWitnessTokens(func(old pki.TokenInfo) bool {
		holder, removed := replica.TokenHolder(&v.Membership, old.ID)
		return removed || holder == 0 && old.ID != t.ID() && (old.Witness.Name == w.Name || old.Witness.Addr == w.Addr)
	})
}

// holdsSecrets reports whether m stores no data, but joined with a cluster token and so receives the cluster's secrets.
func holdsSecrets(m cluster.Member) bool { return !m.NodeRole.StoresData() && m.WitnessToken == "" }

// trackExposed records in [trust.Record.Exposed] which secrets witnesses have received, because those secrets stay
// valid after a witness is removed. It runs until the node stops, but acts only on the leader.
func (k *Keeper) trackExposed() {
	for k.Live.Wait(k.Live.Context(), func(v *member.View) bool {
		return live.LedTerm(v) > 0 && slices.ContainsFunc(v.Membership.Members, holdsSecrets)
	}) == nil {
		if _, all := k.Keyring.Exposed(); !all {
			ctx, cancel := context.WithTimeout(k.Live.Context(), 3*member.CallTimeout)
			_ = k.Edit(ctx, "", func(r *trust.Record) (bool, error) { // the loop retries after an error
				return slices.ContainsFunc(k.Live.View().Membership.Members, holdsSecrets) && r.MarkExposed(k.Keyring.Clock.Now()), nil
			})
			cancel()
		}
		if wait.Sleep(k.Live.Context(), k.Live.Heartbeat) != nil {
			return
		}
	}
}

// whyWitnesses returns a reason for each witness that holds the cluster's secrets, or can't vote because of its token.
func (k *Keeper) whyWitnesses() (out []event.Reason) {
	v := k.Live.View()
	if own := k.Keyring.Own(); own.IsWitnessToken() && v.InCluster() && v.Status.Leader == 0 {
		return []event.Reason{diagnose.WitnessNotDialled(own.Witness().Addr)}
	}
	for _, m := range v.Membership.Members {
		if holdsSecrets(m) {
			out = append(out, diagnose.About(m.ID, m.PeerAddr, diagnose.WitnessHasSecrets(m.Name, m.PeerAddr)))
		} else if m.WitnessToken != "" && k.Keyring.Verdict(m.WitnessToken) == trust.Revoked {
			out = append(out, diagnose.About(m.ID, m.PeerAddr, diagnose.WitnessTokenRevoked(m.Name)))
		}
	}
	if ids, _ := k.Keyring.Exposed(); len(ids) > 0 && !slices.ContainsFunc(v.Membership.Members, holdsSecrets) {
		out = append(out, diagnose.WitnessHadSecrets(ids))
	}
	for _, t := range k.Keyring.WitnessTokens() {
		if holder, _ := replica.TokenHolder(&v.Membership, t.ID); holder != 0 {
			continue
		}
		w, state := t.Witness, "a witness responds there; run `muster why` at it"
		if err := k.Transport.SpareError(w.Addr); err != nil {
			state = strings.TrimPrefix(err.Error(), w.Addr+": ")
		}
		reason := diagnose.WitnessNotJoined(w.Name, w.Addr, state, t.ID)
		for _, p := range k.Transport.Peers() {
			if m, _ := v.Membership.Member(p.ID); p.Connected && m.Name == w.Name {
				reason = diagnose.WitnessTokenUnused(w.Name, t.ID)
			}
		}
		out = append(out, diagnose.About(0, w.Addr, reason))
	}
	return out
}
