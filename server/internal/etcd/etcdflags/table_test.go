package etcdflags

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/generated"
)

func TestListOfFlagsIsGenerated(t *testing.T) {
	var changed, unchanged, without, always, discovery []string
	for _, name := range Names() {
		quoted := "`--" + name + "`"
		switch text := effect(name); text {
		case "no effect":
			without = append(without, quoted)
		case "always on":
			always = append(always, quoted)
		case "for `--discovery-endpoints`, as in etcd":
			discovery = append(discovery, quoted)
		case quoted:
			unchanged = append(unchanged, quoted)
		default:
			changed = append(changed, fmt.Sprintf("| %s | %s |\n", quoted, text))
		}
	}
	lists := "\nThese flags have the same name and meaning in muster: " + strings.Join(unchanged, ", ") +
		".\n\nThese flags configure `--discovery-endpoints`, as in etcd: " + strings.Join(discovery, ", ") +
		".\n\nThese flags are always on, and muster warns if they are false: " + strings.Join(always, ", ") +
		".\n\nThese flags are accepted and have no effect: " + strings.Join(without, ", ") + ".\n"
	var wrapped string
	for line := range strings.Lines(lists) {
		wrapped += generated.Wrap("", "", line)
	}
	table := generated.Header("etcd", "`muster serve`") + strings.Join(changed, "")
	generated.Block(t, "docs/reference/etcd-flags.md", "flags", table+wrapped)
}
