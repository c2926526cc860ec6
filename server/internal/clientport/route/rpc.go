package route

import (
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// OfRPC returns the access rule for a gRPC call. req is nil for streams.
func OfRPC(method string, req any) Rule {
	switch method {
	case pb.KV_Range_FullMethodName:
		if r, ok := req.(*pb.RangeRequest); ok && r.GetSerializable() {
			return Rule{ByRequest, SinceJoin, Read, KeepWithData}
		}
		return Rule{ByRequest, SinceJoin, Read, SendAway}
	case pb.KV_RangeStream_FullMethodName, pb.Lease_LeaseLeases_FullMethodName,
		pb.Auth_UserGet_FullMethodName, pb.Auth_UserList_FullMethodName,
		pb.Auth_RoleGet_FullMethodName, pb.Auth_RoleList_FullMethodName:
		return Rule{ByRequest, SinceJoin, Read, SendAway}
	case pb.KV_Txn_FullMethodName:
		if txn, ok := req.(*pb.TxnRequest); ok && ReadOnly(txn) {
			return Rule{ByRequest, SinceJoin, Read, SendAway}
		}
		return Rule{ByRequest, SinceJoin, Change, SendAway}
	case pb.KV_Put_FullMethodName, pb.KV_DeleteRange_FullMethodName,
		pb.Auth_AuthEnable_FullMethodName, pb.Auth_AuthDisable_FullMethodName,
		pb.Auth_UserAdd_FullMethodName, pb.Auth_UserDelete_FullMethodName, pb.Auth_UserChangePassword_FullMethodName,
		pb.Auth_UserGrantRole_FullMethodName, pb.Auth_UserRevokeRole_FullMethodName,
		pb.Auth_RoleAdd_FullMethodName, pb.Auth_RoleDelete_FullMethodName,
		pb.Auth_RoleGrantPermission_FullMethodName, pb.Auth_RoleRevokePermission_FullMethodName:
		return Rule{ByRequest, SinceJoin, Change, SendAway}
	case pb.Watch_Watch_FullMethodName:
		return Rule{ByRequest, SinceStart, Access, SendAway}
	case pb.KV_Compact_FullMethodName:
		return Rule{Root, Latest, Change, SendAway}

	case pb.Lease_LeaseGrant_FullMethodName, pb.Lease_LeaseRevoke_FullMethodName:
		return Rule{User, SinceJoin, Change, SendAway}
	case pb.Lease_LeaseTimeToLive_FullMethodName: // the leader answers both TimeToLive and KeepAlive
		return Rule{User, SinceJoin, Read, KeepWithData}
	case pb.Lease_LeaseKeepAlive_FullMethodName:
		return Rule{ByRequest, Predicted, Routine, KeepWithData}

	// Lock and Election calls become calls to the other services, which check that the member has caught up.
	case v3lockpb.Lock_Lock_FullMethodName, v3lockpb.Lock_Unlock_FullMethodName,
		v3electionpb.Election_Campaign_FullMethodName, v3electionpb.Election_Proclaim_FullMethodName,
		v3electionpb.Election_Resign_FullMethodName:
		return Rule{ByRequest, AnyState, Change, SendAway}
	case v3electionpb.Election_Leader_FullMethodName:
		return Rule{ByRequest, AnyState, Read, SendAway}
	case v3electionpb.Election_Observe_FullMethodName:
		return Rule{ByRequest, AnyState, Access, SendAway}

	case pb.Auth_Authenticate_FullMethodName:
		return Rule{Login, Predicted, Access, KeepWithLog}
	case pb.Auth_AuthStatus_FullMethodName: // the handler waits for a read index
		return Rule{Anyone, AnyState, Routine, SendAway}

	case pb.Cluster_MemberList_FullMethodName:
		return Rule{User, LocalOrNoCluster, Read, Keep}
	case pb.Cluster_MemberAdd_FullMethodName, pb.Cluster_MemberRemove_FullMethodName, pb.Cluster_MemberUpdate_FullMethodName,
		pb.Cluster_MemberPromote_FullMethodName, pb.Maintenance_MoveLeader_FullMethodName:
		return Rule{Root, Latest, Change, Keep}

	case pb.Maintenance_Status_FullMethodName:
		return Rule{User, LocalOrNoCluster, Routine, Keep}
	case pb.Maintenance_Alarm_FullMethodName:
		if r, ok := req.(*pb.AlarmRequest); ok && r.GetAction() == pb.AlarmRequest_GET {
			return Rule{User, SinceJoin, Routine, SendAway}
		}
		return Rule{Root, Latest, Change, SendAway}
	case pb.Maintenance_Defragment_FullMethodName, pb.Maintenance_Downgrade_FullMethodName:
		return Rule{Root, SinceJoin, Change, Keep}
	case pb.Maintenance_Hash_FullMethodName, pb.Maintenance_HashKV_FullMethodName:
		return Rule{Root, SinceJoin, Read, Keep}
	case pb.Maintenance_Snapshot_FullMethodName:
		return Rule{Root, SinceJoin, Access, Keep}

	case "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/List", "/grpc.health.v1.Health/Watch":
		return Rule{Public, AnyState, Routine, Keep}
	case "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
		"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo":
		return Rule{Anyone, AnyState, Routine, Keep}
	}
	return Rule{}
}

// Administers reports whether a method of etcd's API changes the cluster or its users. Compaction, defragmentation and
// alarms don't count, because applications and their maintenance jobs use them.
func Administers(method string) bool {
	service, _, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	switch service {
	case pb.Auth_ServiceDesc.ServiceName, pb.Cluster_ServiceDesc.ServiceName:
		return OfRPC(method, nil).Audit == Change
	}
	return method == pb.Maintenance_MoveLeader_FullMethodName || method == pb.Maintenance_Downgrade_FullMethodName
}

// WaitsForLock reports whether a unary method waits for a lock or an election, which may take for ever.
func WaitsForLock(method string) bool {
	return method == v3lockpb.Lock_Lock_FullMethodName || method == v3electionpb.Election_Campaign_FullMethodName
}

// ReadOnly reports whether a transaction contains only ranges. As in etcd, one that contains another
// transaction is not read-only.
func ReadOnly(t *pb.TxnRequest) bool {
	for _, ops := range [...][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			if op.GetRequestRange() == nil {
				return false
			}
		}
	}
	return true
}
