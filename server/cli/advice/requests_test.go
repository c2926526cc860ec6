package advice

import (
	"context"
	"net"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

var requestAdvice = []adviceCase{
	{"ResponsesWaiting", "n1", listsSlowly, steps{
		"stop it":                          func(w *world) { w.lister.stop() },
		"read in pages":                    func(w *world) { w.lister.stop(); w.list(1) },
		"a larger --response-memory-bytes": func(w *world) { w.join("n1", "--response-memory-bytes=100000000") },
	}},
}

// listsSlowly starts a client whose lists don't fit into the memory for responses together.
func listsSlowly(w *world) {
	w.found("n1", "--response-memory-bytes=1048576")
	for key := range byte(50) {
		w.check(w.put("n1", string([]byte{'l', key}), 20_000))
	}
	w.list(0)
}

// lister is a client that reads keys over a slow connection until it is stopped.
type lister struct{ stop func() }

// list starts w.lister, which keeps four requests with the given limit in flight.
func (w *world) list(limit int64) {
	conn, err := grpc.NewClient("passthrough:///n1:2379", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := w.net.Node("operator").Dial(ctx, addr)
			return slowReader{c}, err
		}))
	w.check(err)
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				if _, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("l"), RangeEnd: []byte("m"), Limit: limit}); err != nil {
					time.Sleep(time.Second) // the member restarts
				}
			}
		})
	}
	w.lister.stop = func() {
		cancel()
		wg.Wait()
		conn.Close()
	}
	w.t.Cleanup(w.lister.stop)
}

// slowReader reads 200 kB a second.
type slowReader struct{ net.Conn }

func (c slowReader) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Duration(n) * 5 * time.Microsecond)
	return n, err
}
