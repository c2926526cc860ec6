package maintenance

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// HashSchedule says when a member runs etcd's corruption check, which raises the alarm CORRUPT.
type HashSchedule struct {
	Every   time.Duration // the leader checks this often; 0: never
	AtStart bool          // this member checks once when it has started
}

// HashService returns the service that compares the members' data. If monitor is true, it runs a [HashMonitor] in the
// background. Either way, it answers other members' comparison requests.
//
// If no member runs the monitor or a scheduled check, a leader whose data is corrupt keeps leading.
func HashService(m *service.Member, monitor bool, check HashSchedule) service.Service {
	x := &HashMonitor{Node: m.Node, Store: m.Store, Size: m.Store.Used, Guard: m.Guard, Log: m.Log}
	started := time.Now()
	return service.Service{
		Run: func(ctx context.Context) {
			var group sync.WaitGroup
			defer group.Wait()
			if monitor {
				group.Go(func() { x.Run(ctx) })
			}
			if check.AtStart && m.Node.Ready(ctx) == nil {
				checkForAlarm(ctx, m, x, monitor)
			}
		},
		Lead: func(ctx context.Context, _ uint64) {
			// Schedule from the start of the member, not of the term, so that frequent elections can't prevent checks.
			for check.Every > 0 && wait.Sleep(ctx, check.Every-time.Since(started)%check.Every) == nil {
				checkForAlarm(ctx, m, x, monitor)
			}
		},
		Requests: map[byte]muster.RequestHandler{
			service.HashRequest:       x.respondWithHash,
			service.ComparisonRequest: x.Respond,
		},
		Why:          x.Why,
		Gauges:       x.gauges,
		CheckData:    x.checkSelf,
		CheckMembers: x.CompareNow,
	}
}

// checkForAlarm compares the keys of all members, and raises the CORRUPT alarm for each member that differs. If
// monitored is true, it raises none for learners outside the voter zones: they stop serving clients on their own,
// whereas an alarm would stop all writes.
func checkForAlarm(ctx context.Context, m *service.Member, x *HashMonitor, monitored bool) {
	timeout := 10*time.Minute + 40*x.leastHashTime() // each member reads its whole store, perhaps from a slow disk
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	verdict, err := x.compareKeys(ctx, patience{timeout: timeout, retry: longRetry})
	if err != nil && !errors.Is(err, context.Canceled) {
		m.Log.Warn("the members' data could not be compared", "err", err)
	}
	for _, id := range verdict.Wrong {
		m.Log.Error("a member's data differs from that of the other members", "member", id.String())
		st := m.Node.Status()
		if wrong, _ := st.Member(id); !monitored || !replicated.IsRemote(st.Policy, wrong.Member) {
			RaiseAlarm(ctx, m, pb.AlarmType_CORRUPT, cmp.Or(wrong.Alias, id))
		}
	}
	// Tell the members, so that a wrong one stops serving even if no HashMonitor runs. Record the result last,
	// because that cancels ctx if this leader is the wrong member.
	if r := (report{Keys: verdict}); err == nil {
		x.send(ctx, r)
		x.record(r, 0)
	}
}
