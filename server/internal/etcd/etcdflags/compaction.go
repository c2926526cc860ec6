package etcdflags

import (
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
)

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
