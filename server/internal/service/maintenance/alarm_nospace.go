package maintenance

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/server/internal/service"
)

// Shortage says why a member has raised the alarm NOSPACE. The alarm doesn't record the cause, so the other members ask
// with a [service.ShortageRequest]. The empty Shortage means unknown: the member is down, or runs release 0.6.0.
type Shortage string

// The responses to a [service.ShortageRequest].
const (
	QuotaShortage Shortage = "quota"
	DiskShortage  Shortage = "disk"
	NoShortage    Shortage = "none"
)

// These values replace a member's Shortage when its cause doesn't matter.
const (
	memberGone   Shortage = "gone"    // the member is not in the cluster
	corruptFirst Shortage = "corrupt" // the alarm CORRUPT is raised too
)

var noSpaceReasons = map[Shortage]func(members []string) event.Reason{
	"":            diagnose.AlarmNoSpace,
	QuotaShortage: diagnose.AlarmNoSpaceQuota,
	DiskShortage:  diagnose.AlarmNoSpaceDisk,
	NoShortage:    diagnose.AlarmNoSpaceOver,
	memberGone:    diagnose.AlarmNoSpaceGone,
	corruptFirst:  diagnose.AlarmNoSpaceCorrupt,
}

// whyNoSpace returns one reason for each cause of the alarm NOSPACE.
func whyNoSpace(short map[Shortage][]cluster.Member) (out []event.Reason) {
	for _, cause := range slices.Sorted(maps.Keys(short)) {
		var names []string
		for _, m := range short[cause] {
			names = append(names, m.Name)
		}
		slices.Sort(names)
		r := noSpaceReasons[cause](names)
		if m := short[cause][0]; len(names) == 1 {
			r = diagnose.About(m.ID, m.PeerAddr, r)
		}
		out = append(out, r)
	}
	return out
}

// shortages tracks the [Shortage] of each member with the alarm NOSPACE.
type shortages struct {
	m      *service.Member
	own    func() Shortage
	others atomic.Pointer[map[cluster.NodeID]Shortage]
}

// update asks the other members that have the alarm for their Shortage. Without an alarm, it sends nothing.
func (s *shortages) update(ctx context.Context) {
	var ask []cluster.NodeID
	for _, a := range s.m.Store.Alarms() {
		st := s.m.Node.Status()
		if m, ok := st.Known(cluster.NodeID(a.GetMemberID())); ok && m.ID != st.Self.ID && a.GetAlarm() == pb.AlarmType_NOSPACE {
			ask = append(ask, m.ID)
		}
	}
	others := map[cluster.NodeID]Shortage{}
	for resp := range s.m.AskEach(ctx, ask, service.ShortageRequest) {
		if cause := Shortage(resp.Body); resp.Err == nil && noSpaceReasons[cause] != nil {
			others[resp.From] = cause
		}
	}
	s.others.Store(&others)
}

// of returns a member's Shortage. It doesn't block.
func (s *shortages) of(id cluster.NodeID) Shortage {
	if id == s.m.Node.Glance().Self {
		return s.own()
	}
	if others := s.others.Load(); others != nil {
		return (*others)[id]
	}
	return ""
}

func (s *shortages) respond(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	return []byte(s.own()), nil
}
