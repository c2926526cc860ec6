package process

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// A renewal needs no disk, so a client keeps its lease even if the disk of its only endpoint
// hangs. A leader with such a disk becomes a follower first.
func TestLeaseIsRenewedThroughAStalledMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	needRoot(t, "strace")
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			const ttl = 10
			ms := formed(t)
			stalled := leader(t, ms)
			if role == "follower" {
				stalled = follower(ms, stalled)
			}
			c, other := dial(t, stalled), dial(t, follower(ms, stalled))
			lease := ask(t, "grant", func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return c.Grant(ctx, ttl) })
			renewals, err := c.KeepAlive(t.Context(), lease.ID)
			if err != nil {
				t.Fatal(err)
			}
			stallDisk(t, stalled)
			put(t, other, "k", "v") // makes all members write
			says(t, "disk_stalled", stalled)
			for start := time.Now(); time.Since(start) < ttl*time.Second; {
				if <-renewals == nil {
					t.Fatal("the client has lost its lease")
				}
			}
			// A new stream works too.
			if _, err := c.KeepAliveOnce(clientv3.WithRequireLeader(t.Context()), lease.ID); err != nil {
				t.Error(err)
			}
			if left, err := c.TimeToLive(t.Context(), lease.ID); err != nil || left.TTL <= 0 {
				t.Errorf("TimeToLive returned %v, %v", left, err)
			}
		})
	}
}
