package member

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// ErrUnsupported means that the data directory requires a feature that this program lacks.
var ErrUnsupported = errors.New("the cluster requires a feature that this program does not support")

// unsupported is an ErrUnsupported with a text of its own.
type unsupported string

func (e unsupported) Error() string { return string(e) }

func (unsupported) Unwrap() error { return ErrUnsupported }

// isMember reports whether the node has founded or joined a cluster.
func (s *State) isMember() bool { return s.Stage == wire.InCluster && s.Restored == nil }

// TokenOnly reports whether a node with a cluster token must refuse nodes without one. It is false only while an
// existing cluster is switching to a token, and some members may not have it yet.
func (s *State) TokenOnly() bool { return !s.isMember() || s.Features.Has(wire.FeatureToken) }

// Format returns the format version of the state file. It is 3 if Restored.Safeguards is set, because release 0.6.0
// would drop them, and begin with another membership than the other founders.
func (s State) Format() int {
	if s.Restored != nil && s.Restored.Safeguards {
		return 3
	}
	return 2
}

// addBaseline sets the fields of s that release 0.6.0 needs after a downgrade.
//
// FeatureVoterZones has two effects. Release 0.6.0 tells the other members of a lost region about a recovery only if
// it finds that feature here. And releases before 0.5.0 lack it, so they refuse the directory, which they would misread.
func (s *State) addBaseline() {
	s.ApprovalByDefault, s.Features = true, wire.WithFeatures(s.Features, wire.FeatureVoterZones)
}

func (s *State) hasBaseline() bool {
	return s.ApprovalByDefault && s.Features.Has(wire.FeatureVoterZones)
}

// CheckFeatures returns [ErrUnsupported] if a required feature is not supported. It must be
// called before the state machine is opened.
func (s *State) CheckFeatures(supported cluster.Features) error {
	if required, own := s.Features.AppVersion(), supported.AppVersion(); own < required {
		return unsupported(fmt.Sprintf("the cluster requires application version %d, but this member's program has version %d; "+
			"upgrade the program", required, own))
	}
	if missing := s.Features.Without(supported); len(missing) > 0 {
		if missing.Has(wire.FeatureToken) {
			return unsupported(wording.Expand("the cluster is protected by a cluster token, " +
				"and this member was started without one; set {--token-file}"))
		}
		if clusterversion.Of(missing) > clusterversion.Baseline && clusterversion.Of(supported) == clusterversion.Baseline {
			return unsupported("only muster's server can open this directory; to restore a snapshot for a program with " +
				"package kv, give `muster restore` a --bump-revision")
		}
		return fmt.Errorf("%w: %q; start the release that the other members run", ErrUnsupported, missing[0])
	}
	return nil
}

// RecordFeature durably records that the cluster requires f. From then on, this member
// refuses nodes without f, and a program without f refuses this data directory.
func (m *Member) RecordFeature(f cluster.Feature) wire.Response {
	if !m.cfg.Features.Has(f) {
		reason := "this program does not support it"
		if f.AppVersion() > 0 {
			reason = fmt.Sprintf("its program has version %d", m.cfg.Features.AppVersion())
		}
		return wire.Response{Nack: &wire.Nack{Code: string(wire.RefusedFeature), Reason: reason}}
	}
	if !m.state.Features.Has(f) {
		next := m.state
		next.Features = wire.WithFeatures(next.Features, f)
		// Save before responding, because the feature may be used once all members have responded. From then on, an
		// older program must refuse this data directory: it would apply the new commands differently.
		if m.failed || !m.save(next) {
			return wire.Response{Nack: stoppingNack()}
		}
		m.publish()
	}
	return wire.Response{Require: &wire.RequireReply{}}
}

// handleRequire handles a peer's request to record a required feature on disk.
func (m *Member) handleRequire(peer wire.Hello, r wire.Require) wire.Response {
	if !m.InCluster() || peer.ClusterID != m.state.ClusterID {
		return NotMemberResponse()
	}
	// Also accept the leader. If this member is lagging, its member list may not include the leader yet.
	if !m.view.Lists(peer) && peer.Self.NodeID != m.view.Status.Leader {
		return wire.Response{Nack: &wire.Nack{Code: "not_a_member", Reason: wire.NotListed}}
	}
	return m.RecordFeature(r.Feature)
}

// checkFeatures returns a refusal code and an explanation if the peer lacks a required
// feature.
func (v *View) checkFeatures(peer wire.Hello) (wire.RefusalCode, string) {
	if required, has := v.required.AppVersion(), peer.Features.AppVersion(); has < required {
		return wire.RefusedFeature, fmt.Sprintf("the cluster requires application version %d, but the program of %s has version %d",
			required, peer.Self.Name, has)
	}
	missing := v.required.Without(peer.Features)
	if len(missing) == 0 {
		return "", ""
	}
	return wire.RefusedFeature, fmt.Sprintf("the cluster requires the feature %q, which the release of %s does not support",
		missing[0], peer.Self.Name)
}
