package node

import (
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/internal/wait"
)

// reserve keeps enough disk space and inodes for the work that frees space, by refusing commands that would use them.
// [ballast.Hooks] say how much that work needs, and do it. Other programs can take free space at any time, so a part of
// the reserve is held in files; see reserve_ballast.go.
//
// A command fills the disks of all members, so the member on which it is proposed asks the voters how much room they
// have; see reserve_voters.go. Each check of the disks allows a number of bytes to be written until the next one.
type reserve struct {
	ballast.Hooks
	n *Node

	// Each task has its own goroutine, so that a task that waits for the disk doesn't block the others.
	checks, adjustments, transfers *wait.Task

	again *time.Timer // wakes checks

	state    atomic.Pointer[reserveState]
	logged   atomic.Int64 // bytes that this process has appended to the log
	largest  atomic.Int64 // bytes of the largest append, which a start after a crash may have to copy
	inFlight atomic.Int64 // bytes of the commands between admit and done
	wanted   atomic.Int64 // bytes of room that the next check should make for a waiting command

	// connects counts the connections to peers. A new peer may have less space than the others. It isn't asked at once,
	// because a program that starts many groups has enough connections to make.
	connects atomic.Int64

	voters map[cluster.NodeID]diskRoom // their last reports; used only by check
	files  reserveFiles
}

// reserveState is a ballast.State with the details that decide about commands.
type reserveState struct {
	ballast.State
	own       diskRoom
	limiting  diskRoom       // the disk that must have room for a command
	refuses   bool           // the limiting disk is short, and no voter is about to free space
	lasting   bool           // the previous check has refused commands too
	tight     bool           // this member or a voter has little room
	roomiest  cluster.NodeID // the other voter with the most room, or 0 if none has room
	members   int64          // number of members, each of which admits commands
	written   int64          // reserve.written before the voters were asked
	connects  int64          // reserve.connects at that time
	allowance int64          // bytes that may be written until they are asked again
	wanted    int64          // bytes of room that they were asked to make
}

// recheckBytes returns how many bytes may be written before the voters are asked for their free space again. The limit
// is a small part of the allowance, because other programs may fill the voters' disks meanwhile. It has a lower bound
// because each request costs a connection and a handshake.
func (st *reserveState) recheckBytes() int64 {
	return min(max(st.allowance/256, 64<<10), st.allowance/2, 4<<20)
}

// start starts the checks of the disks. A reserve that was never started admits all commands.
func (r *reserve) start() {
	n := r.n
	r.checks = wait.NewTask(r.check, r.Interval, 2*time.Millisecond)
	r.adjustments = wait.NewTask(r.adjustBallast, 0, 10*time.Millisecond)
	r.transfers = wait.NewTask(r.stepDown, 0, 3*n.live.ElectionTimeout)
	r.openBallast()
	r.state.Store(&reserveState{tight: true}) // without an allowance, commands wait for the first check
	r.again = time.AfterFunc(0, r.checks.Wake)
	for _, t := range []*wait.Task{r.checks, r.adjustments, r.transfers} {
		n.live.Go(func() { t.Loop(n.ctx) })
	}
}

// await waits for a new run of a task of the reserve. It returns at once if the reserve was never started, as on a node
// that awaits a repair.
func (r *reserve) await(ctx context.Context, t *wait.Task) error {
	if t == nil {
		return nil
	}
	_, err := live.Receive(ctx, r.n.live, t.Request())
	return err
}

// Disk returns the result of the last check of the disks. It is zero on a member without data.
func (n *Node) Disk() ballast.State {
	if st := n.reserve.state.Load(); st != nil {
		return st.State
	}
	return ballast.State{}
}

// CheckDisk checks the disks now, and returns when [Node.Disk] has the result.
func (n *Node) CheckDisk(ctx context.Context) error { return n.reserve.await(ctx, n.reserve.checks) }

// written returns how many bytes the log and the state machine have written so far.
func (r *reserve) written() int64 {
	if r.Written == nil {
		return r.logged.Load()
	}
	return r.logged.Load() + r.Written()
}

// admit waits until a command of the given size may be proposed. The caller must pass the result to done when the
// proposal has ended.
func (r *reserve) admit(ctx context.Context, client *fair.Request, size int64) (counted int64, err error) {
	for checked := false; ; checked = true {
		st := r.state.Load()
		if st == nil {
			return 0, nil
		}
		d, left := &st.limiting, st.allowance-(r.written()-st.written)
		if r.connects.Load() != st.connects {
			r.checks.Wake()
			left = min(left, 256<<10)
		} else if client == nil && left/2 > r.n.cfg.MaxPendingBytes && !d.short() { // the commands in flight can't matter
			return 0, nil
		}
		growth := max(size, 1)
		if client != nil {
			growth = client.Growth
		}
		if growth == 0 || client == nil && r.Exempt(ctx) {
			return 0, nil
		}
		// A command takes space in both the log and the state, and each member may admit one of this size before the next
		// check. The server counts only its own put: as in etcd, the put that crosses the limit raises the alarm.
		room := 2 * growth
		if client == nil {
			room *= st.members
		}
		if others := r.inFlight.Add(growth) - growth; !d.short() && !d.lacks(room) && others < left {
			return growth, nil
		}
		r.done(growth)
		// Refuse only after a new check, because space may just have been freed. For a large command, the voters must
		// also have tried to make room. During a lasting shortage, refuse a program at once: it may retry in a loop,
		// and each check asks all voters.
		if st.lasting && client == nil || checked && (st.refuses || d.lacks(room) && st.wanted >= room) {
			return 0, r.Refuse(ctx, size)
		}
		if d.lacks(room) {
			r.wanted.Store(max(r.wanted.Load(), room)) // if another command overwrites this, the next round repeats it
		}
		if err := r.await(ctx, r.checks); err != nil {
			return 0, err
		}
	}
}

// batchLimit returns the maximum size of a batch in bytes. The limit shrinks with the spare disk space, so commands are
// admitted one by one when little more than the reserve is left.
func (r *reserve) batchLimit() int64 {
	st := r.state.Load()
	if st == nil {
		return math.MaxInt64
	}
	return st.limiting.spare() / (4 * max(st.members, 1))
}

func (r *reserve) done(counted int64) {
	if counted > 0 {
		r.inFlight.Add(-counted)
	}
}

// appended counts the entries that the appender has written, and asks for a check before the allowance is used up.
func (r *reserve) appended(jobs []member.AppendJob) {
	st := r.state.Load()
	if st == nil {
		return
	}
	var size int
	for i := range jobs {
		for _, e := range jobs[i].Append.Entries {
			size += len(e.GetData()) + ProposalOverhead
		}
	}
	r.largest.Store(max(r.largest.Load(), int64(size)))
	if r.logged.Add(int64(size)); r.written()-st.written > st.allowance/2 {
		r.checks.Wake()
	}
}

func (r *reserve) why() []event.Reason {
	if r.Why == nil {
		return nil
	}
	return r.Why()
}

// measure returns the space on this member's disk. A disk that can't be measured has the size 0, and counts as having room.
func (r *reserve) measure() (s ballast.Space) {
	free, total, err := r.n.cfg.DiskSpace()
	if err != nil || total <= 0 {
		return s
	}
	s.Free.Bytes, s.Total.Bytes, s.Held = min(free, plenty.Available), total, *r.files.held.Load()
	if u, err := r.n.cfg.Dir.FS().Usage(r.n.cfg.Dir.Path()); err == nil {
		s.Free.Inodes, s.Total.Inodes = int64(min(u.FreeInodes, math.MaxInt32)), int64(min(u.Inodes, math.MaxInt32))
	}
	s.Needs = r.Needs(s)
	if m := storehooks.Copying(r.n.cfg.Disk.Machine); m != nil {
		r.countCopies(&s, m)
	}
	return s
}

// countCopies raises the reserve of a machine whose snapshots are copies. The next snapshot needs room beside the
// newest one. The state's growth counts twice: deleting the older, smaller snapshot frees too little for the one after.
func (r *reserve) countCopies(s *ballast.Space, m storehooks.Copier) {
	store := r.n.cfg.Disk.Snapshots
	size, _ := m.ImageBytes()
	growth := size
	if newest := store.Newest(); newest != nil {
		growth = max(size-newest.Size(), 0)
	}
	s.Work.Bytes = max(s.Work.Bytes, size+growth)
	if s.Free.Bytes < 4*s.Needed().Bytes { // measuring is slow, so do it only when space is short
		_, others := store.Space()
		s.Begun = max(s.Begun, others)
	}
}

// makeRoom is like measure. If the disk lacks the given room, makeRoom first replaces the log and an outdated snapshot
// by a new snapshot. It waits for half an election timeout at most, so that askVoters gets the response in time.
func (r *reserve) makeRoom(ctx context.Context, room int64) ballast.Space {
	ctx, cancel := context.WithTimeout(ctx, r.n.live.ElectionTimeout/2)
	defer cancel()
	s := r.measure()
	for busy := true; busy && new(r.roomIn(s)).lacks(room); s = r.measure() {
		minBytes := s.Margin().Bytes / 2
		freeing, err := onLoop(ctx, r.n, func() bool { return r.n.m.Snapshots.FreeSpace(minBytes, true) })
		busy = err == nil && freeing && wait.Sleep(ctx, snapshotPoll) == nil
	}
	return s
}

// check measures the disks, and decides whether commands are refused.
func (r *reserve) check(ctx context.Context) {
	// 1. Measure this member's disk.
	last, written, connects := r.state.Load(), r.written(), r.connects.Load()
	st := *last
	st.wanted = r.wanted.Swap(0)
	st.Space = r.makeRoom(ctx, st.wanted)
	st.own = r.roomIn(st.Space)

	// 2. Ask the voters, unless little was written and all have enough room. That may take a while, and commands could
	// use up the reserve meanwhile. So if this member has just run short, commands wait for the result.
	changed := written-last.written > last.recheckBytes() || connects != last.connects
	if changed || st.wanted > 0 || last.tight || st.own.tight() || st.own.allowance() < last.allowance/2 {
		if st.own.short() && !last.own.short() {
			held := *last
			held.allowance = 0
			r.state.Store(&held)
		}
		st.written, st.connects = written, connects
		st.decide(r.askVoters(ctx, st.own, st.wanted))
		st.lasting = st.refuses && last.refuses
		st.members = int64(len(r.n.live.View().Membership.Members))
	}
	r.state.Store(&st)

	// 3. Act on the result.
	r.Checked()
	r.adjustments.Wake()
	if st.tight {
		r.again.Reset(5 * r.n.live.Heartbeat)
	}
	if st.Spared && st.NearlyFull() {
		r.transfers.Wake()
	}
	if st.Plentiful() && st.Held.Bytes < st.Ballast.Bytes/4*3 {
		_ = r.adjustments.Await(ctx) // fast writers must not outrun the ballast
	}
}

// stepDown transfers leadership when this member's disk is nearly full, so that writes don't stall once it fills up.
func (r *reserve) stepDown(ctx context.Context) {
	st := r.state.Load()
	if !st.Spared || !st.NearlyFull() || st.roomiest == 0 || !r.n.leads(r.n.live.View()) {
		return
	}
	// The new leader would return leadership to a preferred zone at once.
	status := r.n.Status()
	to, _ := status.Member(st.roomiest)
	zones := status.Policy.Or(r.n.cfg.Policy).LeaderZones
	if own := slices.Index(zones, status.Self.Zone); own >= 0 && !slices.Contains(zones[:own+1], to.Zone) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*r.n.live.ElectionTimeout)
	defer cancel()
	if err := r.n.Transfer(ctx, st.roomiest); err != nil {
		r.n.log.Debug("the disk is about to fill up, but leadership was not transferred", "err", err)
	}
}
