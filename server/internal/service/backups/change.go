package backups

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/wording"
)

// None is a special value for the encryption settings. It disables encryption when used as Settings.SSE or as the only
// element of Settings.Recipients. As Settings.SSEKeyID, it selects the S3 server's default key.
const None = "none"

// Groups of backup settings, listed by JSON field name.
var (
	// serverOptions are the settings for connecting to an S3 server.
	serverOptions = []string{"s3_endpoint", "s3_region", "s3_path_style", "s3_ca_file"}
	// targetOptions are the settings that describe one target, and don't apply to another.
	targetOptions = append([]string{"separate_directories"}, serverOptions...)
	// safeguards are the settings for retention and encryption. A request that omits one must not weaken it.
	safeguards = []string{"keep", "grace", "encrypt_to", "s3_sse", "s3_sse_key_id"}
)

// values maps the JSON name of each non-empty setting to its JSON value.
type values map[string]string

func (s Settings) values() values {
	var raw map[string]json.RawMessage
	encoded, _ := json.Marshal(s) // can't fail for these types
	_ = json.Unmarshal(encoded, &raw)
	v := values{}
	for name, value := range raw {
		if string(value) != `""` {
			v[name] = string(value)
		}
	}
	return v
}

func (v values) settings() (s Settings) {
	for name, value := range v {
		if value != "" {
			_ = json.Unmarshal(fmt.Appendf(nil, "{%q:%s}", name, value), &s) // the value comes from Settings
		}
	}
	return s
}

// text formats the value of the named setting for display.
func (v values) text(name string) string {
	return cmp.Or(strings.ReplaceAll(strings.Trim(v[name], "[]"), `"`, ""), None)
}

// differences returns the sorted names of the settings in which s and o differ.
func (s Settings) differences(o Settings) []string {
	a, b := s.values(), o.values()
	all := maps.Clone(a)
	maps.Copy(all, b)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return a[name] == b[name] })
}

// with returns a copy of s in which the named settings have their values from o.
func (s Settings) with(o Settings, names ...string) Settings {
	to, from := s.values(), o.values()
	for _, name := range names {
		to[name] = from[name]
	}
	return to.settings()
}

// Change is a request to change the backup settings.
type Change struct {
	Settings
	// Only lists the settings to change, by JSON name. An empty value resets a listed setting to its default; for
	// encryption, that means off. If Only is nil, all settings change, but empty retention and encryption settings keep
	// their current values.
	Only []string `json:"only,omitzero"`
}

// Apply applies c to the current backup settings and fills in defaults. It returns an error if the result is invalid.
func (c Change) Apply(current Settings) (Settings, error) {
	p, err := c.apply(current)
	return p.withDefaults(), err
}

func (c Change) apply(current Settings) (policy, error) {
	names, given := c.Only, c.values()
	if names == nil {
		names = slices.DeleteFunc(c.differences(current), func(name string) bool {
			return given[name] == "" && slices.Contains(safeguards, name)
		})
	}
	s := current.with(c.Settings, names...)

	// Clear the options that applied only to the previous target or kind of encryption.
	var obsolete []string
	if s.IsDirectory() {
		obsolete = append(obsolete, serverOptions...)
	} else {
		obsolete = append(obsolete, "separate_directories")
	}
	if s.SSE != current.SSE {
		obsolete = append(obsolete, "s3_sse_key_id")
	}
	s = s.with(Settings{}, slices.DeleteFunc(obsolete, func(name string) bool { return slices.Contains(names, name) })...)

	if s.Location != "" && s.IsDirectory() && s.SSE != "" && s.SSE == current.SSE {
		return policy{}, wording.Errorf("a directory has no server-side encryption; to end it, add --s3-sse %s "+
			"(in a member's configuration: {--backup-s3-sse} %[1]s)", None)
	}
	return s.parse()
}

// omitsKeys reports whether c replaces all backup settings, and in doing so drops all encryption keys.
func (c Change) omitsKeys(current Settings) bool {
	return c.Only == nil && len(c.Recipients) == 0 && len(current.Recipients) > 0
}

// hasAllLimits reports whether c sets Every, Keep, MaxLoss and MaxPending. `muster backup set` always sends all four.
func (c Change) hasAllLimits() bool {
	return c.Every != "" && c.Keep != "" && c.MaxLoss != "" && c.MaxPending != 0
}

// logChanges logs each backup setting that differs between before and after. by names the origin of the change.
func (s *backups) logChanges(by string, before, after *backupRecord) {
	old, current := before.Settings, after.Settings.withDefaults()
	if old.Location != "" {
		old = old.withDefaults()
	}
	for _, name := range old.differences(current) {
		s.Log.Info("backup setting changed",
			"setting", name, "old", old.values().text(name), "new", current.values().text(name), "by", by)
	}
	if before.On != after.On {
		s.Log.Info("backup setting changed", "setting", "on", "old", before.On, "new", after.On, "by", by)
	}
}
