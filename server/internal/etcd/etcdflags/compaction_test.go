package etcdflags

import (
	"testing"
	"time"
)

func TestParseAutoCompaction(t *testing.T) {
	for _, c := range []struct {
		mode, retention string
		period          time.Duration
		revisions       int64
		ok              bool
	}{
		{"periodic", "0", 0, 0, true},
		{"periodic", "2", 2 * time.Hour, 0, true},
		{"periodic", "90s", 90 * time.Second, 0, true},
		{"revision", "1000", 0, 1000, true},
		{"revision", "0", 0, 0, true},
		{"revision", "5m", 0, 0, false},
		{"revision", "-1", 0, 0, false},
		{"periodic", "-5m", 0, 0, false},
		{"periodic", "soon", 0, 0, false},
		{"hourly", "1", 0, 0, false},
	} {
		period, revisions, err := ParseAutoCompaction(c.mode, c.retention)
		if period != c.period || revisions != c.revisions || (err == nil) != c.ok {
			t.Errorf("%s %s: %v, %d, %v", c.mode, c.retention, period, revisions, err)
		}
	}
}
