package replicated

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// IsRemote reports whether m is a learner outside p.VoterZones. Such a member stores all data and serves its own
// clients, but requests to the voters don't wait for it.
func IsRemote(p cluster.Policy, m cluster.Member) bool {
	return m.Role == cluster.Learner && !p.VotesIn(m.Zone)
}

// InOtherRegion reports whether the zone is outside the region of s.Self. The zones in [cluster.Policy.VoterZones] form
// one region, and the remaining zones form the other. Without VoterZones there is only one region.
func InOtherRegion(s *cluster.Status, zone string) bool {
	return s.Policy.VotesIn(zone) != s.Policy.VotesIn(s.Self.Zone)
}

// LagsLess reports whether l is a smaller lag than o. Any lag is less than nil, and a known lag is less than an unknown
// one.
func LagsLess(l, o *cluster.Lag) bool {
	switch {
	case l == nil || o == nil:
		return l != nil
	case l.Unknown != o.Unknown:
		return o.Unknown
	}
	return l.Seconds < o.Seconds
}

// Zones returns the zones of the members that have a Lag, sorted by name.
func Zones(members []cluster.MemberStatus) (zones []cluster.ZoneStatus) {
	least := map[string]*cluster.Lag{}
	for _, m := range members {
		if LagsLess(m.Lag, least[m.Zone]) {
			least[m.Zone] = m.Lag
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(least)) {
		votes := slices.ContainsFunc(members, func(m cluster.MemberStatus) bool {
			return m.Zone == zone && m.Role == cluster.Voter && m.NodeRole.StoresData()
		})
		zones = append(zones, cluster.ZoneStatus{Zone: zone, Standby: !votes, Lag: *least[zone]})
	}
	return zones
}
