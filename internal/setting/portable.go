package setting

import (
	"maps"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
)

// Portable returns a copy of the policy edits in a form that the log accepts: a duration such as 7d becomes
// 168h. Other values, including invalid ones, are unchanged.
func Portable(edits map[string]string) map[string]string {
	edits = maps.Clone(edits)
	for key, value := range edits {
		edits[key] = portableValue(key, value)
	}
	return edits
}

func portableValue(key, value string) string {
	d, err := units.ParseDuration(value)
	if err != nil || units.IsGoDuration(value) {
		return value
	}
	var p cluster.Policy
	if p.Set(key, value) != nil || p.Get(key) == value { // the setting is no duration: a zone may be named 1d
		return value
	}
	return units.FormatDuration(d)
}
