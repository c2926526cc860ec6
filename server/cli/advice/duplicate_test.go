package advice

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// A founder that knows that it has founded a second cluster serves nothing, also after the first cluster has fallen
// silent, and after a restart.
func TestDuplicateServesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		grownFromOne(w)
		w.stop(three)
		w.startEmpty("n1")
		w.ready("n1")
		conn := w.kit.Dial("n1:2379", nil)
		defer conn.Close()
		ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Second)
		defer cancel()
		open, err := watch(ctx, conn)
		w.check(err)

		w.start("n2 n3")
		w.until("n1 knows", func() bool { return w.host("n1").server.Node().Glance().Duplicate })
		checkServesNothing(w)
		if _, err := open.Recv(); err == nil || !strings.Contains(err.Error(), "second cluster") {
			w.t.Errorf("an open watch: %v", err)
		}
		w.stop("n2 n3")
		time.Sleep(time.Minute)
		checkServesNothing(w)
		w.start("n1")
		checkServesNothing(w)
	})
}

func watch(ctx context.Context, conn *grpc.ClientConn) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(dataKey)}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the error
	_, err = stream.Recv()
	return stream, err
}

func checkServesNothing(w *world) {
	w.t.Helper()
	w.check(w.call("n1", func(ctx context.Context, conn *grpc.ClientConn) error {
		kv, key := pb.NewKVClient(conn), []byte(dataKey)
		errOf := func(_ any, err error) error { return err }
		for name, err := range map[string]error{
			"put":               errOf(kv.Put(ctx, &pb.PutRequest{Key: key})),
			"read":              errOf(kv.Range(ctx, &pb.RangeRequest{Key: key})),
			"serializable read": errOf(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})),
			"watch":             errOf(watch(ctx, conn)),
			"lease":             errOf(pb.NewLeaseClient(conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})),
			"member list":       errOf(pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})),
		} {
			if err == nil || !strings.Contains(err.Error(), "second cluster") {
				w.t.Errorf("%s: %v", name, err)
			}
		}
		health, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		if health.GetStatus() == healthpb.HealthCheckResponse_SERVING {
			w.t.Error("it reports itself healthy")
		}
		return err
	}))
}
