package maintenance

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// AlarmService returns the service that logs and explains the alarms that any member has raised. It calls record when
// an alarm is raised or cleared. own returns this member's current [Shortage], and must not block.
func AlarmService(m *service.Member, record func(kind, text string), own func() Shortage) service.Service {
	shortages := &shortages{m: m, own: own}
	explain := func(alarms []*pb.AlarmMember) []event.Reason { return WhyAlarm(m.Node.Status(), alarms, shortages.of) }
	return service.Service{
		Run: func(ctx context.Context) {
			var logged []*pb.AlarmMember
			count := 0
			for m.Changes.Await(ctx, wait.UntilTick(time.Second), func() bool { return len(m.Store.Alarms()) != count }) {
				count = len(m.Store.Alarms())
				shortages.update(ctx)
				logged = logChanges(m, logged, record, explain)
			}
		},
		Requests: map[byte]muster.RequestHandler{service.ShortageRequest: shortages.respond},
		Why:      func() []event.Reason { return m.AdviseElection(explain(m.Store.Alarms())) },
	}
}

// WhyAlarm explains what the alarms prevent, and how to clear them. NOSPACE alarms with the same cause share one
// reason. shortageOf returns a member's [Shortage].
func WhyAlarm(st *cluster.Status, alarms []*pb.AlarmMember, shortageOf func(cluster.NodeID) Shortage) []event.Reason {
	voters := 0
	for _, m := range st.Members {
		if m.Role == cluster.Voter {
			voters++
		}
	}
	corrupt := slices.ContainsFunc(alarms, func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_CORRUPT })
	var out []event.Reason
	short := map[Shortage][]cluster.Member{}
	for _, a := range alarms {
		id := cluster.NodeID(a.GetMemberID())
		m, known := st.Known(id)
		if !known {
			m.Name = "member " + id.String()
		}
		var r event.Reason
		switch who := m.Name; {
		case a.GetAlarm() == pb.AlarmType_NOSPACE:
			cause := memberGone
			if corrupt {
				cause = corruptFirst
			} else if known {
				cause = shortageOf(m.ID)
			}
			short[cause] = append(short[cause], m.Member)
			continue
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
	return append(out, whyNoSpace(short)...)
}

// IsAlarmRaised reports whether an alarm about the member id is raised in m's store.
func IsAlarmRaised(m *service.Member, kind pb.AlarmType, id cluster.NodeID) bool {
	return contains(m.Store.Alarms(), &pb.AlarmMember{Alarm: kind, MemberID: uint64(id)})
}

// RaiseAlarm raises an alarm about the member id, unless it is raised already.
func RaiseAlarm(ctx context.Context, m *service.Member, kind pb.AlarmType, id cluster.NodeID) {
	if IsAlarmRaised(m, kind, id) || m.Node.Status().ClusterID.IsZero() {
		return
	}
	if err := propose(ctx, m, pb.AlarmRequest_ACTIVATE, kind, id); err != nil {
		m.Log.Warn("an alarm could not be raised and will be retried", "alarm", kind.String(), "err", err)
	}
}

// ClearAlarm clears an alarm about the member id, and reports whether it is cleared now.
func ClearAlarm(ctx context.Context, m *service.Member, kind pb.AlarmType, id cluster.NodeID) bool {
	return !IsAlarmRaised(m, kind, id) || propose(ctx, m, pb.AlarmRequest_DEACTIVATE, kind, id) == nil
}

func propose(ctx context.Context, m *service.Member, action pb.AlarmRequest_AlarmAction, kind pb.AlarmType, id cluster.NodeID) error {
	cmd, err := kv.Encode(&pb.AlarmRequest{Action: action, Alarm: kind, MemberID: uint64(id)})
	if err != nil {
		return err
	}
	err = service.Propose(ctx, m.Node, m.RequestTimeout, cmd)
	if errors.Is(err, muster.ErrStateDiffers) { // such a member gets no results, but must still raise and clear its alarms
		ctx, cancel := context.WithTimeout(ctx, m.RequestTimeout)
		defer cancel()
		_, err = m.Node.Commit(ctx, cmd)
	}
	return err
}

// logChanges logs the alarms that were raised or cleared since the last call, by any
// member. It takes the alarms of the last call and returns the current ones.
func logChanges(
	m *service.Member, last []*pb.AlarmMember, record func(kind, text string), explain func([]*pb.AlarmMember) []event.Reason,
) []*pb.AlarmMember {
	now := m.Store.Alarms()
	// A closed store returns no alarms. It may close at any time, so check that it is open after reading them.
	if revision, _ := m.Store.Revision(); revision == 0 {
		return last
	}
	for _, a := range now {
		if !contains(last, a) {
			r := explain([]*pb.AlarmMember{a})[0]
			m.Log.Warn(r.Text, "event", "alarm_raised", "way_out", r.WayOut)
			record("alarm_raised", r.Text)
		}
	}
	for _, a := range last {
		if !contains(now, a) {
			text := "the alarm " + a.GetAlarm().String() + " was cleared"
			m.Log.Info(text, "event", "alarm_cleared")
			record("alarm_cleared", text)
		}
	}
	return now
}

func contains(list []*pb.AlarmMember, a *pb.AlarmMember) bool {
	return slices.ContainsFunc(list, func(b *pb.AlarmMember) bool {
		return a.GetAlarm() == b.GetAlarm() && a.GetMemberID() == b.GetMemberID()
	})
}
