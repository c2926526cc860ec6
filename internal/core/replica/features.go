package replica

import (
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// checkRequirement refuses a change that makes a feature required, unless every current member has recorded that
// feature in its data directory. This catches a member that joined after the others were asked to record the feature,
// and whose release may lack it.
func checkRequirement(m *replicated.Membership, c wire.Change) (code, why string) {
	if len(c.Steps)+len(c.Policy) > 0 || c.Keyring != nil {
		return reasoncode.Invalid, "a change that requires a feature can't change anything else"
	}
	// Every member must support the feature, including learners, because they apply the same commands as voters.
	for _, mem := range m.Members {
		if !slices.Contains(c.Require.RecordedBy, mem.ID) {
			return wire.CodeNotRecorded, fmt.Sprintf("member %s has not recorded the feature %q", mem.Name, c.Require.Feature)
		}
	}
	return "", ""
}

// missingFeature returns a feature of the baseline that the log must contain before c, or "" if m has all of them; see
// [wire.SettingFeatures]. All members support such a feature, so the leader requires it without asking them.
func missingFeature(m *replicated.Membership, c wire.Change) cluster.Feature {
	var needed cluster.Features
	for _, key := range slices.Sorted(maps.Keys(c.Policy)) { // order-free: sorted
		needed = wire.WithFeatures(needed, wire.SettingFeatures[key])
	}
	for _, s := range c.Steps {
		if s.Op == wire.OpAdd {
			needed = wire.WithFeatures(needed, wire.RoleFeature(s.Member.NodeRole))
		}
	}
	if missing := needed.Without(m.Features); len(missing) > 0 {
		return missing[0]
	}
	return ""
}

// checkKeyring refuses a change of the cluster's tokens and certificate authorities unless it is based on their current
// version. An outdated change would undo those made meanwhile, such as a revocation.
func checkKeyring(m *replicated.Membership, c wire.Change) (code, why string) {
	switch {
	case len(c.Steps)+len(c.Policy) > 0:
		return reasoncode.Invalid, "a change of the tokens or the authority can't change anything else"
	case c.Keyring.Version != m.KeyringVersion+1:
		return reasoncode.Invalid, "the tokens or the authority were changed at the same time"
	}
	return "", ""
}

// applyRequirement adds f to the features that the cluster requires.
func (r *Replica) applyRequirement(index uint64, f cluster.Feature) {
	if m := &r.membership; !m.Features.Has(f) {
		m.Features = append(slices.Clip(m.Features), f)
		r.eventAt(index, event.FeatureRequired{Feature: f, Index: index})
	}
}
