package space

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/service"
)

// While authentication is enabled, key prefixes are left out of metrics and `muster why`, which anyone can read. Only
// root sees the prefixes in `muster why`.

// fullRatio is the usage ratio at which `muster why` reports a quota as full. It is below 1 because writes stop fitting
// before a byte quota is completely used.
const fullRatio = 0.95

// usedRatio returns the used fraction of the quota's limit on keys or on bytes, whichever is higher.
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

// fullestFirst orders quotas by their usedRatio, the highest first.
func fullestFirst(a, b kv.Quota) int { return cmp.Compare(usedRatio(b), usedRatio(a)) }

// quote quotes a name for the output of `muster why`. It escapes repeated spaces, which would be printed as one.
func quote(name string) string { return strings.ReplaceAll(strconv.Quote(name), "  ", ` \x20`) }

func (h handler) why() []event.Reason {
	reasons := FullQuotas(h.Member, !h.hidesPrefixes())
	return reasons[:min(1, len(reasons))]
}

// FullQuotas explains each full quota for `muster why`, fullest first. It includes the prefixes only if named is set.
func FullQuotas(m *service.Member, named bool) (reasons []event.Reason) {
	full := slices.DeleteFunc(m.Store.Quotas(), func(q kv.Quota) bool { return usedRatio(q) < fullRatio })
	slices.SortStableFunc(full, fullestFirst)
	for _, q := range full {
		prefix, used := "a prefix", Percent(usedRatio(q))
		if named {
			prefix = "the prefix " + quote(q.Prefix)
		}
		if q.Counting {
			used = "at least " + used
		}
		reasons = append(reasons, diagnose.PrefixQuotaFull(prefix, used))
	}
	return m.AdviseElection(reasons)
}

func (h handler) gauges(gauge service.Gauge) {
	quotas := h.Store.Quotas()
	if len(quotas) > 0 && h.hidesPrefixes() {
		quotas = []kv.Quota{slices.MinFunc(quotas, fullestFirst)}
		quotas[0].Prefix = ""
	}
	for _, q := range quotas {
		gauge("muster_prefix_quota_used_ratio",
			"Used part of a prefix's quota. With authentication, only the highest value, with an empty prefix.",
			usedRatio(q), "prefix", nameOf(q.Prefix).Text)
	}
}

// hidesPrefixes reports whether public output must omit key prefixes. It must if authentication is enabled, or if a
// command in this member's log that is not applied yet may enable it.
func (h handler) hidesPrefixes() bool { return h.Store.AuthOutlook(math.MaxUint64).Common.Enabled() }
