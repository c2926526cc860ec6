package migration

import (
	"strings"
	"testing"
	"time"
)

func TestRetentionInFlags(t *testing.T) {
	for args, want := range map[string]string{
		"etcd --name a":                                                         "unknown",
		"etcd --auto-compaction-retention":                                      "unknown",
		"etcd --auto-compaction-retention=0":                                    "none",
		"etcd --auto-compaction-retention 2":                                    "2h",
		"etcd -auto-compaction-retention=30m":                                   "30m",
		"etcd --auto-compaction-retention=1000 --auto-compaction-mode revision": "1000 revisions",
		"etcd --auto-compaction-retention=1 --config-file=etcd.yaml":            "unknown",
	} {
		period, revisions, known := retentionInFlags(strings.Fields(args))
		got := Settings{Period: period, Revisions: revisions}.retention()
		if !known {
			got = "unknown"
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestQuotaInMetrics(t *testing.T) {
	const name = "etcd_server_quota_backend_bytes"
	for value, want := range map[string]int64{"2.147483648e+09": 2 << 30, "-1": -1, "+Inf": 0} {
		if got, known := quotaInMetrics([]byte("# TYPE "+name+" gauge\n"+name+" "+value+"\n"), name); got != want || !known {
			t.Errorf("%s: got %d, %t", value, got, known)
		}
	}
	if _, known := quotaInMetrics(nil, name); known {
		t.Error("the quota is known without metrics")
	}
}

func TestOnlyDifferentOrUnknownSettingsAreReported(t *testing.T) {
	ours := Settings{Period: time.Hour}
	if got := (sourceSettings{Settings{QuotaBytes: -1, Period: time.Hour}, true, true}).differences(ours, 5); got != nil {
		t.Errorf("equal settings: %q", got)
	}
	for theirs, wanted := range map[sourceSettings][]string{
		{Settings{QuotaBytes: 2 << 30, Revisions: 9}, true, true}: {"etcd has 2.0 GiB, and muster has none", "etcd has 9 revisions, and muster has 1h"},
		{}: {"quota: etcd doesn't disclose", "has compacted up to revision 5"},
	} {
		got := strings.Join(theirs.differences(ours, 5), "\n")
		for _, want := range wanted {
			if !strings.Contains(got, want) {
				t.Errorf("%+v: got %q, want %q", theirs, got, want)
			}
		}
	}
}
