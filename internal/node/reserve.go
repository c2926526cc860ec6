package node

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
)

// reserve keeps enough disk space to start and to take a snapshot, which is the only way to shorten the log. The same
// space lets a member that has fallen behind install the leader's snapshot; see snapshot_space.go.
//
// A member whose space gets tight takes its snapshots early. If that doesn't help, commands are refused. A command
// fills the disks of all members, so the member on which it is proposed asks the voters how much room they have. A large
// command may need more room than a member frees by itself. It is refused only after the voters have tried to make room.
type reserve struct {
	n      *Node
	checks *wait.Task
	again  *time.Timer // wakes checks

	state    atomic.Pointer[reserveState]
	logged   atomic.Int64 // bytes that this process has appended to the log
	largest  atomic.Int64 // bytes of the largest append, which a start after a crash may have to copy
	inFlight atomic.Int64 // bytes of the commands between admit and done
	wanted   atomic.Int64 // bytes of room that the next check should make for a waiting command

	// The state machine's files are measured once for each snapshot, and at each check while the disk is nearly full.
	machineBytes atomic.Int64
	measuredAt   atomic.Uint64 // index of that snapshot

	// connects counts the connections to peers. A new peer may have less space than the others. It isn't asked at once,
	// because a program that starts many groups has enough connections to make.
	connects atomic.Int64
}

// reserveState is the result of one check of the disks.
type reserveState struct {
	own       diskRoom
	limiting  diskRoom // the disk that decides whether commands are refused
	members   int64    // number of members, each of which admits commands
	logged    int64    // reserve.logged before the check
	connects  int64    // likewise
	allowance int64    // bytes that may be logged until the next check
	wanted    int64    // bytes of room that the voters were asked to make

	rechecks atomic.Bool // a refused command has asked for another check
}

// diskRoom is the space on the disk of a member.
type diskRoom struct {
	wire.RoomReply
	member cluster.Member
}

// plenty describes a disk whose space is unknown. Such a disk never causes a refusal.
var plenty = wire.RoomReply{Available: math.MaxInt64 / 4}

func (d diskRoom) spare() int64 { return d.Available - d.Needed }
func (d diskRoom) short() bool  { return d.spare() < 0 }
func (d diskRoom) tight() bool  { return d.spare() < max(d.Margin, d.Needed/2) }

// lacks reports whether the disk keeps its reserve, but has less than the given room beyond it. Half of the margin counts
// as room, so that a small command is refused only when the disk is short.
func (d diskRoom) lacks(room int64) bool { return !d.short() && room > d.spare()+d.Margin/2 }

// allowance is only a fraction of the spare space, because each logged byte also enlarges the next snapshot and maybe
// the state machine's files, and because all members admit commands at the same time.
func (d diskRoom) allowance() int64 { return max(d.spare(), d.Margin) / 8 }

func (d diskRoom) why() event.Reason {
	explain := diagnose.DiskReserveSnapshot
	if d.Unsavable {
		explain = diagnose.DiskReserveUnsavable
	} else if d.Sending {
		explain = diagnose.DiskReserveSending
	}
	return diagnose.About(d.member.ID, "", explain(d.member.Name, units.Bytes(d.Available), units.Bytes(d.Needed)))
}

// reserveError is the error of a command that would use the reserve.
type reserveError struct {
	why  event.Reason
	size int64
}

func (e reserveError) Error() string {
	return fmt.Sprintf("no disk space for a command of %s: %s; %s", units.Bytes(e.size), e.why.Text, e.why.WayOut)
}

func (reserveError) Unwrap() error { return live.ErrDiskFull }

type reserveKey struct{}

// WithReserve returns a context whose commands may use the reserve; see muster.WithReserve.
func WithReserve(ctx context.Context) context.Context {
	return context.WithValue(ctx, reserveKey{}, true)
}

// start starts the checks of the disks. A reserve that was never started admits all commands.
func (r *reserve) start() {
	r.checks = wait.NewTask(r.check, 0, 2*time.Millisecond)
	r.state.Store(&reserveState{}) // without an allowance, commands wait for the first check
	r.again = time.AfterFunc(0, r.checks.Wake)
	r.n.live.Go(func() { r.checks.Loop(r.n.ctx) })
	r.n.live.Go(r.watch)
}

// watch notices other programs that fill the disk, and keeps a little space in files, so that they can't prevent the
// next start.
func (r *reserve) watch() {
	n := r.n
	err := n.live.Wait(n.ctx, live.HasLeader)
	for first := true; err == nil; first, err = false, wait.Tick(n.ctx, diskInterval) {
		own, last := r.measure(), r.state.Load()
		want := ballast.Amount{Bytes: 2*ballast.StartBytes + min(r.largest.Load(), own.Margin), Inodes: ballast.StartInodes}
		if own.Available < 1<<30 && own.Available > want.Bytes+own.Margin {
			files := ballast.Open(n.cfg.Dir.FS(), n.cfg.Dir.Path(), ballast.StartDir)
			_ = files.Grow(want) // after an error, the next round tries again
		}
		// An idle member with enough room doesn't ask the others.
		changed := r.logged.Load()-last.logged > 64<<10 || r.connects.Load() != last.connects && !first
		if changed || own.tight() || own.allowance() < last.allowance/2 {
			r.checks.Wake()
		}
	}
}

// admit waits until a command of the given size may be proposed. The caller must pass the result to done when the
// proposal has ended.
func (r *reserve) admit(ctx context.Context, size int64) (counted int64, err error) {
	for first := r.state.Load(); ; {
		st := r.state.Load()
		if st == nil {
			return 0, nil
		}
		left := st.allowance - (r.logged.Load() - st.logged)
		if r.connects.Load() != st.connects {
			r.checks.Wake()
			left = min(left, 256<<10)
		} else if left/2 > r.n.cfg.MaxPendingBytes { // the commands in flight can't matter
			return 0, nil
		}
		others := r.inFlight.Add(size) - size
		// Each member may admit a command of this size before the next check, and each command takes space in both the
		// log and the snapshot.
		d, room := st.limiting, 2*size*st.members
		if !d.short() && !d.lacks(room) && others < left || ctx.Value(reserveKey{}) != nil {
			return size, nil
		}
		r.done(size)
		switch {
		case d.short(), d.lacks(room) && st != first && st.wanted >= room:
			if !st.rechecks.Swap(true) {
				r.checkAgain()
			}
			return 0, reserveError{d.why(), size}
		case d.lacks(room):
			r.wanted.Store(max(r.wanted.Load(), room)) // if another command overwrites this, the next round repeats it
			r.checks.Wake()
		}
		if wait.Sleep(ctx, time.Millisecond) != nil || r.n.ctx.Err() != nil { // for the next check, or for other commands
			return 0, cmp.Or(ctx.Err(), r.n.live.StoppedErr())
		}
	}
}

func (r *reserve) checkAgain() { r.again.Reset(5 * r.n.live.Heartbeat) }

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
	if r.logged.Add(int64(size))-st.logged > st.allowance/2 {
		r.checks.Wake()
	}
}

func (r *reserve) why() (out []event.Reason) {
	st := r.state.Load()
	if st != nil && st.own.short() {
		out = append(out, st.own.why())
	}
	if st != nil && st.limiting.short() && st.limiting != st.own {
		out = append(out, st.limiting.why())
	}
	return out
}

// measure returns the space on this member's disk.
func (r *reserve) measure() diskRoom {
	disk, v := r.n.cfg.Disk, r.n.live.View()
	d, newest := diskRoom{plenty, v.Status.Self}, disk.Snapshots.Newest()
	free, total, err := r.n.cfg.DiskSpace()
	if err != nil || total <= 0 {
		return d
	}
	d.Available, d.Margin, d.Unsavable = min(free, plenty.Available), ballast.Margin(total), member.IsUnsavable(v.SnapshotErr)
	d.Sending = r.n.streams.isSending()
	var index uint64
	var saved int64
	if newest != nil {
		index, saved = newest.Index, newest.Size()
	}
	logged := disk.Log.Size()
	whole := saved
	exact := d.Available < 8*(d.Margin+saved+logged+r.machineBytes.Load()) // measuring is slow, so do it only on a filling disk
	if r.measuredAt.Swap(index) != index || exact {
		r.machineBytes.Store(r.n.machineBytes())
	}
	if exact {
		var temporary int64
		saved, temporary = disk.Snapshots.Space()
		logged = disk.Log.BytesAfter(index)
		d.Available += temporary // a snapshot that is being written uses the space that is reserved for it
	}
	if disk.Snapshots.Newest() != newest {
		return r.measure() // the same commands may have counted both in the log and in the new snapshot
	}
	// The size of the next snapshot is a guess: a state may keep both a command and its result. After the correction
	// of a state that can't be saved, there must also be room for further commands.
	growth := 2 * logged
	if d.Unsavable {
		growth += logged
	}
	d.Needed = d.Margin + max(saved+growth, disk.Snapshots.AbortedBytes())
	// A member that falls behind receives a snapshot, which shares no files with its state, and then writes the new state
	// beside the old one. Assume that member's disk is as large as this one, because a member that is down can't be asked.
	if slices.ContainsFunc(v.Membership.Members, func(m cluster.Member) bool { return m.ID != d.member.ID && m.NodeRole.StoresData() }) {
		d.Needed = max(d.Needed, d.Margin+max(whole, r.machineBytes.Load())+logged)
	}
	return d
}

// makeRoom is like measure. If the disk lacks the given room, makeRoom first replaces the log and an outdated snapshot
// by a new snapshot. It waits for half an election timeout at most, so that askVoters gets the response in time.
func (r *reserve) makeRoom(ctx context.Context, room int64) diskRoom {
	ctx, cancel := context.WithTimeout(ctx, r.n.live.ElectionTimeout/2)
	defer cancel()
	d := r.measure()
	for busy := true; busy && d.lacks(room); d = r.measure() {
		minBytes := d.Margin / 2
		freeing, err := onLoop(ctx, r.n, func() bool { return r.n.m.Snapshots.FreeSpace(minBytes, true) })
		busy = err == nil && freeing && wait.Sleep(ctx, snapshotPoll) == nil
	}
	return d
}

// check measures the disks, frees space on this member's if it is tight, and decides whether commands are refused.
func (r *reserve) check(ctx context.Context) {
	st := &reserveState{logged: r.logged.Load(), connects: r.connects.Load(), wanted: r.wanted.Swap(0), allowance: plenty.Available}
	st.own = r.makeRoom(ctx, st.wanted)
	if own := st.own; own.tight() {
		// Begin early enough for the commands to continue during the snapshot. A snapshot that doesn't fit would fill
		// the disk for nothing, so try one only while commands are refused anyway.
		minBytes, urgent := max(own.Margin/2, own.spare()/3), own.short()
		if own.Available < own.Needed-own.Margin && !r.state.Load().limiting.short() {
			minBytes, urgent = math.MaxInt64, false
		}
		r.n.call(func() { r.n.m.Snapshots.FreeSpace(minBytes, urgent) })
	}
	voters, needed := r.askVoters(ctx, st.own, wire.Room{Wanted: st.wanted})
	st.limiting, st.members = limitingDisk(voters, needed), int64(len(r.n.live.View().Membership.Members))
	for _, d := range append(voters, st.own) {
		if st.allowance = min(st.allowance, d.allowance()); d.tight() {
			r.checkAgain()
		}
	}
	r.state.Store(st)
}

// limitingDisk returns the disk that must have room for a command to be accepted. A command needs the given number of
// the voters, so the others may run out of space: they can still catch up from a snapshot when they have room again.
// That doesn't hold for a voter whose state can't be saved. Nor does it for a voter that sends a snapshot: it can't
// shorten its log meanwhile, and the receiver can't acknowledge entries until it has installed the snapshot.
func limitingDisk(voters []diskRoom, needed int) diskRoom {
	slices.SortStableFunc(voters, func(a, b diskRoom) int { return cmp.Compare(b.spare(), a.spare()) })
	limiting := diskRoom{RoomReply: plenty}
	for i, d := range voters {
		if i < needed || d.Unsavable || d.Sending {
			limiting = d
		}
	}
	return limiting
}

// askVoters returns the disk space of the voters with data that respond, and how many of them a commit needs.
func (r *reserve) askVoters(ctx context.Context, own diskRoom, req wire.Room) (voters []diskRoom, needed int) {
	ctx, cancel := context.WithTimeout(ctx, r.n.live.ElectionTimeout)
	defer cancel()
	st, v := r.n.Status(), r.n.live.View()
	all := make([]diskRoom, len(st.Members))
	needed = len(v.Membership.Voters())/2 + 1
	var asking sync.WaitGroup
	for i, m := range st.Members {
		switch {
		case m.Role != cluster.Voter || !m.Connected:
		case !m.NodeRole.StoresData():
			needed--
		case m.ID == st.Self.ID:
			all[i] = own
		default:
			asking.Go(func() {
				if resp, _, err := r.n.tr.Call(ctx, v.Addr(m.Member), m.ID, wire.Request{Room: &req}); err == nil {
					all[i] = diskRoom{*cmp.Or(resp.Room, &plenty), m.Member}
				}
			})
		}
	}
	asking.Wait()
	voters = slices.DeleteFunc(all, func(d diskRoom) bool { return d.member.ID == 0 })
	return voters, max(needed, st.Policy.Or(r.n.cfg.Policy).MinCopies, 1)
}

// respond handles the request that another member sends with askVoters. A founder may get it before it knows that the
// cluster exists.
func (r *reserve) respond(ctx context.Context, peer wire.Hello, req wire.Room) wire.Response {
	if v := r.n.live.View(); r.state.Load() == nil || v.InCluster() && peer.ClusterID != v.Status.ClusterID {
		return member.NotMemberResponse()
	}
	var d diskRoom
	r.n.live.RunOwned(func() { d = r.makeRoom(ctx, req.Wanted) })
	return wire.Response{Room: &d.RoomReply}
}
