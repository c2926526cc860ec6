package server_test

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// etcd's alert etcdHighNumberOfFailedGRPCRequests looks at these counts.
func TestStreamThatItsClientEndsIsNoFailure(t *testing.T) {
	runLeaseTest(t, nil, func(lt *leaseTest) {
		lt.grant(1, 60)
		h := lt.Followers()[0]
		for _, end := range []string{"cancel", "deadline", "disconnect"} {
			ctx, cancel := context.WithTimeout(lt.t.Context(), time.Second)
			conn := h.Conn()
			renewals, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
			lt.must(nil, err)
			lt.must(renewOn(renewals, 1))
			lt.watchKeys(ctx, conn)
			lt.must(v3electionpb.NewElectionClient(conn).Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte("e")}))
			time.Sleep(100 * time.Millisecond)
			switch end {
			case "cancel":
				cancel()
			case "disconnect":
				conn.Close()
			}
			time.Sleep(2 * time.Second)
			cancel()
		}
		locks := v3lockpb.NewLockClient(h.Conn())
		lt.grant(2, 60)
		lt.must(locks.Lock(lt.root, &v3lockpb.LockRequest{Name: []byte("l"), Lease: 1}))
		for range 10 { // the member's deadline and the client's cancellation race
			ctx, cancel := context.WithTimeout(lt.t.Context(), time.Second)
			if _, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("l"), Lease: 2}); err == nil {
				t.Fatal("the lock is held twice")
			}
			cancel()
			time.Sleep(time.Second)
		}
		_, err := pb.NewKVClient(h.Conn()).Range(lt.root, &pb.RangeRequest{Key: []byte("a"), Revision: 100})
		if status.Code(err) != codes.OutOfRange {
			t.Fatal(err)
		}
		metrics, err := h.Get(lt.t.Context(), "/metrics")
		lt.must(nil, err)
		var failed []string
		for line := range strings.Lines(metrics) {
			counted := strings.HasPrefix(line, "grpc_server_handled_total") && !strings.HasSuffix(line, " 0\n")
			if counted && !strings.Contains(line, `"OK"`) && !strings.Contains(line, `"Canceled"`) {
				failed = append(failed, line)
			}
		}
		if len(failed) != 1 || !strings.Contains(failed[0], "OutOfRange") {
			t.Errorf("want only the range to have failed, got\n%s", failed)
		}
	})
}
