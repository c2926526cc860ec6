package diagnose

import (
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/wording"
)

// whySettingsDiffer returns a reason for each setting whose value differs among the members that report it.
func whySettingsDiffer(s *State, seen map[cluster.NodeID]*reach.Report) (out []event.Reason) {
	members := map[string]map[string][]string{} // names, by setting and value
	for _, m := range s.MembersByName() {
		if seen[m.ID] == nil {
			continue
		}
		for flag, value := range seen[m.ID].Settings {
			if members[flag] == nil {
				members[flag] = map[string][]string{}
			}
			members[flag][value] = append(members[flag][value], m.Name)
		}
	}
	for _, flag := range slices.Sorted(maps.Keys(members)) {
		var values []string
		for _, value := range slices.Sorted(maps.Keys(members[flag])) {
			values = append(values, value+" on "+List(members[flag][value]))
		}
		if len(values) > 1 {
			setting := strings.Trim(wording.Expand("{"+flag+"}"), "{}") // a later release may report an unknown flag
			out = append(out, SettingsDiffer(setting, strings.Join(values, "; ")))
		}
	}
	return out
}
