package main

import (
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/bench/internal/measure"
)

func TestMemoryIsWatchedUntilItPassesTheBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var peak int64
		growing := func() (measure.Usage, error) {
			peak += 1 << 30
			return measure.Usage{PeakRSS: peak}, nil
		}
		if got, err := watchMemory(growing, 4<<30, nil); err != nil || got != 5<<30 {
			t.Errorf("got %d, %v; want the first reading above 4 GiB", got, err)
		}
	})
}
