package virtual

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// The member makes progress, but can't catch up, because each of its writes takes too long.
func TestWritersDontWaitForASecondCopyWithASlowDisk(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, slow, _ := foundWithWitness(c, func(h *servertest.Host) { h.SetSyncDelay(100 * time.Millisecond) })
		slow.SetSyncDelay(3 * time.Second)
		kv, began := pb.NewKVClient(leader.Conn()), time.Now()
		for time.Since(began) < 30*time.Second {
			sent := time.Now()
			err := put(t.Context(), kv, "key", 32<<10)
			if took := time.Since(sent); sent.Sub(began) > 3*time.Second && (err != nil || took > time.Second) {
				t.Fatalf("after %v, a put takes %v; error: %v", sent.Sub(began), took, err)
			}
		}
	})
}
