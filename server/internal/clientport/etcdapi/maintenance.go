package etcdapi

import (
	"context"
	"errors"
	"strings"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
)

type maintenanceService struct {
	pb.UnsafeMaintenanceServer
	*Server
}

// Status implements etcd's Maintenance.Status. If the member knows no leader, Errors says
// what the member is waiting for.
func (s *maintenanceService) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	total, used := s.cfg.Store.Size() // before the status, because a node stops before it closes the store
	st := s.cfg.Node.Status()
	if st.State == "stopped" { // the store is being closed, and the status still names the last leader
		return nil, rpctypes.ErrGRPCStopped
	}
	if s.cfg.Witness {
		total, used = st.LogBytes, st.LogBytes
	}
	resp := &pb.StatusResponse{
		Header:           s.header(),
		Version:          s.cfg.Version,
		DbSize:           max(total, 1), // etcdctl divides by it, also while the store is not open
		DbSizeInUse:      used,
		DbSizeQuota:      s.SizeLimit(total),
		Leader:           s.knownAs(uint64(st.Leader)),
		RaftIndex:        st.Committed,
		RaftTerm:         st.Term,
		RaftAppliedIndex: st.Applied,
		IsLearner:        isLearner(st.Self),
		StorageVersion:   storageVersion,
		DowngradeInfo:    &pb.DowngradeInfo{},
	}
	if st.Leader == 0 {
		resp.Errors = append(resp.Errors, status.Convert(rpctypes.ErrGRPCNoLeader).Message())
		for _, r := range s.cfg.Node.Why() {
			resp.Errors = append(resp.Errors, r.Text)
		}
	}
	if s.cfg.Store.JumpDue() {
		resp.Errors = append(resp.Errors, status.Convert(kv.ErrJumpDue).Message())
	}
	for _, a := range s.cfg.Store.Alarms() {
		resp.Errors = append(resp.Errors, a.String())
	}
	return resp, nil
}

// Alarm implements etcd's Maintenance.Alarm. Health probes list the alarms often, so this
// uses a read index, whereas etcd proposes an entry.
func (s *maintenanceService) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.GetAction() != pb.AlarmRequest_GET {
		return write[*pb.AlarmResponse](ctx, s.Server, r)
	}
	if err := s.readIndex(ctx); err != nil {
		return nil, s.toGRPC(err)
	}
	resp := &pb.AlarmResponse{Header: s.header()}
	for _, a := range s.cfg.Store.Alarms() {
		if r.GetAlarm() == pb.AlarmType_NONE || r.GetAlarm() == a.GetAlarm() {
			resp.Alarms = append(resp.Alarms, a)
		}
	}
	return resp, nil
}

// Defragment implements etcd's Maintenance.Defragment. It frees the space of compacted history, normally in the
// background. If the quota is exceeded or the disk is short of space, it returns only when the space is free.
func (s *maintenanceService) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if s.cfg.Reserve != nil { // first, because reclaiming for the quota needs disk space
		if err := s.cfg.Reserve.Reclaim(ctx); err != nil {
			return nil, s.toGRPC(err)
		}
	}
	if s.cfg.Quota != nil {
		if err := s.cfg.Quota.Reclaim(ctx); err != nil {
			return nil, s.toGRPC(err)
		}
	}
	return &pb.DefragmentResponse{}, nil // as in etcd, there is no header
}

// Hash implements etcd's Maintenance.Hash. It includes all replicated state.
func (s *maintenanceService) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	sum, rev, err := s.cfg.Store.HashContent(ctx)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	return &pb.HashResponse{Header: s.headerAt(rev), Hash: sum}, nil
}

// HashKV implements etcd's Maintenance.HashKV, the hash of all keys at a revision.
// For a large store it takes long, so only the client's deadline applies.
func (s *maintenanceService) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	h, err := s.cfg.Store.HashKV(ctx, r.GetRevision())
	if err != nil {
		return nil, s.toGRPC(err)
	}
	return &pb.HashKVResponse{Header: s.headerAt(h.Current), Hash: h.Sum, CompactRevision: h.Compacted, HashRevision: h.Revision}, nil
}

// MoveLeader implements etcd's Maintenance.MoveLeader. As in etcd, only the leader accepts the call, and the response
// has no header. The target must be eligible to lead, and must be a voter or have been added as one. If it has no
// vote yet, it is promoted first.
func (s *maintenanceService) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	st := s.cfg.Node.Status()
	if st.Leader == 0 || st.Leader != st.Self.ID {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	m, ok := st.Known(cluster.NodeID(r.TargetID))
	if !ok || !isMeantToVote(st, m.Member) {
		return nil, rpctypes.ErrGRPCBadLeaderTransferee
	}
	ctx, cancel := s.withClientDeadline(ctx)
	defer cancel()
	err := s.retryRefused(ctx, func() error { return s.cfg.Node.Transfer(ctx, m.ID) }, learnerNotReady)
	if errors.Is(err, muster.ErrRefused) {
		return nil, refusedInWords(err) // etcd's errors for refusals are about other requests
	}
	if err != nil {
		return nil, s.toGRPC(err)
	}
	return &pb.MoveLeaderResponse{}, nil
}

// storageVersion is the etcd release whose data format the API reports. The store
// has only one format, so there is no older one to downgrade to.
const storageVersion = "3.7.0"

// Downgrade implements etcd's Maintenance.Downgrade. It refuses every version,
// including 3.6, which etcd 3.7 accepts. As in etcd, CANCEL succeeds even if no
// downgrade is in progress.
func (s *maintenanceService) Downgrade(_ context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	switch r.GetAction() {
	case pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE:
		if !isVersion(r.GetVersion()) {
			return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat
		}
		return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
	case pb.DowngradeRequest_CANCEL:
		return &pb.DowngradeResponse{Header: s.header(), Version: strings.TrimSuffix(storageVersion, ".0")}, nil
	}
	return nil, status.Error(codes.Unknown, "etcdserver: unknown method")
}

// isVersion reports whether v is a version string that etcd accepts. The patch number is optional.
func isVersion(v string) bool {
	_, err := semver.NewVersion(v)
	if err != nil {
		_, err = semver.NewVersion(v + ".0")
	}
	return err == nil
}

// Versions is the response to GET /version.
type Versions struct {
	version.Versions
	Muster string `json:"muster"`
}
