package service

import (
	"slices"

	"github.com/musterhq/muster/cluster"
)

// Releases announce no feature for the abilities below, so a feature of the same release stands for them. It is one of
// the library's, because a program that embeds the server can't announce those by itself.
const (
	// Release03 stands for hashed login tokens.
	Release03 cluster.Feature = "muster/join-policy"
	// Release04 stands for [ServingRequest], and merged backups with a grace period.
	Release04 cluster.Feature = "muster/node-roles"
	// Release05 stands for holds that outlast a change of the backup target.
	Release05 cluster.Feature = "muster/voter-zones"
)

// AnyLacks reports whether one of the members is connected, and has not announced f.
func AnyLacks(st *cluster.Status, f cluster.Feature, members ...cluster.MemberStatus) bool {
	return slices.ContainsFunc(members, func(m cluster.MemberStatus) bool { return m.Connected && !st.Supported[m.ID].Has(f) })
}

// AllSupport reports whether all the members are known to support f. For a member that is not connected, that is known
// only if the cluster guarantees f.
func AllSupport(st *cluster.Status, f cluster.Feature, members ...cluster.MemberStatus) bool {
	return st.Guarantees(f) || !slices.ContainsFunc(members, func(m cluster.MemberStatus) bool { return !st.Supported[m.ID].Has(f) })
}
