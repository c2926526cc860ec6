package migration

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/kv/migrationstate"
)

// etcdMember answers the calls of checkAlarmIsSafe.
type etcdMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedAuthServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	status  *pb.StatusResponse
	members []*pb.Member
	auth    bool
}

func (m *etcdMember) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func (m *etcdMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return m.status, nil
}

func (m *etcdMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Members: m.members}, nil
}

func (m *etcdMember) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if m.auth {
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	return nil, rpctypes.ErrGRPCAuthNotEnabled
}

func TestAlarmNeedsAChoiceIfItMayDisableTheChecksOfPermissions(t *testing.T) {
	for name, c := range map[string]struct {
		versions string // of the members; "-" stands for one that has no endpoint
		storage  string
		auth     bool
		refusal  string
	}{
		"old without users": {versions: "3.4.45"},
		"3.4":               {versions: "3.4.45", auth: true, refusal: "runs 3.4.45"},
		"last old release":  {versions: "3.5.35", auth: true, refusal: "runs 3.5.35"},
		"first new release": {versions: "3.5.36 3.5.37", auth: true},
		"one old member":    {versions: "3.6.0 3.5.21", auth: true, refusal: "runs 3.5.21"},
		"unknown member":    {versions: "3.5.37 -", auth: true, refusal: "doesn't respond"},
		"3.6":               {versions: "3.6.0 -", storage: "3.6.0", auth: true},
	} {
		t.Run(name, func(t *testing.T) {
			var members []*pb.Member
			for i := range strings.Fields(c.versions) {
				members = append(members, &pb.Member{ID: uint64(i + 1)})
			}
			var source migrationstate.Cluster
			for i, version := range strings.Fields(strings.TrimSuffix(c.versions, "-")) {
				st := &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: members[i].ID}, Version: version, StorageVersion: c.storage}
				m, s := &etcdMember{status: st, members: members, auth: c.auth}, grpc.NewServer()
				pb.RegisterKVServer(s, m)
				pb.RegisterAuthServer(s, m)
				pb.RegisterClusterServer(s, m)
				pb.RegisterMaintenanceServer(s, m)
				l, err := net.Listen("tcp", "127.0.0.1:0")
				if err != nil {
					t.Fatal(err)
				}
				go s.Serve(l)
				defer s.Stop()
				source.Endpoints = append(source.Endpoints, l.Addr().String())
			}
			err := checkAlarmIsSafe(t.Context(), source)
			if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("got %v, want the refusal %q", err, c.refusal)
			}
		})
	}
}
