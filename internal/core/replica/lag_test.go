package replica

import (
	"testing"
	"time"
)

func TestLagHistoryStaysSmallAndExact(t *testing.T) {
	const step, end = 100 * time.Millisecond, time.Hour
	var l lag
	for now := step; now <= end; now += step {
		l.record(Complete{AsOf: now, Index: uint64(now / step)})
	}
	if len(l.history) > 500 {
		t.Errorf("the history has %d results", len(l.history))
	}
	for i, c := range l.history[1:] {
		if gap, age := c.AsOf-l.history[i].AsOf, end-c.AsOf; gap > max(step, age/32) {
			t.Errorf("a gap of %v at the age %v", gap, age)
		}
	}
}
