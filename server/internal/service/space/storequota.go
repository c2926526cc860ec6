package space

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"

	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// Store is the part of a *kv.Store that a [StoreQuota] needs.
type Store interface {
	Used() int64    // bytes
	Written() int64 // bytes since the store was opened
	Reclaim(ctx context.Context) error
	Alarms() []*pb.AlarmMember
}

// StoreQuota decides whether the store has room for a request. It reads the store's size every second, and adds
// the bytes written since then. It implements etcdapi.Quota.
//
// Compacted history doesn't count, whether it is kept for backups or its space is not freed yet. So if such history may
// make the difference, the store is measured without it before a request is refused or the alarm is raised.
type StoreQuota struct {
	limit   int64 // bytes
	store   Store
	meter   Content
	base    atomic.Int64 // Used minus Written at the last measurement
	refused atomic.Int64 // cost of the last refused request, until there is room for it

	mu      sync.Mutex
	running *contentMeasurement // nil: none
}

// NewStoreQuota returns a quota of limit bytes.
func NewStoreQuota(limit int64, store Store, content Content) *StoreQuota {
	q := &StoreQuota{limit: limit, store: store, meter: content}
	q.measure()
	return q
}

func (q *StoreQuota) measure() (used int64) {
	written := q.store.Written() // before Used: what is written meanwhile counts twice rather than not at all
	used = q.store.Used()
	q.base.Store(used - written)
	if used+q.refused.Load() < q.limit {
		q.refused.Store(0)
	}
	return used
}

// Admit reports whether the store stays below the quota if it grows by cost bytes. It may wait for up to contentWait.
func (q *StoreQuota) Admit(cost int64) bool {
	if q.base.Load()+q.store.Written()+cost < q.limit {
		return true
	}
	if q.contentHasRoom(cost) {
		return true
	}
	q.refused.Store(cost)
	return false
}

// isReached reports whether the store is at its limit, or the last refused request would still not fit. It doesn't
// measure the store.
func (q *StoreQuota) isReached() bool {
	used := q.base.Load() + q.store.Written()
	if q.meter.WasEverOn() { // backups may keep compacted history
		used = min(used, q.meter.MinContent())
	}
	return used+q.refused.Load() >= q.limit
}

// Limit returns the quota in bytes.
func (q *StoreQuota) Limit() int64 { return q.limit }

// Reclaim frees the space of compacted history if the store is low on space.
func (q *StoreQuota) Reclaim(ctx context.Context) error {
	if q.meter.WasEverOn() {
		defer q.awaitContent() // so that the sizes are current after a defragmentation
	}
	if !q.lowOnSpace(q.measure()) {
		return nil
	}
	defer q.measure()
	return q.store.Reclaim(ctx)
}

// lowOnSpace reports whether space should be reclaimed: the store is at its limit, the
// last refused request would still not fit, or the NOSPACE alarm is raised.
func (q *StoreQuota) lowOnSpace(used int64) bool {
	return used+q.refused.Load() >= q.limit || slices.ContainsFunc(q.store.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() == pb.AlarmType_NOSPACE
	})
}

// Service returns the service that raises the alarm NOSPACE when the quota is exceeded. If q is nil, it does nothing. A
// learner in the standby region only warns, because the alarm would stop the whole cluster's writes.
func (q *StoreQuota) Service(m *service.Member) service.Service {
	return service.Service{Run: func(ctx context.Context) {
		warning := rate.Sometimes{Interval: 10 * time.Minute}
		for q != nil && wait.Tick(ctx, time.Second) == nil {
			if !q.isExceeded(ctx) {
				continue
			}
			if st := m.Node.Status(); replicated.IsRemote(st.Policy, st.Self) {
				warning.Do(func() { m.Log.Warn("the store exceeds this member's quota; raise the quota before the member votes") })
			} else {
				maintenance.RaiseAlarm(ctx, m, pb.AlarmType_NOSPACE, m.Node.Glance().KnownAs())
			}
		}
	}}
}
