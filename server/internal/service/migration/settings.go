package migration

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
)

// Settings are the limits of a store's size and history. A migration doesn't copy them, but reports differences.
type Settings struct {
	QuotaBytes int64 // 0 or less: no quota
	// Period and Revisions are the retention of automatic compaction. Both are 0 without automatic compaction.
	Period    time.Duration
	Revisions int64
}

func (s Settings) quota() string {
	if s.QuotaBytes <= 0 {
		return "none"
	}
	return units.Bytes(s.QuotaBytes)
}

func (s Settings) retention() string {
	switch {
	case s.Period > 0:
		return units.FormatDuration(s.Period)
	case s.Revisions > 0:
		return fmt.Sprint(s.Revisions, " revisions")
	}
	return "none"
}

// sourceSettings holds what the source discloses of its [Settings].
type sourceSettings struct {
	Settings
	hasQuota, hasRetention bool // the setting is known
}

// readSettings asks the remote member for its settings. A failed request leaves a setting unknown.
func (r *remote) readSettings(ctx context.Context) (s sourceSettings) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	// Prefer muster's own metric: without a quota, muster's Status reports the room on its disk as the quota.
	metrics := r.get(ctx, "/metrics")
	if s.QuotaBytes, s.hasQuota = quotaInMetrics(metrics, "muster_store_quota_bytes"); !s.hasQuota {
		st, _ := r.status(ctx)
		if s.QuotaBytes, s.hasQuota = st.GetDbSizeQuota(), true; s.QuotaBytes == 0 { // etcd has the field since 3.6
			s.QuotaBytes, s.hasQuota = quotaInMetrics(metrics, "etcd_server_quota_backend_bytes")
		}
	}
	// No call and no metric of etcd has the retention. Only the command line is public.
	var vars struct{ Cmdline []string }
	if json.Unmarshal(r.get(ctx, "/debug/vars"), &vars) == nil {
		s.Period, s.Revisions, s.hasRetention = retentionInFlags(vars.Cmdline)
	}
	return s
}

// get returns the body of an HTTP response of the remote member, or nil after any error.
func (r *remote) get(ctx context.Context, path string) []byte {
	const maxBody = 16 << 20
	client := r.httpClient()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address.URL(client.Addr)+path, nil)
	if err != nil {
		return nil
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	if err != nil || resp.StatusCode != http.StatusOK {
		return nil
	}
	return body
}

// quotaInMetrics finds the quota in the named metric of etcd or muster.
func quotaInMetrics(metrics []byte, name string) (quota int64, known bool) {
	for line := range bytes.Lines(metrics) {
		if value, ok := bytes.CutPrefix(line, []byte(name+" ")); ok {
			n, err := strconv.ParseFloat(string(bytes.TrimSpace(value)), 64)
			if n >= math.MaxInt64 { // muster has +Inf without a quota
				n = 0
			}
			return int64(n), err == nil
		}
	}
	return 0, false
}

// retentionInFlags finds the retention in etcd's command line. Without the flag it is unknown, because etcd also reads
// environment variables. With a configuration file, etcd ignores its other flags.
func retentionInFlags(args []string) (period time.Duration, revisions int64, known bool) {
	flag := func(name string) (value string) {
		for i, arg := range args {
			if given, v, hasValue := strings.Cut(arg, "="); slices.Contains([]string{"-" + name, "--" + name}, given) {
				if value = v; !hasValue && i+1 < len(args) {
					value = args[i+1]
				}
			}
		}
		return value
	}
	if flag("config-file") != "" {
		return 0, 0, false
	}
	retention := flag("auto-compaction-retention")
	n, err := strconv.ParseInt(retention, 10, 64)
	switch mode := cmp.Or(flag("auto-compaction-mode"), "periodic"); {
	case mode == "revision":
		return 0, n, err == nil
	case err == nil:
		return time.Duration(n) * time.Hour, 0, true
	}
	period, err = time.ParseDuration(retention)
	return period, 0, err == nil
}

// differences describes each setting of the source that differs from ours, or is unknown. compacted is the revision
// up to which the source is known to have compacted its history, or at most 0.
func (s sourceSettings) differences(ours Settings, compacted int64) (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, wording.Sprintf(format, args...)) }
	switch {
	case !s.hasQuota:
		add("quota: etcd doesn't disclose its own, and muster has %s; compare {--quota-backend-bytes}", ours.quota())
	case max(s.QuotaBytes, 0) != max(ours.QuotaBytes, 0):
		add("quota: etcd has %s, and muster has %s; for etcd's, set {--quota-backend-bytes} to %d on each member",
			s.quota(), ours.quota(), max(s.QuotaBytes, 0))
	}
	switch {
	case !s.hasRetention && compacted > 0:
		add("retention: etcd doesn't disclose its own, but it or a client has compacted up to revision %d; muster has %s; "+
			"compare {--auto-compaction-retention}", compacted, ours.retention())
	case !s.hasRetention:
		add("retention: etcd doesn't disclose its own, and muster has %s; compare {--auto-compaction-retention}", ours.retention())
	case s.retention() != ours.retention():
		add("retention: etcd has %s, and muster has %s; for etcd's, set {--auto-compaction-mode} and "+
			"{--auto-compaction-retention} on each member", s.retention(), ours.retention())
	}
	return lines
}

// settingsDifferences compares this member's settings with those that it has last read from the source.
func (m *Migrator) settingsDifferences() []string {
	theirs := m.sourceSettings.Load()
	if theirs == nil {
		return nil
	}
	var compacted int64
	if m.Store.Migration().ReadOnly() { // until the switch, only the source's compactions are applied here
		_, compacted = m.Store.Revision()
	}
	return theirs.differences(m.settings, compacted)
}
