package wait

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitEndsWithItsConditionOrTimeout(t *testing.T) {
	for name, tt := range map[string]struct {
		changes       int64 // there is one each second, and the context ends after five
		timeout, want time.Duration
		ok            bool
	}{
		"ready before": {0, NoTimeout, 0, true},
		"third change": {3, NoTimeout, 3 * time.Second, true},
		"timeout":      {3, time.Millisecond, time.Millisecond, true},
		"context":      {9, NoTimeout, 5 * time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c Changes
			var changes atomic.Int64
			for i := range time.Duration(4) {
				time.AfterFunc((i+1)*time.Second, func() { changes.Add(1); c.Notify() })
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			began := time.Now()
			ok := c.Await(ctx, tt.timeout, func() bool { return changes.Load() >= tt.changes })
			if took := time.Since(began); ok != tt.ok || took != tt.want || len(c.waiters) > 0 {
				t.Errorf("%s: %t after %v, with %d waiters left", name, ok, took, len(c.waiters))
			}
		})
	}
}
