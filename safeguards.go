package muster

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/trust"
)

// Safeguards returns what a restored cluster must keep, as of the end of the readable log. It needs no cluster
// token. The result is zero if the directory has no readable membership.
func (r *Remains) Safeguards() cluster.Safeguards {
	all, state := r.read.Membership, r.read.State
	if len(all.Members) == 0 {
		return cluster.Safeguards{}
	}
	var stored trust.Stored
	_, _ = r.dir.LoadKeyring(&stored) // without the cluster key, Export passes the replicated form on
	// The keyring file is newer if the end of the log is lost.
	if stored.Cluster == all.ID && stored.Generation == all.Generation && stored.Version > all.KeyringVersion {
		all.Keyring = stored.Sealed
	}
	s := membership.Safeguards(&all)
	s.Keyring = stored.Export(&all, time.Now())
	if s.Keyring == "" && len(stored.Restored) > 0 && (state.Restored != nil || state.RestoredKeyring) {
		s.Keyring, s.OtherKeyrings = stored.Restored[0], stored.Restored[1:] // the node has not run since its restore
	}
	return s
}
