package setting

import (
	"maps"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
)

// Portable returns a copy of the policy edits in a form that every release can parse: a duration such as 7d becomes
// 168h. Other values, including invalid ones, are unchanged.
func Portable(edits map[string]string) map[string]string {
	edits = maps.Clone(edits)
	for key, value := range edits {
		edits[key] = portableValue(key, value)
	}
	return edits
}

// PortableAssumptions rewrites the durations in a `muster plan` scenario, such as "fail n1, set dead-after=1d", so that
// every release can parse them. See [Portable].
func PortableAssumptions(text string) string {
	parts := strings.Split(text, ",")
	for i, part := range parts {
		before, value, _ := strings.Cut(part, "=")
		if key, ok := strings.CutPrefix(strings.TrimSpace(before), "set "); ok && value != "" {
			parts[i] = before + "=" + portableValue(strings.TrimSpace(key), value)
		}
	}
	return strings.Join(parts, ",")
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
