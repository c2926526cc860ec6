package backups

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/wait"
)

// configurations records the backup settings that each member was last started with, so that a restarted member can
// tell which settings the operator has changed.
type configurations struct {
	Members map[string]Settings `json:"members"` // by name, as of the member's last start
	Latest  Settings            `json:"latest"`  // each setting as it was last changed on any member
}

// retryConfiguration repeats tryConfiguration until it succeeds. The failure of the first attempt is not reported,
// because that attempt often comes before all members are up.
func (s *backups) retryConfiguration(ctx context.Context, settings Settings) {
	defer s.notSet.Store(nil)
	var pause time.Duration
	for {
		pause = wait.Backoff(pause, time.Second, 10*time.Second)
		if wait.Sleep(ctx, pause) != nil || s.Node.Ready(ctx) != nil {
			return
		}
		err := s.tryConfiguration(ctx, settings)
		if err == nil || ctx.Err() != nil {
			return
		}
		if s.notSet.Swap(new(errorText(err))) == nil {
			s.Log.Warn("the backup settings of the configuration are not applied yet", "err", err)
		}
	}
}

// tryConfiguration updates the cluster's backup settings from this member's configuration. It applies only the settings
// whose configured value has changed, so that a restart doesn't undo an operator's `muster backup set`.
func (s *backups) tryConfiguration(ctx context.Context, given Settings) error {
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	if _, err := s.Node.ReadIndex(ctx); err != nil {
		return err
	}
	var before, after backupRecord
	err := s.update(ctx, func(e *edit) error {
		members := s.Node.Status()
		before = *e.backupRecord
		self, _ := members.Known(s.Node.Glance().Self)
		p, err := e.configure(self.Name, given, members, s.Clock.Now())
		if err != nil {
			return err
		}
		after = *e.backupRecord
		return s.require(ctx, p)
	})
	if err != nil {
		return err
	}
	s.logChanges("configuration", &before, &after)
	if !after.On {
		s.Log.Warn("backups stay off after `muster backup off`; `muster backup set` switches them on")
	}
	return nil
}

// warnOfOverrides warns whenever a setting of the cluster begins to differ from this member's configuration.
func (s *backups) warnOfOverrides(ctx context.Context, given Settings) {
	var overrides setting.Overrides
	var checked Settings
	configured := given.normalized()
	for ctx.Err() == nil {
		st := s.current()
		if st.err != nil || st.Settings.Equal(checked) {
			s.awaitChange(ctx, st, wait.NoTimeout)
			continue
		}
		stored := st.Settings.normalized()
		for _, name := range append(configured.differences(stored), checked.differences(stored)...) {
			flag := "backup-" + strings.ReplaceAll(name, "_", "-")
			overrides.Resolve(s.Log, flag, configured.values().text(name), stored.values().text(name))
		}
		checked = st.Settings
	}
}

// configure records a member's startup configuration, and applies the backup settings that have changed in it. It
// returns the resulting settings.
func (r *backupRecord) configure(self string, given Settings, members *cluster.Status, now time.Time) (policy, error) {
	if r.Configurations == nil {
		r.Configurations = &configurations{Latest: r.inferConfiguration(given)}
	}
	r.Movable = false
	previous := r.Configurations.Latest
	changed := r.Configurations.update(self, given, members.Members)
	p, err := Change{given, applicable(changed, previous, given, r.Settings)}.apply(r.Settings)
	if err != nil || len(changed) == 0 {
		return p, err
	}
	on := r.On || slices.Contains(changed, "to") // only a new target overrides `muster backup off`
	r.set(p.Settings, len(given.Recipients) > 0 && slices.Contains(changed, "encrypt_to"), r.seriesFor(members), members, now)
	r.On = on
	r.Configuration, r.Configured = checksum(given), r.On && given.withDefaults().Equal(p.withDefaults())
	return p, nil
}

// update records the backup settings that this member was started with, and returns the names of those the operator has
// changed. In a rolling restart, only the first member to start with a new value reports a change. Restarting another
// member with its old configuration doesn't undo the change.
func (c *configurations) update(self string, given Settings, members []cluster.MemberStatus) []string {
	own, known := c.Members[self]
	if !known {
		own = c.Latest
		if slices.ContainsFunc(slices.Collect(maps.Values(c.Members)), given.Equal) {
			own = given // a new member that is configured like another
		}
	}
	recorded := c.Members
	c.Members = map[string]Settings{}
	for _, m := range members {
		c.Members[m.Name], known = recorded[m.Name]
		if !known {
			c.Members[m.Name] = c.Latest
		}
	}
	c.Members[self] = given

	latest := c.Latest.with(given, own.differences(given)...)
	changed := c.Latest.differences(latest)
	c.Latest = latest
	return changed
}

// applicable decides which changes to a member's backup configuration should be copied to the cluster, and returns
// those settings' names, never nil. It takes the names of the changed settings, the member's old and new
// configurations, and the cluster's current settings.
func applicable(changed []string, previous, given, current Settings) []string {
	names := []string{}
	moved := current.Location != previous.Location && current.Location != given.Location // by `muster backup set`
	if moved && slices.Contains(changed, "to") {
		names, moved = append(names, targetOptions...), false
	}
	overridden := previous.withDefaults().differences(current.withDefaults())
	for _, name := range changed {
		removed := given.values()[name] == ""
		switch {
		case moved && (slices.Contains(targetOptions, name) || current.IsDirectory() && strings.HasPrefix(name, "s3_")):
			// Skip this option. It belongs to the backup target in the member's configuration, and the cluster uses
			// another target.
		case removed && (slices.Contains(overridden, name) || defaultMayWeaken(name, current)):
		default:
			names = append(names, name)
		}
	}
	return names
}

// defaultMayWeaken reports whether resetting the named setting to its default could leave the backups less protected.
func defaultMayWeaken(name string, s Settings) bool {
	current, err := s.parse()
	reset, _ := s.with(Settings{}, name).parse()
	if err == nil && (name == "keep" || name == "grace") {
		return !reset.keep.Covers(current.keep) || reset.grace < current.grace
	}
	return slices.Contains(safeguards, name)
}

// checksum returns the hash of s that is stored in backupRecord.Configuration.
func checksum(s Settings) string {
	encoded, _ := json.Marshal(s) // can't fail for these types
	return fmt.Sprintf("%x", sha256.Sum256(encoded))
}

// inferConfiguration reconstructs the backup settings that were last applied from a member's configuration. r stores
// only their checksum, so it searches for a combination that matches. For each setting, it tries the given value, the
// cluster's current value, and no value.
func (r *backupRecord) inferConfiguration(given Settings) Settings {
	if r.Configuration == "" {
		return Settings{}
	}
	sources := []values{given.values(), r.Settings.values(), {}}
	all := maps.Clone(sources[0])
	maps.Copy(all, sources[1])
	guess := values{}
	var search func(names []string) bool
	search = func(names []string) bool {
		if len(names) == 0 {
			return checksum(guess.settings()) == r.Configuration
		}
		tried := map[string]bool{}
		for _, source := range sources {
			if value := source[names[0]]; !tried[value] {
				tried[value], guess[names[0]] = true, value
				if search(names[1:]) {
					return true
				}
			}
		}
		return false
	}
	if search(slices.Collect(maps.Keys(all))) {
		return guess.settings()
	}
	// No combination matches, so it is unknown which settings the operator changed. Assume that only the harmless ones
	// changed: those that can't lose or expose a backup. Omit them from the result, so that the caller applies them.
	harmless := []string{"every", "max_loss", "max_pending", "separate_directories"}
	if len(r.Settings.Recipients) == 0 {
		harmless = append(harmless, "encrypt_to")
	}
	if r.Settings.SSE == "" {
		harmless = append(harmless, "s3_sse", "s3_sse_key_id")
	}
	return given.with(Settings{}, harmless...)
}
