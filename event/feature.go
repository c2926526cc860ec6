package event

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// FeatureRequired reports that the cluster refuses nodes without a feature from now on.
type FeatureRequired struct {
	Feature cluster.Feature `json:"feature"`
	Index   uint64          `json:"index"`
}

// Kind implements [Event].
func (FeatureRequired) Kind() string { return "feature_required" }

// Text implements [Event].
func (e FeatureRequired) Text() string {
	if v := e.Feature.AppVersion(); v > 0 {
		return fmt.Sprintf("the cluster now requires application version %d: no member can go back to a lower one", v)
	}
	return fmt.Sprintf("the cluster now requires the feature %q: no member can go back to a release without it", e.Feature)
}
