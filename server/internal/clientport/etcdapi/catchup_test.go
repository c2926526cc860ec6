package etcdapi

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
	"github.com/musterhq/muster/statemachine"
)

// behindRig returns a rig whose member has not applied the entries of its cluster: the
// key secret, the user root, and the command that enables authentication. It applies
// them at the first read index. If came is true, the node was in no cluster when it
// started.
func behindRig(t *testing.T, came bool, as ...cluster.Status) *rig {
	t.Helper()
	var node *fakeNode
	var now cluster.Status
	r := newRig(t, func(c *Config) {
		node = c.Node.(*fakeNode)
		now = node.status
		if came {
			node.status = cluster.Status{}
		}
		if len(as) > 0 {
			node.status = as[0]
		}
	})
	node.status = now
	r.api.caughtUp.Store(false)
	hash, err := bcrypt.GenerateFromPassword([]byte("root"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	put, err := kv.Encode(&pb.PutRequest{Key: []byte("secret"), Value: []byte("x")})
	if err != nil {
		t.Fatal(err)
	}
	missing := [][]byte{put}
	for _, m := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: base64.StdEncoding.EncodeToString(hash)},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthEnableRequest{},
	} {
		cmd, err := kv.Encode(m)
		if err != nil {
			t.Fatal(err)
		}
		missing = append(missing, cmd)
	}
	node.onRead = func(context.Context, int) error {
		for _, cmd := range missing {
			node.index++
			if _, err := node.store.Apply(node.index, []statemachine.Entry{{Index: node.index, Command: cmd}}); err != nil {
				return err
			}
		}
		missing = nil
		return nil
	}
	return r
}

func firstOf[T any](s grpc.ServerStreamingClient[T], err error) error {
	if err == nil {
		_, err = s.Recv()
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return err
}

// TestNobodyBeforeItHasCaughtUp: a member that does not know yet that authentication
// is enabled refuses requests without a user.
func TestNobodyBeforeItHasCaughtUp(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		all := []byte{0}
		asked := map[string]func(context.Context, *grpc.ClientConn) error{
			"watch": func(ctx context.Context, c *grpc.ClientConn) error {
				w, err := pb.NewWatchClient(c).Watch(ctx)
				if err != nil {
					return err
				}
				create := &pb.WatchCreateRequest{Key: all, RangeEnd: all, StartRevision: 1}
				if err := w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
					return err
				}
				resp, err := w.Recv()
				if err == nil && resp.Canceled {
					err = errors.New(resp.CancelReason)
				}
				return err
			},
			"remove": func(ctx context.Context, c *grpc.ClientConn) error {
				_, err := pb.NewClusterClient(c).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 2})
				return err
			},
			"compact": func(ctx context.Context, c *grpc.ClientConn) error {
				_, err := pb.NewKVClient(c).Compact(ctx, &pb.CompactionRequest{Revision: 2})
				return err
			},
			"disarm": func(ctx context.Context, c *grpc.ClientConn) error {
				_, err := pb.NewMaintenanceClient(c).Alarm(ctx,
					&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_CORRUPT})
				return err
			},
			"read": func(ctx context.Context, c *grpc.ClientConn) error {
				_, err := pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: all, RangeEnd: all, Serializable: true})
				return err
			},
			"stream": func(ctx context.Context, c *grpc.ClientConn) error {
				return firstOf(pb.NewKVClient(c).RangeStream(ctx, &pb.RangeRequest{Key: all, RangeEnd: all, Serializable: true}))
			},
			"snapshot": func(ctx context.Context, c *grpc.ClientConn) error {
				return firstOf(pb.NewMaintenanceClient(c).Snapshot(ctx, &pb.SnapshotRequest{}))
			},
			"leases": func(ctx context.Context, c *grpc.ClientConn) error {
				_, err := pb.NewLeaseClient(c).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
				return err
			},
		}
		check := func(what string, came bool, ask func(context.Context, *grpc.ClientConn) error, want error) {
			r := behindRig(t, came)
			var text string
			if err := ask(testContext(t), r.conn(t)); err != nil {
				text = status.Convert(err).Message()
			}
			if want == nil && text != "" || want != nil && text != want.Error() && text != status.Convert(want).Message() {
				t.Errorf("%s, by nobody, of a member that came just now: %v: %q, want %v", what, came, text, want)
			}
		}
		for what, ask := range asked {
			check(what, false, ask, rpctypes.ErrGRPCUserEmpty)
			check(what, true, ask, rpctypes.ErrGRPCUserEmpty)
		}
	})
}

// TestHTTPBeforeItHasCaughtUp is the same test for plain HTTP.
func TestHTTPBeforeItHasCaughtUp(t *testing.T) {
	r := behindRig(t, false)
	req, err := http.NewRequestWithContext(testContext(t), "POST", "http://rig/v1/members/b/remove", nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.api.AdmitHTTP(req, route.Latest); !errors.Is(err, kv.ErrUserEmpty) {
		t.Errorf("nobody may change the cluster: %v, want %v", err, kv.ErrUserEmpty)
	}
	r = newRig(t)
	r.node.onRead = func(context.Context, int) error { return muster.ErrNotMember }
	if err := r.api.AdmitHTTP(req, route.Latest); !errors.Is(err, muster.ErrNotMember) {
		t.Errorf("a node without a cluster: %v, want %v", err, muster.ErrNotMember)
	}
	r.node.onRead = func(context.Context, int) error { return muster.ErrNotLeader }
	if err := r.api.AdmitHTTP(req, route.Latest); !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		t.Errorf("a member that can't know who may: %v, want %v", err, rpctypes.ErrGRPCNoLeader)
	}
}

// TestAdmittedAndNoMore: a member that restarts before it has received anything from
// its cluster counts as new.
func TestAdmittedAndNoMore(t *testing.T) {
	r := behindRig(t, true, cluster.Status{ClusterID: cluster.ClusterID{7: 9}})
	_, err := pb.NewKVClient(r.conn(t)).Range(testContext(t), &pb.RangeRequest{Key: []byte("secret"), Serializable: true})
	if !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
		t.Errorf("%v, want %v", err, rpctypes.ErrGRPCUserEmpty)
	}
}

// TestStoodStill: without a leader, a restarted member answers serializable reads from
// the state that it had before, and a new member returns an error.
func TestStoodStill(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		for _, came := range []bool{false, true} {
			r := behindRig(t, came)
			r.node.onRead = func(context.Context, int) error { return muster.ErrNotLeader }
			r.node.status.Leader = 0
			_, err := pb.NewKVClient(r.conn(t)).Range(testContext(t), &pb.RangeRequest{Key: []byte("k"), Serializable: true})
			if (err != nil) != came {
				t.Errorf("came %v: %v", came, err)
			}
			if _, err := pb.NewMaintenanceClient(r.conn(t)).Status(testContext(t), &pb.StatusRequest{}); err != nil {
				t.Errorf("status: %v", err)
			}
		}
	})
}

// Without a leader, a restarted member serves when it has applied the committed part of its log.
// It waits leaderWait for a leader, which may know of later entries.
func TestRequestsWaitForTheReplay(t *testing.T) {
	const replay = 200 * time.Millisecond
	for _, tt := range []struct {
		state                     route.State
		committed, last, replayed uint64
		wait                      time.Duration
		err                       error
	}{
		{state: route.Local, committed: 1, last: 1, replayed: 1},
		{state: route.Local, committed: 9, last: 9, replayed: 9, wait: replay},
		{state: route.Local, committed: 8, last: 9, replayed: 9, wait: replay},
		{state: route.SinceJoin, committed: 9, last: 9, replayed: 9, wait: leaderWait},
		{state: route.Local, committed: 8, last: 9, replayed: 8, wait: leaderWait},
		{state: route.SinceJoin, committed: 9, last: 9, replayed: 8, wait: 7 * time.Second, err: rpctypes.ErrGRPCTimeout},
	} {
		bubble.Run(t, func(t *testing.T) {
			node := &fakeNode{status: cluster.Status{
				ClusterID: cluster.ClusterID{7: 9}, Applied: 1, Committed: tt.committed, Last: tt.last,
			}}
			s, start := newServer(Config{Node: node, Store: newRig(t).node.store}), time.Now()
			defer time.AfterFunc(replay, func() {
				node.statusMu.Lock()
				defer node.statusMu.Unlock()
				node.status.Applied = tt.replayed
			}).Stop()
			err := s.awaitState(t.Context(), httpRequest, route.Rule{State: tt.state})
			if took := time.Since(start); !errors.Is(err, tt.err) || took < tt.wait || took > tt.wait+wait.PollInterval {
				t.Errorf("%+v: got error %v after %v", tt, err, took)
			}
		})
	}
}
