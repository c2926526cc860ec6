package wire

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
)

// FeatureJoinPolicy means that members understand the setting "join" of the membership policy.
const FeatureJoinPolicy cluster.Feature = "muster/join-policy"

// FeatureToken means that members connect only with a cluster token or the cluster's own certificate authority. A
// node supports it if it has a cluster token.
const FeatureToken cluster.Feature = "muster/token"

// FeatureRevocation means that members refuse the client certificates that the cluster has revoked.
const FeatureRevocation cluster.Feature = "muster/certificate-revocation"

// FeatureCertificateLimits means that members enforce a client certificate's renewal deadline, and don't grant root
// access to a certificate that names no user.
const FeatureCertificateLimits cluster.Feature = "muster/certificate-limits"

// FeatureTypedFormat means that members can read package typed's format 2. It duplicates a constant in that package so
// that every node can advertise it: callers of typed.New build their own Config and might forget to.
const FeatureTypedFormat cluster.Feature = "muster/typed-format-2"

// FeatureNodeRoles means that members support witnesses, read replicas and the "min-copies" policy setting.
var FeatureNodeRoles = cluster.Witness.Feature()

// FeatureRecoveryCommand means that the state machine understands the command that is appended to the log when a
// cluster is re-formed after a lost quorum. In muster's server, that command raises the revision.
const FeatureRecoveryCommand cluster.Feature = "muster/recovery-command"

// FeatureWitnessToken means that members understand witness tokens, whose holders may only act as a witness and receive
// none of the cluster's secrets.
const FeatureWitnessToken cluster.Feature = "muster/witness-token"

// FeatureVoterZones means that members understand the setting "voter-zones" of the membership policy.
const FeatureVoterZones cluster.Feature = "muster/voter-zones"

// SettingFeatures maps a setting of the membership policy to the feature that all members must support before it is
// set. Otherwise members on an earlier release would reject the setting while the others applied it.
var SettingFeatures = map[string]cluster.Feature{
	"join": FeatureJoinPolicy, "min-copies": FeatureNodeRoles, "voter-zones": FeatureVoterZones,
}

// LibraryFeatures lists the features that this build supports with any state machine. A
// new feature also gets a line in release.OfFeature.
var LibraryFeatures = cluster.Features{
	FeatureJoinPolicy, FeatureRevocation, FeatureTypedFormat, FeatureNodeRoles, FeatureRecoveryCommand, FeatureWitnessToken,
	FeatureCertificateLimits, FeatureVoterZones,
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

// FeaturesProtocol is the first protocol version in which a cluster can require features. Once a feature is required,
// members stop offering lower versions, which locks out earlier releases.
const FeaturesProtocol = 3

// Require asks a member to record a required feature in its data directory.
type Require struct {
	Feature cluster.Feature `json:"feature"`
}

// RequireReply is the response to [Require]. The member has durably recorded the feature.
type RequireReply struct{}

// Requirement is the content of a [Change] that makes the cluster require a feature.
type Requirement struct {
	Feature    cluster.Feature  `json:"feature"`
	RecordedBy []cluster.NodeID `json:"recorded_by"` // the members that have responded to Require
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
