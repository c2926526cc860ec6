package server

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

// posting begins a request to a path; its body is what is written to the connection.
func posting(t testing.TB, addr, path string, length int) net.Conn {
	t.Helper()
	c, err := bubble.Dial(t, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", path, length); err != nil {
		t.Fatal(err)
	}
	return c
}

// A stop doesn't wait for clients that keep streams open, nor for those that take
// nothing of what they asked for.
func TestStopWaitsForNobodyIdle(t *testing.T) {
	depth.Slow(t)
	s, _ := single(t, func(c *Config) { c.GRPC.Reflection = true })
	conn := dialGRPC(t, s.ClientAddr())
	reflecting, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := reflecting.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err != nil {
		t.Fatal(err)
	}
	if _, err := reflecting.Recv(); err != nil {
		t.Fatal(err)
	}
	watching, err := pb.NewWatchClient(dialGRPC(t, s.ClientAddr())).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}
	if err := watching.Send(create); err != nil {
		t.Fatal(err)
	}
	if _, err := watching.Recv(); err != nil { // and nothing after that
		t.Fatal(err)
	}
	const watch = `{"create_request":{"key":"aw=="}}`
	idle := opened(t, "ws://"+s.ClientAddr()+"/v3/watch")
	idle.say(`{"create_request":{"key":"bg=="}}`)
	idle.hear()
	unread := opened(t, "ws://"+s.ClientAddr()+"/v3/watch")
	unread.say(watch)
	unread.hear()
	asJSON := posting(t, s.ClientAddr(), "/v3/watch", len(watch))
	fmt.Fprint(asJSON, watch)
	eventually.True(t, "all clients watch", func() bool { return s.store.WatchStats().Watches == 4 })
	trickling := posting(t, s.ClientAddr(), "/v3/kv/range", 100)
	fmt.Fprint(trickling, "{")
	begun, err := net.Dial("tcp", s.ClientAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer begun.Close()
	fmt.Fprint(begun, "GET /health HTT")

	kv, value := pb.NewKVClient(conn), []byte(strings.Repeat("v", 1<<20))
	for range 24 { // more than what lies between
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	eventually.True(t, "three watches are stuck", func() bool { return s.store.WatchStats().Behind == 3 })

	const given = 30 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), given)
	defer cancel()
	heard := make(chan [3]string, 1)
	go func() { heard <- [3]string{idle.hear(), idle.hear(), idle.hear()} }()
	start := time.Now()
	if err := s.Stop(ctx); err != nil {
		t.Error(err)
	}
	took := time.Since(start)
	t.Logf("stopped in %v", took)
	if took > given/3 {
		t.Errorf("the stop took %v: it waited for somebody", took)
	}
	want := [3]string{
		`{"result":{"header":{"cluster_id":"X","member_id":"X","revision":"25","raft_term":"X"}}}`, // where to resume
		`{"error":{"code":14,"message":"etcdserver: server stopped"}}`, "1001",
	}
	if got := <-heard; got != want {
		t.Errorf("an idle WebSocket heard %q, want %q", got, want)
	}
}

// A client dials again as soon as it gets GOAWAY. If the member accepted that connection, the client would send writes
// on it. They would fail with an unknown outcome, although another member could serve them.
func TestStopRefusesConnectionsBeforeItSendsClientsAway(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		s, _ := single(t, nil)
		ctx, conn := patient(t), dialGRPC(t, s.ClientAddr())
		// An open stream keeps the member draining for idleTimeout.
		unsent, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, pb.KV_Range_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		defer unsent.CloseSend()
		synctest.Wait()
		stopped := make(chan error)
		go func() { stopped <- s.Stop(ctx) }()
		conn.WaitForStateChange(ctx, connectivity.Ready)
		if c, err := bubble.Dial(t, s.ClientAddr()); err == nil {
			c.Close()
			t.Error("the member has accepted a connection after GOAWAY")
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

// What is carried out, or on its way, is waited for.
func TestWaitWhileActive(t *testing.T) {
	for name, tt := range map[string]struct {
		sent    func(after time.Duration) uint64
		working time.Duration // so long
		ends    time.Duration
		want    time.Duration
	}{
		"nothing moves":            {nil, 0, time.Hour, idleTimeout},
		"it ends":                  {nil, 0, idleTimeout / 2, idleTimeout / 2},
		"it is carried out":        {nil, 3 * time.Second, 3*time.Second + 10*time.Millisecond, 3*time.Second + 10*time.Millisecond},
		"an answer is stuck":       {nil, 3 * time.Second, time.Hour, 3*time.Second + idleTimeout},
		"it is on its way":         {func(d time.Duration) uint64 { return uint64(min(d, 2*time.Second)) }, 0, time.Hour, 2*time.Second + idleTimeout},
		"there is no time":         {func(d time.Duration) uint64 { return uint64(d) }, 0, time.Hour, 5 * time.Second},
		"what was sent is no sign": {func(time.Duration) uint64 { return 7 }, 0, time.Hour, idleTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				ended, forget := context.WithTimeout(t.Context(), tt.ends)
				defer forget()
				waitWhileActive(ctx, ended.Done(), func() (sent uint64, working bool) {
					d := time.Since(start)
					if tt.sent != nil {
						sent = tt.sent(d)
					}
					return sent, d < tt.working
				})
				if took := time.Since(start); took < tt.want-idleTimeout/10 || took > tt.want+idleTimeout/5 {
					t.Errorf("returned after %v, want %v", took, tt.want)
				}
			})
		})
	}
}
