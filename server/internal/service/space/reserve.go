package space

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// The code in reserve*.go keeps enough space and inodes on a member's disk to delete keys, to compact, and to free the
// space of the compacted history.
//
// A member with less than this reserve is short of space. It then asks the other voters whether they have room. If a
// quorum of them has, the cluster goes on taking puts. Otherwise the member raises the alarm NOSPACE, which refuses
// puts as in etcd. The member clears that alarm when there is room again.
//
// Other programs can take free space at any time. So a part of the reserve is held in files, the ballast. Messages and
// the manual call them reserve files.

// Node has the methods of *muster.Node that a [Reserve] needs besides those of [service.Node].
type Node interface {
	DiskSpace() (free, total int64, err error)
	TakeSnapshot(ctx context.Context) error
	Why() []event.Reason
	Status() *cluster.Status // unlike that of a service, it lists the members without data
}

// Reserve decides whether the disk has room for puts. It implements etcdapi.Reserve.
type Reserve struct {
	m    *service.Member
	node Node

	state     atomic.Pointer[state]
	inFlight  atomic.Int64 // cost of the requests between Admit and Done
	reclaimed atomic.Pointer[reclaimResult]
	requested atomic.Int64 // the compacted revision when Reclaim was last called with plenty of room

	snapshotRewrites atomic.Int64 // space.rewrites before the last snapshot that was requested

	yieldBackups func(context.Context) bool // see OnShortage
	yieldBegan   atomic.Pointer[int64]      // kv.Store.Written when the running call of yield began; nil: none

	held       atomic.Pointer[amount]    // size of the ballast
	released   atomic.Pointer[time.Time] // when ballast was last released
	releaseAll atomic.Bool

	// Each background task has its own goroutine, so that a task that waits for the disk doesn't block the others.
	checks, adjustments, snapshots, reclaims, yields, transfers *wait.Task

	// These fields are used only by the method check.
	silent   map[cluster.NodeID]time.Time // since when each voter has not responded
	failedAt time.Time                    // when the alarm last could not be raised

	// These fields are used only by the method adjustBallast.
	ballast *ballast.Ballast
	loaded  time.Time
}

// state is the result of one check of the member's disk space.
type state struct {
	space
	written int64 // kv.Store.Written before the measurement

	undecided bool           // space has just become short, and puts wait for the end of the check
	spared    bool           // space is short, but the cluster can take puts without this member
	roomy     cluster.NodeID // another voter that has room, or 0
	refuses   bool           // puts are refused
	alarmed   bool           // this member has raised the alarm because of its disk
	disarmed  bool           // an operator has cleared that alarm before the space was free
	heldAt    time.Time      // when backups last held much compacted history
	lowest    amount         // the least headroom since that alarm was raised
}

// lacksRoom reports whether disk space is short, or has not recovered since this member raised the alarm NOSPACE.
func (st *state) lacksRoom() bool {
	return st.short() || st.alarmed && !st.disarmed && !st.recoveredFrom(st.lowest)
}

// mustReclaim reports whether the member should free disk space now, by delaying puts and using its reserve to rewrite
// the store without compacted history.
//
// A member that is low on space normally skips this if the others have enough room to form a quorum, because their puts
// would keep coming and consume the reserve. The exception is a member that recently retained compacted history for a
// pending backup: a backup storage outage should not put it out of service.
func (st *state) mustReclaim() bool {
	return st.short() && (!st.spared || time.Since(st.heldAt) < reclaimRetry)
}

const (
	checkInterval = 500 * time.Millisecond
	// snapshotWait is how long puts wait for a snapshot that may free enough space.
	snapshotWait = time.Second
	// stopWait is how long a stopping member waits for calls that a stalled disk blocks.
	stopWait = 2 * time.Second
)

// NewReserve returns a member's disk space reserve. Until the disk is first measured, the reserve admits all puts.
func NewReserve(m *service.Member, node Node) *Reserve {
	r := &Reserve{m: m, node: node, silent: map[cluster.NodeID]time.Time{}}
	r.state.Store(&state{})
	r.reclaimed.Store(&reclaimResult{})
	r.held.Store(&amount{})
	r.released.Store(&time.Time{})
	r.checks = wait.NewTask(r.check, checkInterval, 2*time.Millisecond)
	r.adjustments = wait.NewTask(r.adjustBallast, checkInterval, 10*time.Millisecond)
	r.snapshots = wait.NewTask(r.snapshot, 0, 10*time.Millisecond)
	r.reclaims = wait.NewTask(r.reclaim, 0, 10*time.Millisecond)
	r.yields = wait.NewTask(r.yield, 0, 10*time.Millisecond)
	r.transfers = wait.NewTask(r.stepDown, 0, 3*m.ElectionTimeout)
	return r
}

// Service returns the service that keeps disk space in reserve. If r is nil, it does nothing.
func (r *Reserve) Service() service.Service {
	if r == nil {
		return service.Service{}
	}
	return service.Service{
		Run:      r.run,
		Requests: map[byte]muster.RequestHandler{service.RoomRequest: r.answer},
		Why:      r.why,
		Gauges: func(gauge service.Gauge) {
			gauge("muster_disk_reserve_bytes", "Space that the member keeps for deletes and compactions.",
				float64(r.state.Load().needed().Bytes))
		},
	}
}

func (r *Reserve) run(ctx context.Context) {
	var tasks sync.WaitGroup
	for _, t := range []*wait.Task{r.adjustments, r.snapshots, r.reclaims, r.yields, r.transfers} {
		tasks.Go(func() { t.Loop(ctx) })
	}
	tasks.Go(func() {
		_ = r.adjustments.Await(ctx) // the ballast counts as available
		r.checks.Wake()
		r.checks.Loop(ctx)
	})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		tasks.Wait()
	}()
	<-ctx.Done()
	select {
	case <-ended:
	case <-time.After(stopWait):
	}
}

func (r *Reserve) why() []event.Reason {
	st := r.state.Load()
	if !st.short() {
		return nil
	}
	have, need := st.available(), st.needed()
	if st.total.Bytes > 0 && have.Bytes < need.Bytes {
		return []event.Reason{diagnose.DiskReserve(units.Bytes(have.Bytes), r.m.DataDir, units.Bytes(need.Bytes))}
	}
	inodes := func(a amount) string { return units.Count(int(a.Inodes), "inode") }
	return []event.Reason{diagnose.DiskReserveInodes(inodes(have), r.m.DataDir, inodes(need))}
}

// Filling reports whether the disk is full or nearly full, and whether the store is largely to blame. For hysteresis,
// it requires more free space if alarmed is true, meaning that the NOSPACE alarm is active. It doesn't block, and r may
// be nil.
func (r *Reserve) Filling(alarmed bool) (filling, byStore bool) {
	if r == nil {
		return false, false
	}
	st := r.state.Load()
	want := st.margin()
	if alarmed {
		want = st.fluctuation()
	}
	if st.total.Bytes == 0 || st.headroom().Bytes >= max(want.Bytes, st.storeBytes/4) {
		return st.short(), false // inodes may be short
	}
	// Blame the store for the lack of space if it takes up at least a third of the used bytes. Its Raft log and
	// snapshots can account for the rest.
	return true, 3*st.storeBytes >= st.total.Bytes-st.available().Bytes
}

// Admit reports whether the store can grow by cost bytes without using the reserved disk space. It may wait for a
// measurement of the disk, or for other requests. If it returns true, the caller must call [Reserve.Done] when the
// request has ended. It fails only if ctx ends.
func (r *Reserve) Admit(ctx context.Context, cost int64) (bool, error) {
	for checked := false; ; checked = true {
		st := r.state.Load()
		fits := st.spared || st.total.Bytes == 0 || 2*cost <= st.available().Bytes-st.margin().Bytes/2
		if !st.undecided && (st.refuses || !fits) {
			if checked {
				return false, nil
			}
		} else if r.take(st, cost) {
			return true, nil
		}
		if err := r.awaitCheck(ctx); err != nil {
			return false, err
		}
	}
}

func (r *Reserve) awaitCheck(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.m.RequestTimeout)
	defer cancel()
	return r.checks.Await(ctx)
}

// take tries to admit a put of the given size in bytes, and reports whether it succeeded. Each disk space check allows
// a certain number of bytes to be written before the next one. st describes the latest check; take fails if that check
// is unfinished or its allowance is used up.
func (r *Reserve) take(st *state, cost int64) bool {
	before := r.inFlight.Add(cost) - cost
	if !st.undecided && before+r.m.Store.Written()-st.written < st.allowance() {
		return true
	}
	r.inFlight.Add(-cost)
	return false
}

// Done records the end of a request that [Reserve.Admit] has accepted.
func (r *Reserve) Done(cost int64) { r.inFlight.Add(-cost) }

// Applied triggers a disk space check if the store has written a lot since the last one. Call it whenever the store has
// applied commands, because puts sent to other members bypass this member's Admit. It does not block.
func (r *Reserve) Applied() {
	if r == nil {
		return
	}
	if st := r.state.Load(); r.m.Store.Written()-st.written > st.allowance()/2 {
		r.checks.Wake()
	}
}

// Check measures the disk now. If space is short, it asks whether the other voters have room. It stops if ctx ends.
func (r *Reserve) Check(ctx context.Context) {
	if r != nil {
		_ = r.checks.Await(ctx) // the last measurement remains valid
	}
}

// Refuses reports whether puts are refused for lack of space.
func (r *Reserve) Refuses() bool { return r != nil && r.state.Load().refuses }

// WillFill reports whether this member's disk is nearly full and the cluster may still keep accepting puts.
func (r *Reserve) WillFill() bool {
	if r == nil {
		return false
	}
	st := r.state.Load()
	return (st.spared || st.undecided) && st.nearlyFull()
}

// Unreserved returns how many of the free bytes are not part of the reserve.
func (r *Reserve) Unreserved(free int64) int64 {
	if r == nil {
		return free
	}
	st := r.state.Load()
	return min(free, max(0, free+st.ballast.Bytes-st.needed().Bytes))
}

// measure measures the disk and the store. A disk that can't be measured counts as having room.
func (r *Reserve) measure() space {
	files := r.m.Store.Files()
	s := space{
		ballast:    *r.held.Load(),
		storeBytes: files.Bytes + files.Unflushed,
		tables:     files.Count,
		unflushed:  files.Unflushed,
		rewriting:  files.Rewriting,
		rewrites:   files.Rewrites,
	}
	if free, total, err := r.node.DiskSpace(); err == nil {
		s.free.Bytes, s.total.Bytes = min(free, math.MaxInt64/2), total
	}
	if u, err := r.m.Files().Usage(r.m.DataDir); err == nil {
		s.free.Inodes, s.total.Inodes = int64(min(u.FreeInodes, math.MaxInt32)), int64(min(u.Inodes, math.MaxInt32))
	}
	return s
}

// check measures the disk, frees space if that is needed and possible, and raises or clears the alarm.
func (r *Reserve) check(ctx context.Context) {
	last := r.state.Load()
	st := &state{written: r.m.Store.Written(), alarmed: last.alarmed, heldAt: last.heldAt}
	st.disarmed = last.disarmed && last.alarmed
	st.space = r.measure()
	if r.backupsHold(st.margin().Bytes) {
		st.heldAt = time.Now()
	}
	becameShort := st.short() && !last.refuses && !last.spared
	if becameShort {
		// Block puts during the steps below, which may take seconds. They could otherwise use up the reserved space.
		r.holdPuts(st, last)
	}
	if st.tight() && st.rewrites != r.snapshotRewrites.Load() { // the snapshot keeps tables that the store has replaced
		r.snapshots.Wake()
		if becameShort {
			r.awaitSnapshot(ctx)
			st.written = r.m.Store.Written()
			st.space = r.measure()
		}
	}
	if st.lowest = st.headroom(); st.alarmed {
		st.lowest = amount{Bytes: min(st.lowest.Bytes, last.lowest.Bytes), Inodes: min(st.lowest.Inodes, last.lowest.Inodes)}
	}
	if (st.tight() || st.alarmed || r.reclaimIsRequested()) && r.reclaimIsDue() {
		r.reclaims.Wake()
	}
	if st.lacksRoom() {
		st.spared, st.roomy = r.othersHaveRoom(ctx)
		if st.mustReclaim() && st.ballast.Bytes > 0 && r.reclaimed.Load().running {
			// The store is being rewritten to free space, and the disk has filled up since that began. Release all
			// reserved space, or the rewrite may never finish.
			r.releaseAll.Store(true)
			r.adjustments.Wake()
		}
		r.takeFromBackups(ctx, st, last)
	} else {
		clear(r.silent)
	}
	// While this member is freeing space, accept a few puts even though space is short. An operator may disarm NOSPACE
	// as soon as one member is defragmented, and a slower member should not raise it again at once.
	reclaim := r.reclaimed.Load()
	freeing, since := reclaim.running, reclaim.written
	if began := r.yieldBegan.Load(); began != nil && !freeing && !last.refuses {
		freeing, since = true, *began
	}
	soonFreed := freeing && st.written-since < st.margin().Bytes/2 && !last.nearlyFull()
	st.refuses = st.short() && !st.spared && !soonFreed
	r.setAlarm(ctx, st)
	r.state.Store(st)
	if st.spared && st.nearlyFull() {
		r.transfers.Wake()
	}
	if st.plentiful() && st.ballast.Bytes < st.ballastTarget().Bytes/4*3 {
		_ = r.adjustments.Await(ctx) // fast writers must not outrun the ballast
	}
}

// holdPuts blocks puts until the disk space check in progress has finished. st is that check's measurement.
func (r *Reserve) holdPuts(st, last *state) {
	undecided := *st
	undecided.undecided, undecided.lowest = true, last.lowest
	r.state.Store(&undecided)
}

// awaitSnapshot requests a Raft snapshot, which may free disk space, and waits a limited time for it. If the snapshot
// takes longer, the disk check goes on to raise the alarm NOSPACE, and a later check clears it.
func (r *Reserve) awaitSnapshot(ctx context.Context) {
	limit := snapshotWait
	if len(r.m.Node.Status().Members) == 1 { // no other member admits puts meanwhile
		limit = max(limit, r.m.RequestTimeout/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_ = r.snapshots.Await(ctx) // the caller measures the result
}

// setAlarm raises or clears this member's alarm NOSPACE, and updates st.alarmed.
func (r *Reserve) setAlarm(ctx context.Context, st *state) {
	g := r.m.Node.Glance()
	switch {
	case g.Leader == 0:
	case st.refuses:
		raised := maintenance.IsAlarmRaised(r.m, pb.AlarmType_NOSPACE, g.KnownAs())
		st.alarmed, st.disarmed = true, st.disarmed || st.alarmed && !raised
		if !raised && time.Since(r.failedAt) >= checkInterval {
			r.state.Store(new(*st)) // the alarm itself may need the ballast
			if maintenance.RaiseAlarm(ctx, r.m, pb.AlarmType_NOSPACE, g.KnownAs()); !maintenance.IsAlarmRaised(r.m, pb.AlarmType_NOSPACE, g.KnownAs()) {
				r.failedAt = time.Now()
			}
		}
	case !maintenance.IsAlarmRaised(r.m, pb.AlarmType_NOSPACE, g.KnownAs()):
		st.alarmed = false
	case st.alarmed && (st.spared || !st.lacksRoom()):
		st.alarmed = !maintenance.ClearAlarm(ctx, r.m, pb.AlarmType_NOSPACE, g.KnownAs())
	}
}
