package process

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// With one entry for each sync, the burst would need 40 s, and the server's timeout is 25 s. A lack of CPU time would
// lead to refusals too, so these times are long and the test is not parallel. Its namesake in server/test/virtual uses
// the default timeouts.
func TestSlowDiskCarriesABurstOfLargePuts(t *testing.T) {
	depth.Slow(t)
	disk := &delay.Delay{Duration: time.Second}
	disk.Suspended.Store(true)
	if err := disk.Syncs(func() (<-chan struct{}, error) { return t.Context().Done(), nil }); err != nil {
		t.Skipf("this machine can't slow a disk down: %v", err)
	}
	ms := founders(t, 3)
	for _, m := range ms {
		m.Wrap = disk.Syncs
		// A log write that starts a segment needs four syncs, and must not count as a stall.
		m.start("--election-timeout", "10s")
	}
	ready(t, ms...)
	put := func(c *clientv3.Client, key, value string) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		if _, err := c.Put(ctx, key, value); err != nil {
			t.Errorf("put %s: %v", key, err)
		}
	}
	m := follower(ms, leader(t, ms))
	large, small := dial(t, m), dial(t, m)
	put(small, "/small/first", "")
	disk.Suspended.Store(false)

	value := make([]byte, 600_000)
	rand.Read(value) // so that it can't be compressed
	var puts sync.WaitGroup
	defer puts.Wait()
	for i := range 40 {
		puts.Go(func() { put(large, fmt.Sprint("/large/", i), string(value)) })
	}
	for i := range 3 {
		put(small, fmt.Sprint("/small/", i), "")
	}
}
