package etcdapi

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// Members returns the response to a serializable MemberList, or nil if the node is in no cluster.
// It doesn't authenticate the caller.
func (s *Server) Members() *pb.MemberListResponse {
	if s.cfg.Node.Status().ClusterID.IsZero() {
		return nil
	}
	return &pb.MemberListResponse{Header: s.headerWithoutRevision(), Members: s.members()}
}
