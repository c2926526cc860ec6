package server

import (
	"cmp"
	"maps"
	"strconv"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// commonSettings returns this member's values of the settings that should be equal on all members, for `muster why` to
// compare. If they differ, what a client gets depends on the member that it reaches, or on which member leads. Settings
// that suit one machine, such as the size of the cache, don't belong here.
//
// The values include the defaults. Members of different releases compare them as strings, so their format must not
// change. They must contain no secret, because anybody may run `muster why`. jwt is nil for simple login tokens.
func (c Config) commonSettings(jwt *etcdapi.JWT) map[string]string {
	duration := units.FormatDuration
	settings := map[string]string{
		"--heartbeat-interval": duration(cmp.Or(c.Node.HeartbeatInterval, 100*time.Millisecond)),
		"--election-timeout":   duration(c.electionTimeout()),
	}
	if !c.storesData() {
		return settings
	}
	limits := c.Limits
	maps.Copy(settings, map[string]string{
		"--quota-backend-bytes":            orNone(limits.QuotaBytes, units.FormatSize),
		"--max-request-bytes":              units.FormatSize(int64(cmp.Or(limits.RequestBytes, etcdapi.DefaultMaxRequestBytes))),
		"--max-response-bytes":             orNone(limits.MaxResponseBytes, units.FormatSize),
		"--max-txn-ops":                    strconv.Itoa(cmp.Or(limits.TxnOps, kv.MaxTxnOps)),
		"--max-watches":                    strconv.Itoa(cmp.Or(max(limits.Watches, 0), etcdapi.DefaultMaxWatches)),
		"--max-streams":                    strconv.Itoa(cmp.Or(max(limits.Streams, 0), etcdapi.DefaultMaxStreams)),
		"--auto-compaction-retention":      c.AutoCompaction.describe(),
		"--watch-progress-notify-interval": duration(cmp.Or(c.WatchProgressInterval, etcdapi.DefaultProgressInterval)),
		"--corrupt-check-time":             orNone(c.CorruptCheck.Every, duration),
		"--no-data-comparison":             strconv.FormatBool(c.NoDataComparison),
		"--bcrypt-cost":                    strconv.Itoa(cmp.Or(c.Auth.BcryptCost, bcrypt.DefaultCost)),
	})
	if jwt != nil {
		settings["--auth-token"] = jwt.String()
	} else {
		settings["--auth-token"], settings["--auth-token-ttl"] = "simple", duration(cmp.Or(c.Auth.TokenTTL, etcdapi.DefaultTokenTTL))
	}
	return settings
}

// orNone formats the value of a setting that is off unless it is positive.
func orNone[T int64 | time.Duration](value T, format func(T) string) string {
	if value <= 0 {
		return "none"
	}
	return format(value)
}

// describe returns the retention with its mode.
func (a AutoCompaction) describe() string {
	var text string
	switch {
	case a.Period > 0:
		text = units.FormatDuration(a.Period) + " (mode periodic)"
	case a.Revisions > 0:
		text = strconv.FormatInt(a.Revisions, 10) + " (mode revision)"
	default:
		return "none"
	}
	if a.Initial {
		return "the initial retention " + text
	}
	return text
}
