package replicated

import (
	"slices"

	"github.com/musterhq/muster/cluster"
)

// AwaitsPromotion reports whether m is a learner that is waiting for an operator to request its promotion, or for the
// policy to need it.
func AwaitsPromotion(m cluster.Member) bool {
	return m.Role == cluster.Learner && m.Wanted != cluster.Voter
}

// MayBecome reports whether a member with the role r may restart with the role next, and keep its data directory.
// The only change allowed is that a member with data becomes a [cluster.DataNode].
func MayBecome(r, next cluster.NodeRole) bool {
	return r == next || next.MayLead() && r.Known() && r.StoresData()
}

// WithoutWitnesses returns the status with only the members that store data. It doesn't modify s.
func WithoutWitnesses(s *cluster.Status) *cluster.Status {
	noData := func(m cluster.MemberStatus) bool { return !m.NodeRole.StoresData() }
	if !slices.ContainsFunc(s.Members, noData) {
		return s
	}
	out := *s
	out.Members = slices.DeleteFunc(slices.Clone(s.Members), noData)
	return &out
}
