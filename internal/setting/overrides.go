package setting

import (
	"cmp"
	"log/slog"

	"github.com/musterhq/muster/cluster"
)

// Overridden is the warning that a member logs if a setting stored in the cluster overrides its configuration.
const Overridden = "the cluster's setting overrides this member's configuration"

// Overrides warns of the settings in which a cluster overrides a member's configuration, once for each
// change. The zero value is ready for use. It is not safe for concurrent use.
type Overrides struct {
	seen map[string]string // the stored value of each setting at the last call
}

// Resolve returns the value of a setting that is in effect, and warns if that is not the configured value.
// An empty value means that the setting is not configured, or not stored.
func (o *Overrides) Resolve(log *slog.Logger, name, configured, stored string) string {
	if configured == "" {
		return stored
	}
	if stored != "" && stored != configured && stored != o.seen[name] {
		log.Warn(Overridden, "setting", name, "cluster", stored, "configuration", configured)
	}
	if o.seen == nil {
		o.seen = map[string]string{}
	}
	o.seen[name] = stored
	return cmp.Or(stored, configured)
}

// CheckPolicy warns of each overridden setting of a policy. [cluster.Policy.Or] returns the policy that is in effect.
func (o *Overrides) CheckPolicy(log *slog.Logger, configured, stored *cluster.Policy) {
	for _, key := range cluster.PolicyKeys() {
		switch value := configured.Get(key); {
		case value != "":
			o.Resolve(log, key, value, stored.Get(key))
		case key == "target-voters" && configured.AllVote:
			o.Resolve(log, key, "all members", stored.Get(key))
		case key == "join" && configured.ListedOnly:
			o.Resolve(log, key, string(cluster.JoinApproved), stored.Get(key))
		}
	}
}
