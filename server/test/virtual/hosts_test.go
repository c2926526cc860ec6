package virtual

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func timePut(t *testing.T, h *servertest.Host, size int) (took time.Duration) {
	t.Helper()
	began := time.Now()
	if _, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}); err != nil {
		t.Fatal(err)
	}
	return time.Since(began)
}

func TestWriteSurvivesPowerLossAndANewDisk(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, nil)
		timePut(t, hosts[0], 1)
		for _, h := range hosts {
			h.PowerOff(crashfs.None)
		}
		hosts[2].Rejoin()
		for _, h := range hosts {
			if err := h.Start(); err != nil {
				t.Fatal(err)
			}
		}
		eventually.NoError(t, "the new member is healthy", func() error {
			_, err := hosts[2].Get(t.Context(), "/health")
			return err
		})
		resp, err := pb.NewKVClient(hosts[2].Conn()).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
		if err != nil || resp.Count != 1 {
			t.Fatalf("got %v, %v", resp, err)
		}
	})
}

func TestDelaysTakeVirtualTime(t *testing.T) {
	for name, slow := range map[string]func(*servertest.Host){
		"apply":     func(h *servertest.Host) { h.SetApplyDelay(time.Second) },
		"sync":      func(h *servertest.Host) { h.SetSyncDelay(2 * time.Second) },
		"latency":   func(h *servertest.Host) { h.SetLatency(time.Second) },
		"bandwidth": func(h *servertest.Host) { h.SetBandwidth(1000) },
	} {
		t.Run(name, func(t *testing.T) {
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				h := c.Found(1, nil)[0]
				if took := timePut(t, h, 1000); took > 100*time.Millisecond {
					t.Fatalf("a put took %v before", took)
				}
				slow(h)
				if took := timePut(t, h, 1000); took < time.Second {
					t.Fatalf("a put took only %v", took)
				}
			})
		})
	}
}
