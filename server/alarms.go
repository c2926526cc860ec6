package server

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/etcd/etcdsnap"
	"github.com/musterhq/muster/kv"
)

// WhyAlarms returns a reason for each alarm: what the alarm prevents, and how to
// clear it.
func WhyAlarms(st *cluster.Status, alarms []*pb.AlarmMember) []event.Reason {
	voters := 0
	for _, m := range st.Members {
		if m.Role == cluster.Voter {
			voters++
		}
	}
	corrupt := slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_CORRUPT })
	var out []event.Reason
	for _, a := range alarms {
		id := cluster.NodeID(a.GetMemberID())
		who := "member " + id.String()
		m, known := st.Known(id)
		if known {
			who = m.Name
		}
		var r event.Reason
		switch {
		case a.GetAlarm() == pb.AlarmType_NOSPACE && corrupt:
			r = diagnose.AlarmNoSpaceCorrupt(who)
		case a.GetAlarm() == pb.AlarmType_NOSPACE:
			r = diagnose.AlarmNoSpace(who)
		case a.GetAlarm() != pb.AlarmType_CORRUPT:
			r = diagnose.AlarmUnknown(who, a.GetAlarm().String())
		case id == etcdsnap.MigrationAlarm:
			r = diagnose.MigratedAway()
		case id == 0:
			r = diagnose.AlarmCorruptUnknown(st.Cluster)
		case !known:
			r = diagnose.AlarmCorruptGone(who)
		case m.Role == cluster.Voter && voters == 1: // wiping it could destroy the last copy
			r = diagnose.AlarmCorruptLast(who)
		case m.Role == cluster.Voter && voters == 2: // wiping it would cost the quorum for good
			r = diagnose.AlarmCorruptNeeded(who, m.ID)
		default:
			r = diagnose.AlarmCorrupt(who)
		}
		if known {
			r.Peer, r.Addr = m.ID, m.PeerAddr
		}
		out = append(out, r)
	}
	return out
}

// raise raises an alarm unless it is raised already.
func (s *Server) raise(ctx context.Context, kind pb.AlarmType, member cluster.NodeID) {
	a := &pb.AlarmMember{Alarm: kind, MemberID: uint64(member)}
	if contains(s.store.Alarms(), a) || s.node.Status().ClusterID.IsZero() {
		return
	}
	cmd, err := kv.EncodeAlarm(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: kind, MemberID: a.MemberID})
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
		defer cancel()
		_, err = s.node.Propose(ctx, cmd)
	}
	if err != nil {
		s.log.Warn("an alarm could not be raised and will be retried", "alarm", kind.String(), "err", err)
	}
}

// logAlarms logs the alarms that were raised or cleared since the last call, by any
// member. It takes the alarms of the last call and returns the current ones.
func (s *Server) logAlarms(last []*pb.AlarmMember) []*pb.AlarmMember {
	now := s.store.Alarms()
	for _, a := range now {
		if !contains(last, a) {
			r := WhyAlarms(s.node.Status(), []*pb.AlarmMember{a})[0]
			s.log.Warn(r.Text, "event", "alarm_raised", "way_out", r.WayOut)
		}
	}
	for _, a := range last {
		if !contains(now, a) {
			s.log.Info("the alarm "+a.GetAlarm().String()+" was cleared", "event", "alarm_cleared")
		}
	}
	return now
}

func contains(list []*pb.AlarmMember, a *pb.AlarmMember) bool {
	return slices.ContainsFunc(list, func(b *pb.AlarmMember) bool {
		return a.GetAlarm() == b.GetAlarm() && a.GetMemberID() == b.GetMemberID()
	})
}
