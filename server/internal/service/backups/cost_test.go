package backups_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
)

func (b *bucket) Clean(ctx context.Context, folder string, age time.Duration) error {
	if err := b.request(ctx, "list", folder); err != nil {
		return err
	}
	return b.Target.Clean(ctx, folder, age)
}

// bench/README.md has the figures of this test with TEST_DEEP=1, which runs until backups expire and are deleted.
func TestMonthlyCostOfAnIdleCluster(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, func(_ *cluster, cfg *server.Config) { cfg.Node.HeartbeatInterval = time.Second })
		for i, values := 0, incompressible(10e6); i < 10; i++ {
			c.put(fmt.Sprint(i), values[i*1e6:][:1e6])
		}
		b, s := c.useBucket()
		s.MaxLoss = ""
		c.set(s)
		time.Sleep(depth.Pick(time.Minute, 50*time.Hour+time.Minute))
		b.takeCounts()
		hours := depth.Pick(1, 24)
		time.Sleep(time.Duration(hours) * time.Hour)
		month := b.takeCounts()
		for kind := range month {
			month[kind] *= 30 * 24 / hours
		}
		month["put"] += 3 * 30 * 24 // in S3, a full backup of two parts needs four requests
		t.Logf("in 30 days: %v", month)
		if month["put"]+month["list"] > 69_000 || float64(month["bytes"]) > 8.5e9 {
			t.Error("that is more than 69,000 PUT and LIST requests, or more than 8.5 GB")
		}
	})
}
