package takeover

import (
	"testing"
	"time"
)

// A member must still start after a remount, when its file system reports only rounded times.
func TestRoundedTimeIsNoReplacement(t *testing.T) {
	even := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r := memberRecord{Member: memberDir{Created: even.Add(1234567891)}}
	for after, replaced := range map[time.Duration]bool{
		1234567891: false, 1234567800: false, 1230 * time.Millisecond: false, time.Second: false, 0: false, 2 * time.Second: false,
		1234567892: true, 1250 * time.Millisecond: true, 3 * time.Second: true, 4 * time.Second: true,
	} {
		if got := r.isReplacedBy(memberDir{Created: even.Add(after)}); got != replaced {
			t.Errorf("at %v: isReplacedBy = %v", after, got)
		}
	}
}
