package etcdflags

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/server/internal/config"
)

// FileKeys returns the names that only etcd's configuration file has at its top level.
func FileKeys() []string { return slices.Sorted(maps.Keys(sections)) }

// sections maps each section of etcd's configuration file to the prefix of its flags.
var sections = map[string]string{
	"client-transport-security": "", "peer-transport-security": "peer-",
	"socket-options": "socket-", "discovery-config": "discovery-", "discovery-config.client": "discovery-",
	"discovery-config.client.secure": "discovery-", "discovery-config.client.auth": "discovery-",
}

// otherNames maps configuration file keys to flag names that don't follow the usual pattern of section prefix plus key.
var otherNames = map[string]string{
	"client-transport-security.allowed-hostname": "client-cert-allowed-hostname",
	"client-transport-security.allowed-cn":       "client-cert-allowed-cn",
	"discovery-config.client.auth.username":      "discovery-user",
	"peer-transport-security.allowed-hostname":   "peer-cert-allowed-hostname",
	"peer-transport-security.allowed-cn":         "peer-cert-allowed-cn",
}

// readFile reads etcd's configuration file: YAML with flags as keys, some of them in
// sections. Like etcd, it ignores unknown keys, but a note lists them.
func (t *translator) readFile(path string) {
	top, err := config.ReadYAML(path, func(doubt error) { t.note("--config-file %v", doubt) })
	if err != nil {
		t.errorf("--config-file: %w", err)
		return
	}
	if top == nil {
		return
	}
	f := &file{translator: t, path: path}
	f.section("", top)
	if len(f.unknown) > 0 {
		t.note("--config-file %s has keys that etcd doesn't have; they were ignored: %s", path, strings.Join(f.unknown, ", "))
	}
}

type file struct {
	*translator
	path    string
	unknown []string // keys
}

// section reads the keys of the named section. The name "" means the top level.
func (f *file) section(name string, n *yaml.Node) {
	if config.IsNull(n) {
		return
	}
	if n.Kind != yaml.MappingNode {
		f.fail(n, "%swant lines of `key: value`", strings.TrimPrefix(name+": ", ": "))
		return
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, v := n.Content[i], n.Content[i+1]
		path := strings.TrimPrefix(name+"."+strings.ToLower(key.Value), ".")
		if _, isSection := sections[path]; isSection {
			f.section(path, v)
			continue
		}
		flag := cmp.Or(otherNames[path], sections[name]+strings.TrimPrefix(strings.ToLower(key.Value), "experimental-"))
		text, ok := config.Scalar(v)
		switch {
		case !slices.Contains(Names(), flag):
			f.unknown = append(f.unknown, fmt.Sprintf("%s (line %d%s)", path, key.Line, suggest(name, key.Value)))
		case !ok:
			f.fail(v, "%s: want a value or a list of values", path)
		case !config.IsNull(v):
			if f.isBool(flag) {
				text = config.NormalizeBool(text)
			}
			// Helm writes large integers as 8.589934592e+09.
			if n, err := strconv.ParseFloat(text, 64); v.Tag == "!!float" && err == nil && n == math.Trunc(n) && isNumber(flag) {
				text = strconv.FormatFloat(n, 'f', 0, 64)
			}
			f.given[flag] = text
			f.sources[flag] = fmt.Sprintf("%s:%d", f.path, key.Line)
		}
	}
}

// isNumber reports whether a flag may have a number as its value, as opposed to a name.
func isNumber(flag string) bool {
	return slices.Contains(sameFlags, flag) && flag != "distributed-tracing-instance-id"
}

// suggest returns a hint if an unknown key looks like a mistyped key of the section.
func suggest(section, key string) string {
	var known []string
	for _, name := range Names() {
		if k, ok := strings.CutPrefix(name, sections[section]); ok {
			known = append(known, k)
		}
	}
	if similar := config.Closest(key, known); similar != "" {
		return "; did you mean " + similar + "?"
	}
	return ""
}

func (f *file) fail(n *yaml.Node, format string, args ...any) {
	f.errorf("--config-file %s:%d: %s", f.path, n.Line, fmt.Sprintf(format, args...))
}
