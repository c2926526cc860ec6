package recovery

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
)

var (
	// ErrZones is returned if the operator must specify which zones vote after the recovery, or has given invalid ones.
	ErrZones = errors.New("can't choose the zones that vote after the recovery")
	// ErrNotOutdated is returned by [Rejoin] if the node has not learned that its cluster was re-formed without it.
	ErrNotOutdated = errors.New("this node doesn't know of a re-formed cluster that has left it behind; " +
		"start it while it can reach that cluster, and try again if it stops")
)

// zonesOf returns the sorted zones of the members that satisfy the predicate.
func zonesOf(r *cluster.Inspection, counts func(cluster.Member) bool) (zones []string) {
	for _, m := range r.Members {
		if m.Zone != "" && counts(m) {
			zones = append(zones, m.Zone)
		}
	}
	slices.Sort(zones)
	return slices.Compact(zones)
}

// VoterZonesAfter returns the voter zones to use after recovering the cluster from the member r, or nil if the
// cluster has none. wanted is the operator's choice, if any. It returns an ErrConfig that is also [ErrZones] if wanted
// is invalid, or is required but not set.
//
// The cluster is assumed to span two regions: the current voter zones, and all other zones.
func VoterZonesAfter(r *cluster.Inspection, survivors []cluster.Member, wanted []string) ([]string, error) {
	mayVote := func(m cluster.Member) bool { return m.NodeRole.MayVote() || m.ID == r.ID }
	survives := func(m cluster.Member) bool {
		return m.ID == r.ID || slices.ContainsFunc(survivors, func(s cluster.Member) bool { return s.Name == m.Name })
	}
	alive := zonesOf(r, func(m cluster.Member) bool { return mayVote(m) && m.NodeRole.StoresData() && survives(m) })
	isStandby := func(m cluster.Member) bool { return mayVote(m) && !r.Policy.VotesIn(m.Zone) }
	switch {
	case len(r.Policy.VoterZones) == 0:
		return nil, nil
	case len(wanted) > 0:
		known := zonesOf(r, func(m cluster.Member) bool { return slices.Contains(wanted, m.Zone) })
		if len(known) == len(wanted) && slices.ContainsFunc(alive, cluster.Policy{VoterZones: wanted}.VotesIn) {
			return wanted, nil
		}
	case len(alive) == 0 && len(survivors) == 0:
		return nil, nil // the only member has no zone
	case len(alive) == 0:
	case !slices.ContainsFunc(alive, func(zone string) bool { return !r.Policy.VotesIn(zone) }):
		return r.Policy.VoterZones, nil
	// A survivor is outside the voter zones, so move the votes to the standby zones. If the caller listed the
	// survivors, each standby zone with data must have one; a zone without a survivor might belong to a third region.
	case len(survivors) == 0,
		slices.Equal(alive, zonesOf(r, func(m cluster.Member) bool { return isStandby(m) && m.NodeRole.StoresData() })):
		return zonesOf(r, isStandby), nil
	}
	return nil, fmt.Errorf("%w: %w: voter-zones is %q, the members are in %q, and the survivors in %q", member.ErrConfig, ErrZones,
		r.Policy.Get("voter-zones"), strings.Join(zonesOf(r, mayVote), ","), strings.Join(alive, ","))
}

// recoveryPolicy returns the policy settings to change when the cluster is re-formed, or nil if voter-zones is unset.
func recoveryPolicy(r *cluster.Inspection, opt Options) (map[string]string, error) {
	zones, err := VoterZonesAfter(r, opt.Survivors, opt.VoterZones)
	if err != nil || len(r.Policy.VoterZones) == 0 {
		return nil, err
	}
	edits := map[string]string{"voter-zones": strings.Join(zones, ",")}
	if len(opt.Survivors) > 0 {
		edits["paused"] = "" // a pause would leave the cluster with one voter
	}
	_, err = r.Policy.Edited(edits)
	return edits, err
}

// Rejoin implements muster.Rejoin. It keeps the state file and the cluster's secrets, so that the node still knows its
// cluster and can connect to it. Package repair joins the cluster when the node next starts.
func Rejoin(path string, opt Options) (kept string, err error) {
	dir, err := datadir.OpenDamaged(path, opt.FS)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	r, err := ReadRemains(dir)
	if err != nil {
		return "", err
	}
	r.Close()
	state := r.State
	kept = filepath.Join(dir.Path(), fmt.Sprint("before-generation-", state.Newer))
	switch {
	case state.Outdated == "":
		return "", ErrNotOutdated
	case state.Emptied:
		return kept, nil
	case state.Rejoins:
		return "", nil
	case !dir.Identity().Incarnation.IsZero(): // nothing was moved yet
		state.Hint = &r.Membership // the seeds may list no member of the re-formed cluster
		if err := dir.SaveState(state); err != nil {
			return "", err
		}
	}
	if err := dir.MoveData(kept); err != nil {
		return "", err
	}
	// Allow the node to rejoin only after all data has been moved, because rejoining discards whatever is left. If a
	// crash interrupts the move, the node must still refuse to start.
	state.Rejoins, state.Emptied = true, true
	return kept, dir.SaveState(state)
}
