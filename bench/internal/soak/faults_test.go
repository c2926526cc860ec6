package soak

import (
	"slices"
	"testing"
	"time"
)

func TestAnHourHasEachFaultTwice(t *testing.T) {
	const interval = 5 * time.Minute
	for seed := range uint64(20) {
		faults := Schedule(seed, time.Hour, interval)
		if !slices.Equal(faults, Schedule(seed, time.Hour, interval)) || slices.Equal(faults, Schedule(seed+1, time.Hour, interval)) {
			t.Fatalf("seed %d doesn't decide the schedule", seed)
		}
		counts := map[Fault]int{}
		for n, f := range faults {
			counts[Fault{Action: f.Action, Role: f.Role}]++
			if int(f.At/interval) != n {
				t.Errorf("seed %d: fault %d is %+v", seed, n, f)
			}
		}
		for kind, n := range counts {
			if n != 2 {
				t.Errorf("seed %d: %s %s occurs %d times", seed, kind.Action, kind.Role, n)
			}
		}
	}
}
