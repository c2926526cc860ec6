package etcdapi

import (
	"context"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/server/internal/service/top"
)

// recordUpdate returns a function that records a transaction like those of Kubernetes.
func recordUpdate(ctx context.Context) func() {
	key := []byte("/registry/leases/kube-node-lease/node-1")
	c := &call{server: &Server{recorder: top.NewRecorder()}, user: "apiserver", req: &pb.TxnRequest{
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: key}}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
	}}
	resp := &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{{}}}
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}})
	return func() {
		c.activity = c.server.startActivity(ctx)
		c.record(resp)
	}
}

func TestRecordingDoesNotAllocate(t *testing.T) {
	// The average is rounded down, so the buffers that the recorder allocates once don't count.
	if n := testing.AllocsPerRun(50_000, recordUpdate(t.Context())); n > 0 {
		t.Errorf("%v allocations for each call", n)
	}
}

func BenchmarkRecordCall(b *testing.B) {
	record := recordUpdate(b.Context())
	for b.Loop() {
		record()
	}
}
