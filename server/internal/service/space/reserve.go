package space

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// Node has the methods of private.Node that a [Reserve] needs besides those of [service.Node].
type Node interface {
	Disk() ballast.State
	CheckDisk(ctx context.Context) error
	ReleaseBallast(ctx context.Context)
	AwaitRoom(ctx context.Context, first time.Time) bool
	TakeSnapshot(ctx context.Context) error
	Why() []event.Reason
}

// Reserve adapts the node's reserve of disk space to the store. The node measures the disks, and refuses puts if no
// quorum has room. Reserve tells the node what deletes and compactions need (reserve_space.go), frees the space of
// compacted history (reserve_reclaim.go), and raises the alarm NOSPACE for as long as puts are refused
// (reserve_alarm.go).
type Reserve struct {
	store *kv.Store
	m     *service.Member // set by Attach, as is Node
	Node

	alarm        atomic.Pointer[alarm]
	alarmChanges wait.Changes
	raisedBefore atomic.Bool // the next check takes over an alarm from before the start; see recordAlarm

	reclaimed atomic.Pointer[reclaimResult]
	requested atomic.Int64 // the compacted revision when Reclaim was last called with plenty of room
	heldAt    atomic.Int64 // when backups last held much compacted history, in nanoseconds since 1970

	snapshotRewrites atomic.Int64 // kv.Files.Rewrites before the last snapshot that was requested

	yieldBackups func(context.Context) bool // see OnShortage
	yieldBegan   atomic.Pointer[int64]      // kv.Store.Written when the running call of yield began; nil: none

	// Each task has its own goroutine, so that a task that waits for the disk doesn't block the others.
	checks, snapshots, reclaims, yields *wait.Task

	last     ballast.State // at the end of the last run of check, which alone uses it
	failedAt time.Time     // when check last failed to raise the alarm
}

const (
	checkInterval = 500 * time.Millisecond
	// snapshotWait is how long puts wait for a snapshot that may free enough space.
	snapshotWait = time.Second
	// stopWait is how long a stopping member waits for calls that a stalled disk blocks.
	stopWait = 2 * time.Second
)

// These are the responses to [service.RoomRequest], with which servers of release 0.6.0 ask for disk space.
const (
	hasRoom = "room"
	isShort = "short"
)

// NewReserve returns the reserve for a store, and the hooks with which the store's node must be started.
func NewReserve(store *kv.Store) (*Reserve, *ballast.Hooks) {
	r := &Reserve{store: store}
	r.alarm.Store(&alarm{})
	r.reclaimed.Store(&reclaimResult{})
	r.checks = wait.NewTask(r.check, 0, 0)
	r.snapshots = wait.NewTask(r.snapshot, 0, 10*time.Millisecond)
	r.reclaims = wait.NewTask(r.reclaim, 0, 10*time.Millisecond)
	r.yields = wait.NewTask(r.yield, 0, 10*time.Millisecond)
	return r, &ballast.Hooks{
		Interval:   checkInterval,
		BallastDir: ballast.ServerDir,
		Needs:      r.needs,
		Written:    store.Written,
		Checked:    r.checks.Wake,
		Exempt:     func(context.Context) bool { return true }, // the commands of services keep the cluster running
		Refuse: func(ctx context.Context, _ int64) error {
			_ = r.checks.Await(ctx) // a client that is refused should find the alarm raised
			return kv.ErrNoSpace
		},
		IsShort: func(ask func([]byte) ([]byte, error)) bool {
			response, _ := ask([]byte{service.RoomRequest}) // the next check asks again
			return string(response) == isShort
		},
	}
}

// Attach connects r to its member, once the node has started. It must precede all other calls.
func (r *Reserve) Attach(m *service.Member, n Node) { r.m, r.Node = m, n }

// Service returns the service that frees space and raises the alarm. If r is nil, it does nothing.
func (r *Reserve) Service() service.Service {
	if r == nil {
		return service.Service{}
	}
	return service.Service{
		Run:      r.run,
		Requests: map[byte]muster.RequestHandler{service.RoomRequest: r.respond},
		Why:      r.why,
		Gauges: func(gauge service.Gauge) {
			gauge("muster_disk_reserve_bytes", "Space that the member keeps for deletes and compactions.",
				float64(r.Disk().Needed().Bytes))
		},
	}
}

func (r *Reserve) run(ctx context.Context) {
	var tasks sync.WaitGroup
	for _, t := range []*wait.Task{r.checks, r.snapshots, r.reclaims, r.yields} {
		tasks.Go(func() { t.Loop(ctx) })
	}
	tasks.Go(func() { r.recordAlarm(ctx) })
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

func (r *Reserve) respond(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	if d := r.Disk(); d.Short() || d.LacksRoom() {
		return []byte(isShort), nil
	}
	return []byte(hasRoom), nil
}

func (r *Reserve) why() []event.Reason {
	d := r.Disk()
	if !d.Short() {
		return nil
	}
	have, need := d.Available(), d.Needed()
	if have.Bytes < need.Bytes {
		reason := diagnose.DiskReserve
		if d.Spared { // a compaction would discard the history of the whole cluster, and not help this member
			reason = diagnose.DiskReserveSpared
		}
		return []event.Reason{reason(units.Bytes(have.Bytes), r.m.DataDir, units.Bytes(need.Bytes))}
	}
	inodes := func(a amount) string { return units.Count(int(a.Inodes), "inode") }
	return []event.Reason{diagnose.DiskReserveInodes(inodes(have), r.m.DataDir, inodes(need))}
}

// Filling reports whether the disk is full or nearly full, and whether the store is largely to blame. For hysteresis,
// it requires more free space if alarmed is true, meaning that the NOSPACE alarm is active. r may be nil.
func (r *Reserve) Filling(alarmed bool) (filling, byStore bool) {
	if r == nil {
		return false, false
	}
	d, files := r.Disk(), r.store.Files()
	want, size := d.Margin(), files.Bytes+files.Unflushed
	if alarmed {
		want = d.Fluctuation()
	}
	if d.Total.Bytes == 0 || d.Headroom().Bytes >= max(want.Bytes, size/4) {
		return d.Short(), false // inodes may be short
	}
	// Blame the store for the lack of space if it takes up at least a third of the used bytes. Its Raft log and
	// snapshots can account for the rest.
	return true, 3*size >= d.Total.Bytes-d.Available().Bytes
}

// Check checks the disks now, and updates the alarm. It fails if ctx ends or the node stops. r may be nil.
func (r *Reserve) Check(ctx context.Context) error {
	if r == nil {
		return nil
	}
	if err := r.CheckDisk(ctx); err != nil {
		return err
	}
	return r.checks.Await(ctx)
}

// Refuses reports whether puts are refused because this member lacks space.
func (r *Reserve) Refuses() bool { return r != nil && r.alarm.Load().refuses }

// WillFill reports whether this member's disk is nearly full and the cluster keeps accepting puts.
func (r *Reserve) WillFill() bool {
	if r == nil {
		return false
	}
	d := r.Disk()
	return d.Spared && d.NearlyFull()
}

// Unreserved returns how many of the free bytes are not part of the reserve.
func (r *Reserve) Unreserved(free int64) int64 {
	if r == nil {
		return free
	}
	d := r.Disk()
	return min(free, max(0, free+d.Held.Bytes-d.Needed().Bytes))
}

// check acts on the node's last check of the disks. If this member is short and no quorum has room, its puts wait until
// check has either freed enough space or decided to raise the alarm; see ballast.Needs.Undecided.
func (r *Reserve) check(ctx context.Context) {
	d, a := r.Disk(), *r.alarm.Load()
	journal := r.store.Journal().State()
	_, compacted := r.store.Revision()
	if journal.Holds(compacted) && journal.Bytes > d.Margin().Bytes {
		r.heldAt.Store(time.Now().UnixNano())
	}
	await := func(t *wait.Task, limit time.Duration) {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		_, _ = t.Await(limited), r.CheckDisk(ctx) // if the task takes longer, a later check clears the alarm
		d = r.Disk()
	}

	// 1. Replace the snapshot, which keeps the tables that the store has rewritten.
	if d.Tight() && r.store.Files().Rewrites != r.snapshotRewrites.Load() {
		r.snapshots.Wake()
		if d.Short() && !d.Spared && !a.refuses {
			limit := snapshotWait
			if len(r.m.Node.Status().Members) == 1 { // no other member admits puts meanwhile
				limit = max(limit, r.m.RequestTimeout/2)
			}
			await(r.snapshots, limit)
		}
	}

	// 2. Rewrite the store without its compacted history. If the disk has filled up since the rewrite began, it may
	// never finish without the ballast.
	if (d.Tight() || a.raised || r.reclaimIsRequested()) && r.reclaimIsDue() {
		r.reclaims.Wake()
	}
	if r.mustReclaim(d) && d.Held.Bytes > 0 && r.reclaimed.Load().running {
		r.ReleaseBallast(ctx)
	}

	// 3. Take back the space that backups use.
	switch {
	case !journal.On || r.yieldBackups == nil || !d.Short() && !d.LacksRoom():
	case r.mustReclaim(d) && !a.refuses:
		await(r.yields, r.m.RequestTimeout/3)
	case journal.Holds(compacted) || d.Short() && !r.last.Short():
		r.yields.Wake()
	}

	// 4. Raise or clear the alarm.
	r.setAlarm(ctx, d, &a)
	r.alarm.Store(&a)
	r.alarmChanges.Notify()
	r.last = d
}
