package etcdapi

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/kv"
)

// Quota limits the size of a member's store.
type Quota interface {
	// Admit reports whether a write of cost bytes fits. It does not block.
	Admit(cost int64) bool
	// Limit returns the maximum size in bytes.
	Limit() int64
	// Reclaim frees the space of deleted and compacted data if space is short. It
	// returns when that is done.
	Reclaim(ctx context.Context) error
}

// checkQuota returns an error if there is no space for the request. It then also
// raises the alarm NOSPACE, which makes all members refuse writes.
func (s *Server) checkQuota(ctx context.Context, req any) error {
	m, ok := req.(proto.Message)
	if s.cfg.Quota == nil || !ok {
		return nil
	}
	if cost := kv.Cost(m); cost == 0 || s.cfg.Quota.Admit(cost) {
		return nil
	}
	self := uint64(s.cfg.Node.Glance().KnownAs())
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: self}
	isRaised := slices.ContainsFunc(s.cfg.Store.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() == alarm.Alarm && a.GetMemberID() == alarm.MemberID
	})
	if !isRaised { // otherwise clients that retry would fill the log with alarms
		_, _ = write[*pb.AlarmResponse](ctx, s, alarm, kv.EncodeAlarm) // this member refuses the request in any case
	}
	return rpctypes.ErrGRPCNoSpace
}
