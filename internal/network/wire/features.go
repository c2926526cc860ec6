package wire

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// FeatureToken means that members connect only with a cluster token or the cluster's own certificate authority. It is a
// state, not a part of the baseline: a node supports it if it has a cluster token.
const FeatureToken cluster.Feature = "muster/token"

// These features belong to the baseline, so all members support them.
const (
	FeatureJoinPolicy      cluster.Feature = "muster/join-policy"
	FeatureRevocation      cluster.Feature = "muster/certificate-revocation"
	FeatureNodeRoles       cluster.Feature = "muster/node-roles"
	FeatureRecoveryCommand cluster.Feature = "muster/recovery-command"
	FeatureVoterZones      cluster.Feature = "muster/voter-zones"
)

// LibraryFeatures lists the library's features in the baseline. Every node announces all of them, because data
// directories may require them, and because release 0.6.0 takes a peer without them for an older one. Beside a peer
// without FeatureJoinPolicy, for example, it writes login tokens to the log in plain text.
//
// The list is complete. A new feature gets a cluster version instead; see package clusterversion.
var LibraryFeatures = cluster.Features{
	FeatureJoinPolicy, FeatureRevocation, "muster/typed-format-2", FeatureNodeRoles, FeatureRecoveryCommand,
	"muster/witness-token", "muster/certificate-limits", FeatureVoterZones,
}

// SettingFeatures maps a setting of the membership policy to the feature that the log must contain before the setting.
// Otherwise release 0.6.0 refuses the change when it applies the entry, and the members' policies differ.
var SettingFeatures = map[string]cluster.Feature{
	"join": FeatureJoinPolicy, "min-copies": FeatureNodeRoles, "voter-zones": FeatureVoterZones,
}

// RoleFeature is like [SettingFeatures] for a member with the given role. It returns "" for a data node.
func RoleFeature(role cluster.NodeRole) cluster.Feature {
	if role.MayLead() {
		return ""
	}
	return FeatureNodeRoles
}

// WithFeatures returns the union of have and the non-empty features in add. It doesn't modify have.
func WithFeatures(have cluster.Features, add ...cluster.Feature) cluster.Features {
	for _, f := range add {
		if f != "" && !have.Has(f) {
			have = append(slices.Clip(have), f)
		}
	}
	return have
}

// Describe returns the name of f for a message, such as `the feature "migration"` or
// `application version 3`.
func Describe(f cluster.Feature) string {
	if v := f.AppVersion(); v > 0 {
		return fmt.Sprintf("application version %d", v)
	}
	return fmt.Sprintf("the feature %q", f)
}

// Require asks a member to record a required feature in its data directory.
type Require struct {
	Feature cluster.Feature `json:"feature"`
}

// RequireReply is the response to [Require]. The member has durably recorded the feature.
type RequireReply struct{}

// Requirement is the content of a [Change] that makes the cluster require a feature.
type Requirement struct {
	Feature    cluster.Feature  `json:"feature"`
	RecordedBy []cluster.NodeID `json:"recorded_by"` // the members that are known to support it
}

// NewRequirement returns the requirement of a feature that all the given members are known to support.
func NewRequirement(f cluster.Feature, members []cluster.Member) *Requirement {
	r := &Requirement{Feature: f}
	for _, m := range members {
		r.RecordedBy = append(r.RecordedBy, m.ID)
	}
	return r
}

// KeyringUpdate is the content of a [Change] that replaces the trust record, which holds the cluster tokens and
// certificate authorities. It also makes the cluster require [FeatureToken].
type KeyringUpdate struct {
	Version uint64 `json:"version"` // refused unless it is one more than the current version
	Sealed  string `json:"sealed"`  // see package trust
}

// CodeNotRecorded is the code with which a [Requirement] is refused if a member is missing
// from RecordedBy.
const CodeNotRecorded = "feature_not_recorded"
