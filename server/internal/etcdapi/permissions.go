package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/kv"
)

// permission is what a method requires of its caller while authentication is
// enabled.
type permission byte

const (
	unlisted permission = iota // nobody may call the method, because ruleOf does not list it
	anyone
	anyUser
	onlyRoot
	// checkedLater means that the permission depends on the keys or the user that
	// a request names. The state machine checks it for writes, Server.read for
	// reads, and the method itself for the rest.
	checkedLater
)

// rule says who may call a method, and how recent the state of this member must
// be to decide that.
type rule struct {
	permission permission
	freshness  freshness
}

// ruleOf returns the rule for a request. req is nil for streams.
func ruleOf(method string, req any) rule {
	switch method {
	case pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName, pb.KV_Put_FullMethodName,
		pb.KV_DeleteRange_FullMethodName, pb.KV_Txn_FullMethodName,
		pb.Lease_LeaseKeepAlive_FullMethodName, pb.Lease_LeaseLeases_FullMethodName,
		pb.Auth_AuthEnable_FullMethodName, pb.Auth_AuthDisable_FullMethodName,
		pb.Auth_UserAdd_FullMethodName, pb.Auth_UserGet_FullMethodName, pb.Auth_UserList_FullMethodName,
		pb.Auth_UserDelete_FullMethodName, pb.Auth_UserChangePassword_FullMethodName,
		pb.Auth_UserGrantRole_FullMethodName, pb.Auth_UserRevokeRole_FullMethodName,
		pb.Auth_RoleAdd_FullMethodName, pb.Auth_RoleGet_FullMethodName, pb.Auth_RoleList_FullMethodName,
		pb.Auth_RoleDelete_FullMethodName, pb.Auth_RoleGrantPermission_FullMethodName,
		pb.Auth_RoleRevokePermission_FullMethodName:
		return rule{checkedLater, sinceJoin}
	case pb.Watch_Watch_FullMethodName: // permissions are checked only when a watch is created
		return rule{checkedLater, sinceStart}
	case "/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock", // these send requests to the other services
		"/v3electionpb.Election/Campaign", "/v3electionpb.Election/Proclaim", "/v3electionpb.Election/Leader",
		"/v3electionpb.Election/Observe", "/v3electionpb.Election/Resign":
		return rule{checkedLater, anyState}
	case pb.Auth_Authenticate_FullMethodName, pb.Auth_AuthStatus_FullMethodName,
		"/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/List", "/grpc.health.v1.Health/Watch",
		"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo":
		return rule{anyone, anyState}
	case pb.Lease_LeaseGrant_FullMethodName, pb.Lease_LeaseRevoke_FullMethodName, pb.Lease_LeaseTimeToLive_FullMethodName:
		return rule{anyUser, sinceJoin}
	case pb.Cluster_MemberList_FullMethodName, pb.Maintenance_Status_FullMethodName:
		return rule{anyUser, anyState}
	case pb.Maintenance_Alarm_FullMethodName:
		if r, ok := req.(*pb.AlarmRequest); ok && r.GetAction() == pb.AlarmRequest_GET {
			return rule{anyUser, sinceJoin}
		}
		return rule{onlyRoot, latest}
	case pb.Cluster_MemberAdd_FullMethodName:
		if r, ok := req.(*pb.MemberAddRequest); ok {
			if _, err := parsePeerURLs(r.GetPeerURLs()); err != nil {
				return rule{anyone, anyState} // as in etcd, every caller gets the error about the URLs
			}
		}
		return rule{onlyRoot, latest}
	case pb.KV_Compact_FullMethodName, pb.Cluster_MemberRemove_FullMethodName, pb.Cluster_MemberUpdate_FullMethodName,
		pb.Cluster_MemberPromote_FullMethodName, pb.Maintenance_MoveLeader_FullMethodName:
		return rule{onlyRoot, latest}
	case pb.Maintenance_Defragment_FullMethodName, pb.Maintenance_Hash_FullMethodName, pb.Maintenance_HashKV_FullMethodName,
		pb.Maintenance_Snapshot_FullMethodName, pb.Maintenance_Downgrade_FullMethodName:
		return rule{onlyRoot, sinceJoin}
	}
	return rule{unlisted, sinceJoin}
}

// admitUnary checks that there is a leader if the client requires one, the permission of
// the caller, and the quota of the store.
func (s *Server) admitUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if s.cfg.Exempt(info.FullMethod) {
		return next(ctx, req)
	}
	s.holdUntilMember(ctx, info.FullMethod, req)
	if !s.hasLeader() && requiresLeader(ctx) && !s.awaitFirstLeader(ctx, info.FullMethod) {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	if err := s.admit(ctx, info.FullMethod, req); err != nil {
		return nil, err
	}
	if err := s.checkQuota(ctx, req); err != nil {
		return nil, err
	}
	return s.handleUnary(ctx, req, next)
}

func (s *Server) admitStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if s.cfg.Exempt(info.FullMethod) {
		return next(srv, stream)
	}
	if err := s.admit(stream.Context(), info.FullMethod, nil); err != nil {
		return err
	}
	return next(srv, stream)
}

// admit returns an error if the caller may not call the method, or if this member
// has not caught up far enough to check that, or if a migration has not copied the
// data yet.
func (s *Server) admit(ctx context.Context, method string, req any) error {
	if err := s.awaitAuth(ctx); err != nil {
		return err
	}
	rule := ruleOf(method, req)
	if err := s.catchUp(ctx, rule.freshness); err != nil {
		return s.toGRPC(err)
	}
	if rule.freshness != anyState && s.cfg.Store.Migration().Incomplete() {
		return kv.ErrMigrationIncomplete
	}
	if !s.cfg.Store.Auth().Enabled() {
		return nil
	}
	switch rule.permission {
	case anyone, checkedLater:
		return nil
	case anyUser, onlyRoot:
	default:
		return kv.ErrPermissionDenied
	}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	c, err := s.caller(ctx)
	switch auth := s.cfg.Store.Auth(); {
	case err != nil:
		return s.toGRPC(err)
	case rule.permission == onlyRoot:
		return auth.MayAdminister(c)
	case auth.Enabled() && c == kv.Caller{}:
		return kv.ErrUserEmpty
	}
	return nil
}
