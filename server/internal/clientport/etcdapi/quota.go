package etcdapi

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/replicated"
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

// Reserve keeps enough space on a member's disk for deletes and compactions. space.Reserve documents its methods.
type Reserve interface {
	Admit(ctx context.Context, cost int64) (bool, error)
	Done(cost int64)
	AwaitRoom(ctx context.Context, first time.Time) bool
	Reclaim(ctx context.Context) error
}

// admitGrowth reserves space for a request that would grow the store, or returns an error if there is none. If the
// amount reserved is not 0, the caller must pass it to Reserve.Done.
func (s *Server) admitGrowth(ctx context.Context, req any) (reserved int64, err error) {
	m, _ := req.(proto.Message)
	cost := kv.Cost(m)
	if cost == 0 {
		return 0, nil
	}
	if err := s.checkQuota(ctx, cost); err != nil || s.cfg.Reserve == nil {
		return 0, err
	}
	// If the alarm NOSPACE is raised, refuse the write before proposing it. The store would refuse it too, but only
	// after it has taken space in every member's log. Check twice, with a read index in between, in case the alarm was
	// just disarmed through another member.
	if s.isOutOfSpace() && s.readIndex(ctx) == nil && s.isOutOfSpace() {
		switch r := req.(type) { // etcd validates a request before it looks at the alarms
		case *pb.PutRequest:
			err = kv.Check(r)
		case *pb.TxnRequest:
			err = kv.CheckTxn(r, s.cfg.MaxTxnOps)
		}
		return 0, s.toGRPC(cmp.Or(err, kv.ErrNoSpace))
	}
	switch ok, err := s.cfg.Reserve.Admit(ctx, cost); {
	case err != nil:
		return 0, s.toGRPC(err)
	case !ok:
		return 0, rpctypes.ErrGRPCNoSpace
	}
	return cost, nil
}

// isOutOfSpace reports whether NOSPACE is the only kind of alarm raised.
func (s *Server) isOutOfSpace() bool {
	alarms := s.cfg.Store.Alarms()
	return len(alarms) > 0 && !slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.GetAlarm() != pb.AlarmType_NOSPACE })
}

// checkQuota returns an error if writing the given number of bytes would exceed the quota. It then also raises the
// NOSPACE alarm, which stops writes on all members. Learners outside the voter zones don't raise the alarm.
func (s *Server) checkQuota(ctx context.Context, cost int64) error {
	if s.cfg.Quota == nil || s.cfg.Quota.Admit(cost) {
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
		_, _ = write[*pb.AlarmResponse](ctx, s, alarm, kv.EncodeAlarm) // this member refuses the request in any case
	}
	return rpctypes.ErrGRPCNoSpace
}
