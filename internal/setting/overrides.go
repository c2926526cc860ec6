package setting

import (
	"cmp"
	"log/slog"

	"github.com/musterhq/muster/cluster"
)

// Overridden is the warning that a member logs if a setting stored in the cluster overrides its configuration.
const Overridden = "the cluster's setting overrides this member's configuration"

// Overrides logs a warning when a cluster setting overrides the member's configuration, once per change of the setting.
// The zero value is ready to use. It is not safe for concurrent use.
type Overrides struct {
	seen map[string]string // the stored value of each setting at the last call
}

// Resolve returns a setting's effective value. A stored value overrides the configured one, and Resolve warns if they
// differ. An empty string means unset.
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

// CheckPolicy warns about each configured setting that the stored policy overrides. For the effective policy, see
// [cluster.Policy.Or].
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
