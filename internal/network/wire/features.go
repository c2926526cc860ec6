package wire

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// FeatureJoinPolicy means that members understand the setting "join" of the membership policy.
const FeatureJoinPolicy cluster.Feature = "muster/join-policy"

// FeatureToken means that members connect only with a cluster token or the cluster's own certificate authority. A
// node supports it if it has a cluster token.
const FeatureToken cluster.Feature = "muster/token"

// FeatureRevocation means that members refuse the client certificates that the cluster has revoked.
const FeatureRevocation cluster.Feature = "muster/certificate-revocation"

// FeatureCertificateLimits means that members enforce the end of a client certificate, and give a certificate without
// a user no rights of root.
const FeatureCertificateLimits cluster.Feature = "muster/certificate-limits"

// FeatureTypedFormat is format 2 of package typed, which has the same constant. It is a feature of the library,
// because programs that call typed.New write their Config themselves.
const FeatureTypedFormat cluster.Feature = "muster/typed-format-2"

// FeatureNodeRoles means that members understand witnesses and read replicas, and the setting "min-copies" of the
// membership policy.
const FeatureNodeRoles cluster.Feature = "muster/node-roles"

// FeatureRecoveryCommand means that the state machine understands the command that was added to the log when the
// cluster was re-formed. That of muster's server raises the revision.
const FeatureRecoveryCommand cluster.Feature = "muster/recovery-command"

// FeatureWitnessToken means that members know witness tokens, and give their holders no secret and no other right.
const FeatureWitnessToken cluster.Feature = "muster/witness-token"

// FeatureVoterZones means that members understand the setting "voter-zones" of the membership policy.
const FeatureVoterZones cluster.Feature = "muster/voter-zones"

// SettingFeatures holds the feature that a setting of the membership policy needs, if any. An earlier release would
// refuse such a setting while this one applies it, and the memberships would differ.
var SettingFeatures = map[string]cluster.Feature{
	"join": FeatureJoinPolicy, "min-copies": FeatureNodeRoles, "voter-zones": FeatureVoterZones,
}

// LibraryFeatures lists the features that this build supports with any state machine. A
// new feature also gets a line in test/repo/formats_test.go.
var LibraryFeatures = cluster.Features{
	FeatureJoinPolicy, FeatureRevocation, FeatureTypedFormat, FeatureNodeRoles, FeatureRecoveryCommand, FeatureWitnessToken,
	FeatureCertificateLimits, FeatureVoterZones,
}

// Describe returns the name of f for a message, such as `the feature "migration"` or
// `application version 3`.
func Describe(f cluster.Feature) string {
	if v := f.AppVersion(); v > 0 {
		return fmt.Sprintf("application version %d", v)
	}
	return fmt.Sprintf("the feature %q", f)
}

// FeaturesProtocol is the first protocol version with required features. A member that
// requires a feature speaks no lower version, so that earlier releases refuse it.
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
