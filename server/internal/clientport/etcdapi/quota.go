package etcdapi

import (
	"context"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/ballast"
)

// Quota limits the size of a member's store.
type Quota interface {
	// Admit reports whether a write of cost bytes fits. If the store's files have reached the limit, it may wait
	// briefly while the live data in them is measured.
	Admit(cost int64) bool
	// Limit returns the maximum size in bytes.
	Limit() int64
	// Reclaim frees the space of deleted and compacted data if space is short. It
	// returns when that is done.
	Reclaim(ctx context.Context) error
}

// Reserve frees space on a member's disk. space.Reserve documents its methods.
type Reserve interface {
	AwaitRoom(ctx context.Context, first time.Time) bool
	Reclaim(ctx context.Context) error
	Disk() ballast.State
}

// SizeLimit returns the size in bytes at which a store of the given size stops accepting puts. That is the quota or,
// without one, the size at which only the reserve is left on the disk. The result is positive, because scripts and
// alerts for etcd divide by it. It is [math.MaxInt64] if the member has no store, or can't measure its disk.
func (s *Server) SizeLimit(size int64) int64 {
	if s.cfg.Quota != nil {
		return s.cfg.Quota.Limit()
	}
	if s.cfg.Reserve != nil {
		if disk := s.cfg.Reserve.Disk(); disk.Total.Bytes > 0 {
			return size + max(disk.Headroom().Bytes, 1)
		}
	}
	return math.MaxInt64
}

// growthOf returns the number of bytes that a request adds to the store.
func growthOf(req any) int64 {
	m, _ := req.(proto.Message)
	return kv.Cost(m)
}

// isOutOfSpace reports whether NOSPACE is the only kind of alarm raised.
func (s *Server) isOutOfSpace() bool {
	alarms := s.cfg.Store.Alarms()
	return len(alarms) > 0 && !slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.GetAlarm() != pb.AlarmType_NOSPACE })
}

// admitGrowth returns an error if a request would exceed the quota. It then also raises the NOSPACE alarm, which stops
// writes on all members. Learners outside the voter zones don't raise the alarm. Disk space is checked later, by the node.
func (s *Server) admitGrowth(ctx context.Context, req any) error {
	if cost := growthOf(req); cost == 0 || s.cfg.Quota == nil || s.cfg.Quota.Admit(cost) {
		return nil
	}
	if st := s.cfg.Node.Status(); replicated.IsRemote(st.Policy, st.Self) {
		return rpctypes.ErrGRPCNoSpace
	}
	self := uint64(s.cfg.Node.Glance().KnownAs())
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: self}
	isRaised := slices.ContainsFunc(s.cfg.Store.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() == alarm.Alarm && a.GetMemberID() == alarm.MemberID
	})
	if !isRaised { // otherwise clients that retry would fill the log with alarms
		_, _ = write[*pb.AlarmResponse](ctx, s, alarm) // this member refuses the request in any case
	}
	return rpctypes.ErrGRPCNoSpace
}
