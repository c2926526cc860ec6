package trust

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/wording"
)

// This file replaces the cluster's certificate authority.
//
// Most clients read their authority only once, when they start. So each authority signs the next one, and the client
// port presents these cross-certificates, also after the earlier authorities were retired. A cross-certificate gives
// its signer no access: it lets a client that trusts the old authority verify the new one, and not the reverse.

// maxCross is the number of cross-certificates that may outlast a rotation. During the next rotation the client port
// then presents 10 certificates, which is the most that Java accepts by default.
const maxCross = 8

// crossChain returns the cross-certificates that lead from a to the earlier authorities, newest first.
func (a authority) crossChain() [][]byte {
	if a.Cross == nil {
		return nil
	}
	return append([][]byte{a.Cross}, a.Earlier...)
}

// Rotate adds a new certificate authority, which signs from now on. The previous authority signs the new one, so that
// clients that know only an earlier one still accept the cluster.
func (r *Record) Rotate() (bool, error) {
	// Do nothing if a rotation is in progress. A retry must not drop the previous CA: some members may have no other.
	if len(r.Authorities) > 1 {
		return false, nil
	}
	previous, err := r.Authorities[0].clientSigner()
	if err != nil {
		return false, err
	}
	next := newAuthority()
	if next.Cross, err = previous.sign(next.template(), must(next.clientSigner()).key.Public()); err != nil {
		return false, err
	}
	next.Earlier = r.Authorities[0].crossChain()
	r.Authorities = []authority{next, r.Authorities[0]}
	return true, nil
}

// unrenewed describes the valid client certificates whose newest renewal is from the previous authority.
func (r *Record) unrenewed(now time.Time) (clients []string) {
	if len(r.Authorities) < 2 {
		return nil
	}
	old := r.Authorities[1].Secret.id()
	for _, c := range r.Certificates {
		if c.Authority == old && c.valid(now) {
			clients = append(clients, fmt.Sprintf("%q (%s)", cmp.Or(c.User, proxyUnit), c.Serial))
		}
	}
	return clients
}

// checkRetire returns an error if the trust record shows that [Record.Retire] could lock a client out.
func (r *Record) checkRetire(now time.Time) error {
	const restart = "Renew all certificates, restart all clients with the new authority, and run `muster cert retire --force`"
	const maxNamed = 20
	switch clients := r.unrenewed(now); {
	case len(r.Authorities) < 2:
	case len(clients) > 0:
		if len(clients) > maxNamed {
			clients = append(clients[:maxNamed], fmt.Sprintf("and %d more", len(clients)-maxNamed))
		}
		return wording.Errorf("these clients have only a certificate of the old authority: %s. Run `muster cert renew` for each. "+
			"If a certificate is no longer used, let it expire, or run `muster cert revoke`",
			strings.Join(clients, ", "))
	case !r.OnlyListed && !r.Authorities[1].Listed:
		return wording.Errorf("release 0.3.0 may have issued certificates that the cluster doesn't list. " + restart)
	case len(r.Authorities[0].crossChain()) > maxCross:
		return wording.Errorf("running clients may still trust only one of the %d earlier authorities, "+
			"and members can't present a longer chain. "+restart, maxCross+1)
	}
	return nil
}

// Rotation reports whether the authority is being replaced, and how many client certificates await their renewal.
func (k *Keyring) Rotation() (unrenewed int, pending bool) {
	r := k.current.Load().record
	return len(r.unrenewed(k.Clock.Now())), len(r.Authorities) > 1
}

// CheckRetire returns the error with which [Record.Retire] would fail now. It can't tell whether clients have loaded
// their renewed certificates.
func (k *Keyring) CheckRetire() error { return k.current.Load().record.checkRetire(k.Clock.Now()) }

// Retire completes the rotation of the certificate authority: it drops the previous one. It fails if that could lock a
// client out.
func (r *Record) Retire(now time.Time) (bool, error) {
	if err := r.checkRetire(now); err != nil || len(r.Authorities) < 2 {
		return false, err
	}
	r.dropPrevious(now)
	return true, nil
}

// ForceRetire drops the previous authority, whichever clients depend on it. It also drops all cross-certificates: a
// thief of an earlier authority could pose as a member to clients that trust it, so these must not go on unnoticed.
func (r *Record) ForceRetire(now time.Time) (changed bool) {
	changed = len(r.Authorities) > 1 || r.Authorities[0].Cross != nil
	r.Authorities[0].Cross, r.Authorities[0].Earlier = nil, nil
	r.dropPrevious(now)
	return changed
}

// dropPrevious drops the previous authority, and the client certificates that have not been renewed under the new one.
func (r *Record) dropPrevious(now time.Time) {
	for _, a := range r.Authorities[1:] {
		r.Retired = append(slices.Clip(r.Retired), a.Secret.id())
	}
	r.Authorities = slices.Clip(r.Authorities[:1])
	newest := r.NewestIssuer()
	for i, c := range r.Certificates {
		// Let dropExpired remove the old CA's certificates, but keep the revoked ones if the new CA may have issued
		// unlisted certificates, as it does under release 0.3.0 and before a restore. An unlisted renewal of a revoked
		// certificate must still be refused.
		r.Certificates[i].Retired = c.Authority != newest && (c.Revoked == 0 || r.Authorities[0].allListed())
	}
	r.dropExpired(now)
}
