package etcdapi

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
)

// TestMetadataIsBounded: without a limit of ours, gRPC accepts 16 MiB of metadata per
// request.
func TestMetadataIsBounded(t *testing.T) {
	r := newRig(t)
	put := func(kb int) error {
		ctx := metadata.AppendToOutgoingContext(testContext(t), "note", strings.Repeat("x", kb<<10))
		_, err := pb.NewKVClient(r.conn(t)).Put(ctx, &pb.PutRequest{Key: []byte("k")})
		return err
	}
	if err := put(64); err != nil {
		t.Errorf("a little: %v", err)
	}
	if err := put(2 << 10); err == nil {
		t.Error("2 MiB are taken")
	}
}
