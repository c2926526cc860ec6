package virtual

import (
	"io"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// outcomes counts the results of concurrent calls by their code.
type outcomes struct {
	calls  sync.WaitGroup
	mu     sync.Mutex
	byCode map[codes.Code]int
}

func (o *outcomes) start(call func() error) {
	o.calls.Go(func() {
		code := status.Code(call())
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.byCode == nil {
			o.byCode = map[codes.Code]int{}
		}
		o.byCode[code]++
	})
}

func (o *outcomes) count(code codes.Code) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.byCode[code]
}

// Without admission control, all puts would finish after two syncs. The deadline is too short for the window to grow.
func TestFirstBurstOnASlowDiskIsNotRefused(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		for _, h := range c.Found(3, nil) {
			h.SetSyncDelay(200 * time.Millisecond)
		}
		put := grpcPut(t, c.Followers()[0], time.Second)
		for range 6 {
			burst(t, 1, 0, put)
		}
		burst(t, 2000, 0, put)
	})
}

// Large puts wait for memory in order. Unless some are refused early, each would start just before its deadline.
func TestLastingOverloadOfLargePutsKeepsTheThroughput(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		h := c.Found(1, func(h *servertest.Host) { h.Config.Node.MaxPendingBytes = 2 << 20 })[0]
		h.SetSyncDelay(200 * time.Millisecond)
		put, value := grpcPut(t, h, 3*time.Second), make([]byte, 100<<10)
		var first, later outcomes
		for _, o := range []*outcomes{&first, &later} {
			for range 300 {
				o.start(func() error { return put("key", value) })
				time.Sleep(20 * time.Millisecond)
			}
		}
		first.calls.Wait()
		later.calls.Wait()
		if ok := later.count(codes.OK); ok < 100 || ok+later.count(codes.ResourceExhausted) < 300 {
			t.Errorf("after six seconds, the puts end with %v", later.byCode)
		}
	})
}

func TestRefusedRequestDoesNotWaitForTheFounding(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		limit := debug.SetMemoryLimit(64 << 20) // the server reads it at its start
		h := c.AddFounders(3)[0]
		h.Launch()
		time.Sleep(time.Second)
		debug.SetMemoryLimit(limit)
		var o outcomes
		defer o.calls.Wait()
		put, value := grpcPut(t, h, 10*time.Second), make([]byte, 30<<10)
		for range 1500 {
			o.start(func() error { return put("key", value) })
		}
		if time.Sleep(time.Second); o.count(codes.ResourceExhausted) < 1000 {
			t.Errorf("after a second, %d puts have been refused", o.count(codes.ResourceExhausted))
		}
	})
}

func TestLargePutsTimeOutTogetherWithoutAQuorum(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		c.Log = io.Discard
		hosts := c.Found(3, func(h *servertest.Host) { h.Config.Node.MaxPendingBytes = 2 << 20 })
		hosts[1].Kill()
		hosts[2].Kill()
		var o outcomes
		kv, began := pb.NewKVClient(hosts[0].Conn()), time.Now()
		for range 20 {
			o.start(func() error {
				_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("key"), Value: make([]byte, 500<<10)})
				return err
			})
		}
		if o.calls.Wait(); o.count(codes.Unavailable) != 20 || time.Since(began) > 8*time.Second {
			t.Errorf("after %v, the puts have ended with %v", time.Since(began), o.byCode)
		}
	})
}
