package server

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

// A stream that requires a leader waits on a member that was just started. Where a
// leader has been lost it hears so at once, be it the first of its kind.
func TestStreamsWithoutALeader(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		r := newRig(t)
		r.node.set(func(st *cluster.Status) { st.Leader = 0 })
		stream, err := pb.NewWatchClient(dialGRPC(t, r.addr)).Watch(clientv3.WithRequireLeader(t.Context()))
		if err == nil {
			_, err = stream.Recv()
		}
		if got, want := status.Convert(err).Message(), status.Convert(rpctypes.ErrGRPCNoLeader).Message(); got != want {
			t.Errorf("ended with %q, want %q", got, want)
		}
	})
}

func TestFirstSerializableReadNeedsNoQuorum(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		x := startTrio(t)
		last := x.servers[0]
		<-last.begun
		for _, s := range x.servers[1:] {
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		}
		client := pb.NewKVClient(dialGRPC(t, last.ClientAddr()))
		if _, err := client.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Serializable: true}); err != nil {
			t.Errorf("serializable read: %v", err)
		}
	})
}
