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

var duplicateAdvice = []adviceCase{
	{"ConflictFoundedAgainSeveral", "n4", duplicateOfThree, steps{
		"stop all members of this cluster": func(w *world) { w.rejoin("n1 n4 n5") },
		"stop the members of the other one": func(w *world) {
			w.hasData = false
			w.stop("n2 n3")
			w.follow("n4", "muster recover quorum")
		},
	}},
}

// duplicateOfThree lets n1 found a second cluster, in which n4 and n5 vote too. The first cluster dials only n1.
func duplicateOfThree(w *world) {
	grownFromOne(w)
	w.stop(three)
	w.startEmpty("n1")
	w.ready("n1")
	w.join("n4 n5")
	w.start("n2 n3")
}

// The other members of a second cluster have a quorum without its founder. They must stop serving too, also one that
// was down when the founder learnt of the first cluster.
func TestMembersOfDuplicateServeNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		duplicateOfThree(w)
		w.stop("n5")
		w.until("n4 knows", func() bool { return w.host("n4").server.Node().Glance().Duplicate })
		checkServesNothing(w, "n4")
		w.stop(three)
		w.start("n5")
		w.until("n5 knows", func() bool { return w.host("n5").server.Node().Glance().Duplicate })
		checkServesNothing(w, "n5")
	})
}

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
		checkServesNothing(w, "n1")
		if _, err := open.Recv(); err == nil || !strings.Contains(err.Error(), "second cluster") {
			w.t.Errorf("an open watch: %v", err)
		}
		w.stop("n2 n3")
		time.Sleep(time.Minute)
		checkServesNothing(w, "n1")
		w.start("n1")
		checkServesNothing(w, "n1")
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

func checkServesNothing(w *world, name string) {
	w.t.Helper()
	w.check(w.call(name, func(ctx context.Context, conn *grpc.ClientConn) error {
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
