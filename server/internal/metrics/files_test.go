package metrics

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

func TestStalledDiskDoesNotBlockScrapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		release := make(chan struct{})
		c := &fileCollector{Files: Files{DiskSpace: func() (free, total int64, err error) {
			calls.Add(1)
			<-release
			return 1, 2, nil
		}}}
		out := make(chan prometheus.Metric, 10)
		c.Collect(out)
		c.Collect(out)
		if len(out) != 0 || calls.Load() != 1 {
			t.Errorf("%d metrics and %d blocked calls, want 0 and 1", len(out), calls.Load())
		}
		close(release)
		if c.Collect(out); len(out) != 2 {
			t.Errorf("%d metrics after the stall, want 2", len(out))
		}
	})
}
