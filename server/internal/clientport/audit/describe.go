package audit

import (
	"net/url"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

const observeMethod = v3electionpb.Election_Observe_FullMethodName

// describe adds the details of a request, such as its keys, to the audit record. resp is nil unless the request has
// succeeded. The fields of the response come first, so that a truncated record has them.
func (r *recordBuilder) describe(req, resp any) {
	if resp, ok := resp.(interface{ GetHeader() *pb.ResponseHeader }); ok && resp.GetHeader().GetRevision() != 0 {
		r.number("revision", resp.GetHeader().GetRevision())
	}
	r.describeResponse(resp)
	r.describeKeys(req)
	r.describeUsers(req)
	r.describeMembers(req)
	if txn, ok := req.(*pb.TxnRequest); ok {
		r.field("ops")
		r.b = append(r.b, '[')
		done, _ := resp.(*pb.TxnResponse)
		r.describeTxn(txn, done, 0)
		r.b = append(r.b, ']')
	}
	if grant, ok := req.(*pb.LeaseGrantRequest); ok && resp == nil {
		r.id("lease", uint64(grant.GetID()))
	}
}

func (r *recordBuilder) describeResponse(resp any) {
	switch resp := resp.(type) {
	case *pb.RangeResponse:
		r.number("count", resp.GetCount())
	case *pb.DeleteRangeResponse:
		r.number("count", resp.GetDeleted())
	case *pb.TxnResponse:
		r.boolean("succeeded", resp.GetSucceeded())
	case *pb.LeaseGrantResponse:
		r.id("lease", uint64(resp.GetID()))
		r.number("ttl", resp.GetTTL())
	case *pb.MemberAddResponse:
		r.id("member", resp.GetMember().GetID())
	case *v3lockpb.LockResponse:
		r.keys(resp.GetKey(), nil)
	case *v3electionpb.CampaignResponse:
		r.keys(resp.GetLeader().GetKey(), nil)
	}
}

// describeKeys adds the details of a request about keys, leases, locks or elections to the audit record.
func (r *recordBuilder) describeKeys(req any) {
	switch req := req.(type) {
	case *pb.PutRequest:
		r.id("lease", uint64(req.GetLease()))
		r.keys(req.GetKey(), nil)
	case *pb.RangeRequest:
		r.atRevision(req.GetRevision())
		r.keys(req.GetKey(), req.GetRangeEnd())
	case *pb.WatchCreateRequest:
		r.atRevision(req.GetStartRevision())
		r.keys(req.GetKey(), req.GetRangeEnd())
	case *pb.DeleteRangeRequest:
		r.keys(req.GetKey(), req.GetRangeEnd())
	case *pb.Compare:
		r.keys(req.GetKey(), req.GetRangeEnd())
	case *pb.CompactionRequest:
		r.atRevision(req.GetRevision())
	case *pb.LeaseRevokeRequest, *pb.LeaseKeepAliveRequest, *pb.LeaseTimeToLiveRequest:
		r.id("lease", uint64(req.(interface{ GetID() int64 }).GetID()))
	case *v3lockpb.LockRequest:
		r.id("lease", uint64(req.GetLease()))
		r.verbatim("name", string(req.GetName()))
	case *v3lockpb.UnlockRequest:
		r.keys(req.GetKey(), nil)
	case *v3electionpb.CampaignRequest:
		r.id("lease", uint64(req.GetLease()))
		r.verbatim("name", string(req.GetName()))
	case *v3electionpb.LeaderRequest:
		r.verbatim("name", string(req.GetName()))
	case interface {
		GetLeader() *v3electionpb.LeaderKey
	}: // Proclaim and Resign
		r.verbatim("name", string(req.GetLeader().GetName()))
		r.keys(req.GetLeader().GetKey(), nil)
	}
}

func (r *recordBuilder) atRevision(rev int64) {
	if rev != 0 {
		r.number("at_revision", rev)
	}
}

func (r *recordBuilder) describeUsers(req any) {
	switch req := req.(type) {
	case *pb.AuthenticateRequest, *pb.AuthUserAddRequest, *pb.AuthUserGetRequest, *pb.AuthUserDeleteRequest,
		*pb.AuthUserChangePasswordRequest:
		r.text("target_user", req.(interface{ GetName() string }).GetName())
	case *pb.AuthUserGrantRoleRequest:
		r.text("target_user", req.GetUser())
		r.text("role", req.GetRole())
	case *pb.AuthUserRevokeRoleRequest:
		r.text("target_user", req.GetName())
		r.text("role", req.GetRole())
	case *pb.AuthRoleAddRequest:
		r.text("role", req.GetName())
	case *pb.AuthRoleGetRequest:
		r.text("role", req.GetRole())
	case *pb.AuthRoleDeleteRequest:
		r.text("role", req.GetRole())
	case *pb.AuthRoleGrantPermissionRequest:
		r.text("permission", req.GetPerm().GetPermType().String())
		r.text("role", req.GetName())
		r.keys(req.GetPerm().GetKey(), req.GetPerm().GetRangeEnd())
	case *pb.AuthRoleRevokePermissionRequest:
		r.text("role", req.GetRole())
		r.keys(req.GetKey(), req.GetRangeEnd())
	}
}

func (r *recordBuilder) describeMembers(req any) {
	switch req := req.(type) {
	case *pb.MemberAddRequest:
		r.boolean("learner", req.GetIsLearner())
		r.peerURLs(req.GetPeerURLs())
	case *pb.MemberUpdateRequest:
		r.id("member", req.GetID())
		r.peerURLs(req.GetPeerURLs())
	case *pb.MemberRemoveRequest:
		r.id("member", req.GetID())
	case *pb.MemberPromoteRequest:
		r.id("member", req.GetID())
	case *pb.MoveLeaderRequest:
		r.id("member", req.GetTargetID())
	case *pb.AlarmRequest:
		r.id("member", req.GetMemberID())
		r.text("alarm", req.GetAction().String()+" "+req.GetAlarm().String())
	}
}

// peerURLs adds the scheme and the address of each valid URL to the audit record. Other parts may hold a password.
func (r *recordBuilder) peerURLs(urls []string) {
	var valid []string
	for _, s := range urls {
		if u, err := url.Parse(s); err == nil && u.Host != "" {
			valid = append(valid, u.Scheme+"://"+u.Host)
		}
	}
	r.text("peer_urls", strings.Join(valid, ","))
}

// describeTxn adds the comparisons of a transaction and the operations that ran. If resp is nil, it adds the
// operations of both branches. A nested transaction is followed by its operations in the same flat list,
// because programs that read JSON refuse deep nesting.
func (r *recordBuilder) describeTxn(req *pb.TxnRequest, resp *pb.TxnResponse, depth int) {
	for _, c := range req.GetCompare() {
		r.describeOp("Compare", "", depth, c, nil)
	}
	if resp == nil || resp.GetSucceeded() {
		r.describeBranch("success", req.GetSuccess(), resp.GetResponses(), depth)
	}
	if resp == nil || !resp.GetSucceeded() {
		r.describeBranch("failure", req.GetFailure(), resp.GetResponses(), depth)
	}
}

func (r *recordBuilder) describeBranch(branch string, ops []*pb.RequestOp, responses []*pb.ResponseOp, depth int) {
	for i, op := range ops {
		var resp *pb.ResponseOp
		if i < len(responses) {
			resp = responses[i]
		}
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			r.describeOp("Put", branch, depth, op.RequestPut, nil)
		case *pb.RequestOp_RequestRange:
			r.describeOp("Range", branch, depth, op.RequestRange, orNil(resp.GetResponseRange()))
		case *pb.RequestOp_RequestDeleteRange:
			r.describeOp("DeleteRange", branch, depth, op.RequestDeleteRange, orNil(resp.GetResponseDeleteRange()))
		case *pb.RequestOp_RequestTxn:
			r.describeOp("Txn", branch, depth, nil, orNil(resp.GetResponseTxn()))
			r.describeTxn(op.RequestTxn, resp.GetResponseTxn(), depth+1)
		}
	}
}

func (r *recordBuilder) describeOp(action, branch string, depth int, req, resp any) {
	if r.full() {
		return
	}
	r.comma()
	r.b = append(r.b, '{')
	r.text("action", action)
	r.text("branch", branch)
	if depth > 0 {
		r.number("depth", int64(depth))
	}
	r.describeResponse(resp)
	r.describeKeys(req)
	r.b = append(r.b, '}')
}

// orNil converts a nil pointer to a nil interface.
func orNil[T any](p *T) any {
	if p == nil {
		return nil
	}
	return p
}
