package etcdflags

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/config"
)

// This file translates values that etcd accepts and `muster serve` doesn't.

// copy sets muster's equivalent of an etcd flag to the value that the user gave.
func (t *translator) copy(name string) {
	flag, _ := equivalent(name)
	v := t.given[name]
	switch t.serve.Lookup(flag).Value.Type() {
	case "duration":
		v = withUnit(name, v)
	case "stringSlice":
		v = strings.Join(split(v), ",")
	}
	if n, err := strconv.ParseUint(v, 0, 64); name == "max-txn-ops" && err == nil && n == 0 {
		v = "-1" // permits no operations, as 0 does in etcd
	}
	if name == "distributed-tracing-address" && !strings.Contains(v, ":") {
		v += ":443" // gRPC's default
	}
	if used, why := t.replacement(name, v); why != "" {
		t.note("--%s %s %s; %s is used instead", name, t.given[name], why, used)
		v = used
	}
	if err := t.serve.Set(flag, v); err != nil {
		t.refuse(name, err)
	}
}

// refuse records that the value of an etcd flag is invalid.
func (t *translator) refuse(name string, cause error) {
	err := fmt.Errorf("--%s %q: %w", name, t.given[name], config.ValueError(cause))
	if source := t.sources[name]; source != "" {
		err = fmt.Errorf("%w (from %s)", err, source)
	}
	t.errorf("%w", err)
}

// withUnit appends etcd's implied unit to the value of a duration flag, if the value is a bare number.
func withUnit(name, v string) string {
	n, err := strconv.ParseInt(v, 0, 64)
	if err != nil || name == "auto-compaction-retention" { // muster's flag takes plain numbers too
		return v
	}
	unit := "ns" // in configuration files
	switch name {
	case "heartbeat-interval", "election-timeout":
		unit = "ms"
	case "auth-token-ttl":
		n, unit = min(n, int64(math.MaxInt64/time.Second)), "s"
	}
	return strconv.FormatInt(n, 10) + unit
}

// replacement returns a substitute for an unusable flag value v, and the reason. The reason is "" if v is usable.
func (t *translator) replacement(name, v string) (used, why string) {
	n, err := strconv.ParseUint(v, 0, 64)
	isUint := err == nil
	if size, err := units.ParseSize(v); name == "max-request-bytes" && err == nil && size >= 0 {
		n, isUint = uint64(size), true
	}
	d, err := units.ParseDuration(v)
	isDuration := err == nil && !isUint
	switch {
	case name == "max-request-bytes" && isUint && n > MaxRequestBytes:
		return strconv.Itoa(MaxRequestBytes), "is above the limit of 32 MiB, and larger requests will be refused"
	case name == "max-txn-ops" && isUint && n > math.MaxInt32:
		return strconv.Itoa(math.MaxInt32), "is above the limit"
	case name == "max-request-bytes" && isUint && n == 0:
		return t.serve.Lookup(name).DefValue, "would keep etcd from starting"
	case name == "bcrypt-cost" && isUint && (n < uint64(bcrypt.MinCost) || n > uint64(bcrypt.MaxCost)):
		return t.serve.Lookup(name).DefValue, "is out of range"
	case name == "metrics" && v != "basic" && v != "extensive":
		return "basic", "is neither basic nor extensive"
	case (name == "watch-progress-notify-interval" || name == "auto-compaction-retention") && isDuration && d < 0:
		return t.serve.Lookup(name).DefValue, "is negative"
	case name == "auto-compaction-retention" && isDuration && units.IsGoDuration(v) &&
		t.given["auto-compaction-mode"] == "revision":
		return strconv.FormatInt(int64(d), 10), "is not a number of revisions, and etcd takes its nanoseconds for one"
	case name == "auth-token" && knownTokenOptions(v) != v:
		return knownTokenOptions(v), "has options without effect"
	}
	return "", ""
}

// knownTokenOptions returns a value of --auth-token without the options that etcd ignores.
func knownTokenOptions(v string) string {
	parts := strings.Split(v, ",")
	known := parts[:1]
	for _, option := range parts[1:] {
		key, _, ok := strings.Cut(option, "=")
		if !ok || parts[0] == "jwt" && (key == "sign-method" || key == "pub-key" || key == "priv-key" || key == "ttl") {
			known = append(known, option)
		}
	}
	return strings.Join(known, ",")
}

// split splits a comma-separated list, trimming spaces and dropping empty items.
func split(list string) (items []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// featureGates reads a list such as InitialCorruptCheck=true,OtherGate=false.
func (t *translator) featureGates() {
	var noEffect []string
	for _, gate := range split(t.given["feature-gates"]) {
		name, v, _ := strings.Cut(gate, "=")
		on, err := strconv.ParseBool(strings.TrimSpace(v))
		switch name = strings.TrimSpace(name); {
		case err != nil:
			t.errorf("--feature-gates %q: want NAME=true or NAME=false, separated by commas", gate)
		case on && slices.Contains(alwaysOnGates, name):
		case name != "InitialCorruptCheck":
			noEffect = append(noEffect, name)
		case t.given["initial-corrupt-check"] == "":
			t.set("initial-corrupt-check", strconv.FormatBool(on))
		}
	}
	if len(noEffect) > 0 {
		t.Ignored = append(t.Ignored, "--feature-gates "+strings.Join(noEffect, ","))
	}
}

func (t *translator) logging() {
	t.copyGiven("log-level", "log-format")
	if t.isTrue("enable-log-rotation") {
		t.LogRotation = t.valueOr("log-rotation-config-json", "{}")
	}
	outputs := split(t.given["log-outputs"])
	for i, o := range outputs {
		if outputs[i] = strings.TrimPrefix(o, "file://"); o == "default" || o == "systemd/journal" {
			outputs[i] = "stderr"
		}
	}
	if len(outputs) > 0 {
		t.set("log-outputs", strings.Join(outputs, ","))
	}
}

// These are the default names of a member and of a cluster in etcd and etcdutl.
const (
	DefaultMemberName  = "default"
	DefaultClusterName = "etcd-cluster"
)

// MaxRequestBytes is the highest value of --max-request-bytes that the server accepts. A write is one entry of the
// log, which must fit in one message between members.
const MaxRequestBytes = 32 << 20

// ParseAutoCompaction parses the values of etcd's flags --auto-compaction-mode and
// --auto-compaction-retention. In mode revision, the retention is a number of
// revisions. In mode periodic, it is a duration such as 30m or 7d, or a number of hours.
// The retention 0 disables compaction.
func ParseAutoCompaction(mode, retention string) (period time.Duration, revisions int64, err error) {
	n, err := strconv.ParseInt(retention, 10, 64)
	switch mode {
	case "revision":
		if err != nil || n < 0 {
			return 0, 0, wording.Errorf("{--auto-compaction-retention} %q: want a number of revisions, such as 1000", retention)
		}
		return 0, n, nil
	case "periodic":
		const maxHours = 100 * 365 * 24 // more would overflow a Duration
		d := time.Duration(min(max(n, -1), maxHours)) * time.Hour
		if err != nil {
			d, err = units.ParseDuration(retention)
		}
		if err != nil || d < 0 {
			return 0, 0, wording.Errorf("{--auto-compaction-retention} %q: want a duration, such as 30m or 7d, or a number of hours", retention)
		}
		return d, 0, nil
	}
	return 0, 0, wording.Errorf("{--auto-compaction-mode} %q: want periodic or revision", mode)
}
