package prefixes

import (
	"fmt"
	"math"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/service"
)

// Anybody may read reasons and metrics, so they name no prefix while authentication is enabled.

// fullRatio is the used part of a quota from which `muster why` reports it. It is below 1 because a limit on bytes
// refuses writes before the last byte is used.
const fullRatio = 0.95

// usedRatio returns the used part of the limit that is closer to being reached.
func usedRatio(q kv.Quota) (ratio float64) {
	if q.MaxKeys > 0 {
		ratio = float64(q.Keys) / float64(q.MaxKeys)
	}
	if q.MaxBytes > 0 {
		ratio = max(ratio, float64(q.Bytes)/float64(q.MaxBytes))
	}
	return ratio
}

// Percent formats the used part of a quota. It rounds down, so that 100% means full.
func Percent(ratio float64) string {
	const epsilon = 1e-10 // 100 * 0.29 is slightly below 29
	return fmt.Sprintf("%.0f%%", math.Floor(100*ratio+epsilon))
}

// fullest returns the quota with the highest usedRatio, or the zero quota if nothing is used.
func fullest(quotas []kv.Quota) (most kv.Quota) {
	for _, q := range quotas {
		if usedRatio(q) > usedRatio(most) {
			most = q
		}
	}
	return most
}

func (h handler) why() []event.Reason {
	q := fullest(h.Store.Quotas())
	if usedRatio(q) < fullRatio {
		return nil
	}
	prefix := "a prefix"
	if !h.hidesPrefixes() {
		prefix = fmt.Sprintf("the prefix %q", q.Prefix)
	}
	used := Percent(usedRatio(q))
	if q.Counting {
		used = "at least " + used
	}
	reasons := []event.Reason{diagnose.PrefixQuotaFull(prefix, used)}
	if h.Node.Glance().Leader == 0 {
		diagnose.AfterElection(reasons)
	}
	return reasons
}

func (h handler) gauges(gauge service.Gauge) {
	quotas := h.Store.Quotas()
	if len(quotas) > 0 && h.hidesPrefixes() {
		quotas = []kv.Quota{fullest(quotas)}
		quotas[0].Prefix = ""
	}
	for _, q := range quotas {
		gauge("muster_prefix_quota_used_ratio",
			"Used part of a prefix's quota. With authentication, only the highest value, with an empty prefix.",
			usedRatio(q), "prefix", nameOf(q.Prefix).Text)
	}
}

// hidesPrefixes reports whether authentication is enabled, or may be after the commands in this member's log.
func (h handler) hidesPrefixes() bool { return h.Store.AuthOutlook(math.MaxUint64).Common.Enabled() }
