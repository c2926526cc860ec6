package fair

import (
	"cmp"
	"math"
	"time"
)

// A command's cost is the estimated time that a fast cluster needs to process it. Only the ratios of these constants
// must be about right, because a Window measures the real speed.
const (
	commandCost = 20 * time.Microsecond
	byteCost    = 10 * time.Nanosecond
	// FreeOps is the number of operations in a command that are included in the command's base cost.
	FreeOps = 8
	// OpCost is the estimated processing time of each operation in a command beyond the first FreeOps.
	OpCost = 4 * time.Microsecond
)

// CostOf returns the estimated time to process the given number of commands with the given total size.
func CostOf(commands, bytes int) time.Duration {
	return time.Duration(commands)*commandCost + time.Duration(bytes)*byteCost
}

// Target is the desired latency from proposing a command to applying it. It equals Delay + Bases*base, where base is
// the latency of one command in an idle cluster. The second term lets a cluster with slow syncs or distant members keep
// its batches large.
type Target struct {
	Delay time.Duration
	Bases int
	// Growth caps the window at this multiple of the load that was in flight when the speed was measured. Without the
	// cap, a few fast commands would suggest a high speed, and a large burst of slow ones would be admitted.
	Growth int
	// Least is the minimum size of the window while the measured load is too light for Growth to reach it. Under a
	// heavier load, the measured speed decides. Its unit is that of [CostOf].
	Least time.Duration
	// Most is the maximum size of the window, whatever the measured speed. If Most is 0, there is no maximum.
	Most time.Duration
}

const (
	// spareCost is the extra capacity, beyond the window, for clients with no queued requests; see [Window.TakeSpare].
	spareCost = time.Millisecond
	// baseRounds is the number of consecutive, lightly loaded measurement rounds from which the latency of an idle
	// cluster is estimated.
	baseRounds = 4
	// basePeriod is the minimum time for which the lowest estimate of the base time is kept; see [Window.BaseTime].
	basePeriod = time.Second
	// maxSlowdown is the largest factor by which commands are assumed to exceed their estimated time; see
	// [Window.IsSmall].
	maxSlowdown = 10
	// largeWrite is the size in bytes above which the duration of a write says little about that of a sync; see
	// [Window.Synced].
	largeWrite = 256 << 10
)

// Window limits the total cost (estimated processing time) of a member's commands that are proposed but not applied. It
// is the only estimator of the cluster's speed.
//
// The load of a command is its own cost plus that of the member's earlier commands in the log. Dividing the load by the
// command's latency gives a speed. The window is that speed times a [Target], as in TCP's BBR. The commands of other
// members lower the speed, so the members share the log without exchanging messages.
//
// The zero value is ready to use. A Window is not safe for concurrent use.
type Window struct {
	// Distance is a known lower bound on a command's latency, such as the round trip to distant voters. It lets the
	// window tell network delay from overload. Otherwise the window would have to shrink to one command to measure that
	// delay.
	Distance time.Duration

	used   time.Duration // by commands that were admitted in turn
	spare  [Levels]time.Duration
	total  time.Duration // used and spare
	oldest time.Time     // about when the oldest command in the log was proposed

	committed tally // the commands of all members, since the start
	members   int

	// rounds counts measurement rounds. A round ends when a command that was proposed during it is applied.
	rounds        uint64
	current, last round

	base        time.Duration // see Target; 0 until it is measured
	nextBase    time.Duration // the lowest round.base of the latest light rounds
	lightRounds int
	syncs       [2]time.Duration // the two latest estimates of the time for a sync

	lowest      [2]time.Duration // the lowest base time in the current and the previous basePeriod; 0: none
	periodStart time.Time
}

// tally counts commands and their bytes.
type tally struct{ commands, bytes int }

// round holds the measurements of a [Window] for one round trip, from proposing a command to applying it.
type round struct {
	load, took time.Duration // of the command with the highest load
	allLoad    time.Duration // the highest load if the commands of all members are counted
	base       time.Duration // the lowest estimate of the base time
	grown      bool          // the window was above its smallest size
}

// Share is the part of a [Window] that one command uses.
type Share struct {
	Taken time.Time
	// Batch is true if the share covers several commands. A batch's latency is not used to estimate the base time. The
	// caller must set Batch before it calls [Window.Measure].
	Batch bool

	of         *time.Duration
	cost, load time.Duration
	loadAge    time.Duration // the age of the oldest command in the load, at the time Taken
	applied    tally         // the commands that were applied at the time Taken
	round      uint64
	grown      bool // see round
}

// Crowding estimates how much of a command's latency, took, was caused by large commands in the log. The result is at
// most the time needed for one command of this size per member. It is 0 if the command is small, or if the other
// commands that were committed meanwhile total less than about half its size. s is the command's share of the window.
func (w *Window) Crowding(s Share, took time.Duration) time.Duration {
	if s.cost <= spareCost || CostOf(0, w.committed.bytes-s.applied.bytes) <= s.cost*3/2 {
		return 0
	}
	return min(took, time.Duration(w.members)*s.cost*maxSlowdown)
}

// Used returns the estimated processing time of this member's commands that are proposed but not applied.
func (w *Window) Used() time.Duration { return w.total }

// Time returns the latency that t allows, given the current estimate of an idle cluster's latency.
func (w *Window) Time(t Target) time.Duration { return t.Delay + time.Duration(t.Bases)*w.BaseTime() }

// SyncTime returns the estimated duration of a sync on this member. A single slow sync doesn't raise it.
func (w *Window) SyncTime() time.Duration { return min(w.syncs[0], w.syncs[1]) }

// BaseTime returns the estimated latency of one command in an idle cluster; see [Target].
//
// Like BBR's round-trip time, it is the minimum of the recent estimates: those of the last one to two seconds. A flood
// of commands also delays syncs and small commands. If each such delay raised the base time, the window would grow, and
// cause longer delays.
func (w *Window) BaseTime() time.Duration {
	base := max(w.base, w.SyncTime())
	for _, lowest := range w.lowest {
		base = min(base, cmp.Or(lowest, base))
	}
	return max(base, w.Distance)
}

// noteBase records the current estimate of the base time in w.lowest, after starting a new period if one is due.
func (w *Window) noteBase(now time.Time) {
	if age := now.Sub(w.periodStart); age >= 2*basePeriod {
		w.lowest, w.periodStart = [2]time.Duration{}, now
	} else if age >= basePeriod {
		w.lowest, w.periodStart = [2]time.Duration{0, w.lowest[0]}, now
	}
	if base := max(w.base, w.SyncTime()); w.lowest[0] == 0 || base < w.lowest[0] {
		w.lowest[0] = base
	}
}

// HasRoom reports whether the window has any capacity left. If so, one more command of any cost may be proposed.
func (w *Window) HasRoom(t Target) bool {
	return w.current.load != 0 && w.hasMinimalRoom() || w.used < w.Size(t)
}

// Size returns the size of the window: the limit on the total cost of the commands in flight.
func (w *Window) Size(t Target) time.Duration {
	if w.current.load == 0 {
		return max(CostOf(t.Growth, 0), t.Least)
	}
	// fitting returns the load that would just meet the latency target, by scaling the load measured in r. The latency
	// of an idle cluster doesn't grow with the load, so it is subtracted from both the target and the measurement.
	fitting := func(r round) float64 {
		return float64(r.load) * min(float64(w.Time(t)-w.BaseTime())/float64(max(r.took-w.BaseTime(), 1)), float64(t.Growth))
	}
	size := time.Duration(math.Ceil(max(fitting(w.current), fitting(w.last))))
	if t.Most != 0 {
		size = min(size, t.Most)
	}
	if max(w.current.load, w.last.load)*time.Duration(t.Growth) < t.Least {
		size = max(size, t.Least)
	}
	return size
}

// IsSmall reports whether the commands in flight are too few to explain the measured latency, even if they take
// maxSlowdown times their estimate. The delay then has another cause, such as a slow disk, and a smaller window would
// only cost throughput.
func (w *Window) IsSmall() bool {
	r := w.last
	return float64(w.used)*float64(r.allLoad)*maxSlowdown < float64(r.load)*float64(r.took)
}

// hasMinimalRoom reports whether a queued command may be proposed even if the window is full. To prevent starvation,
// queued commands may always match the in-flight cost of the commands that bypass the queue via [Window.TakeSpare]. In
// particular, one queued command may always be in flight.
func (w *Window) hasMinimalRoom() bool { return w.used <= w.total-w.used }

// Take reserves room in the window for a command that is being proposed, and stores the reservation in s. unapplied is
// the number of commands that are committed but not yet applied.
func (w *Window) Take(s *Share, cost time.Duration, unapplied int, now time.Time) {
	w.take(s, &w.used, cost, unapplied, now, !w.hasMinimalRoom() && w.used > cost)
}

// TakeSpare is like Take, but draws on spare capacity outside the window, and reports whether there was enough. Use it
// for a [Flow] with no queued requests, passing the level from [Queue.NewAt]. Each level of the fair-queuing tree has
// its own spare capacity, so a client with many key prefixes can't starve other clients.
func (w *Window) TakeSpare(s *Share, level int, cost time.Duration, unapplied int, now time.Time) (ok bool) {
	if ok = w.spare[level]+cost <= spareCost; ok {
		w.take(s, &w.spare[level], cost, unapplied, now, false)
	}
	return ok
}

func (w *Window) take(s *Share, of *time.Duration, cost time.Duration, unapplied int, now time.Time, grown bool) {
	w.noteBase(now)
	if w.total == 0 {
		w.oldest = now
	}
	*of += cost
	w.total += cost
	*s = Share{
		Taken: now, of: of, cost: cost, load: w.total, loadAge: now.Sub(w.oldest), round: w.rounds, grown: grown,
		applied: tally{w.committed.commands - unapplied, w.committed.bytes},
	}
}

// Committed records that commands of the given total size were committed, in a cluster with the given number of members.
func (w *Window) Committed(commands, bytes, members int) {
	w.committed, w.members = tally{w.committed.commands + commands, w.committed.bytes + bytes}, members
}

// Release frees the capacity that Take or TakeSpare reserved for a command.
func (w *Window) Release(s Share) {
	*s.of -= s.cost
	w.total -= s.cost
}

// Synced records how long this member took to write and sync the given number of bytes.
func (w *Window) Synced(bytes int, took time.Duration) {
	// Estimate the sync time as the total time minus the write time. The write time is assumed to be one to four times
	// CostOf(0, bytes), which gives a range; clamp the previous estimate to that range.
	cost := CostOf(0, min(bytes, largeWrite))
	least, most := took-4*cost, took-cost
	// For a large write, that assumption is too inexact. A disk with a high bandwidth would seem to sync in no time,
	// which would close the window. One with a low bandwidth would seem to sync slowly, which would enlarge the window,
	// and so the next write.
	if bytes > largeWrite {
		least = 0
	}
	w.syncs = [2]time.Duration{max(min(w.syncs[0], most), least, 0), w.syncs[0]}
}

// Measure records the latency of the command for which s was reserved. ofClient says whether a client sent it.
func (w *Window) Measure(s Share, took time.Duration, ofClient bool) {
	if s.round == w.rounds {
		w.endRound()
	}
	took, w.oldest = max(took, 1), s.Taken
	r := &w.current
	if s.load >= r.load {
		// Speed is load divided by time. The load includes earlier in-flight commands, so measure the time from when
		// they were proposed. Using only this command's latency would overstate the speed: results arrive in batches,
		// so most of the earlier commands may already have been applied when this one was proposed.
		r.load, r.took = s.load, max(took, s.loadAge)
	}
	commands := w.committed.commands - s.applied.commands
	allLoad := max(CostOf(commands, w.committed.bytes-s.applied.bytes), s.load)
	// Estimate the idle latency as the measured latency minus the cost of all commands committed meanwhile. Only their
	// sizes are known, so assume that on average they cost at least as much as this command. Double the cost, because
	// sending, writing and applying a command don't overlap.
	alike := time.Duration(commands) * s.cost
	base := max(took-2*max(allLoad, alike), 1)
	allLoad = max(allLoad, min(alike, time.Duration(w.members)*s.load))
	r.allLoad, r.base, r.grown = max(r.allLoad, allLoad), min(cmp.Or(r.base, base), base), r.grown || s.grown || s.Batch
	if w.base == 0 && commands <= 1 && !ofClient { // a client's first command may be delayed by the arrival of its flood
		w.base = base
	}
	w.base = min(w.base, took)
}

// endRound begins a new measurement round, and updates the estimate of an idle cluster's latency.
//
// Only lightly loaded rounds may raise the estimate. Otherwise queuing delay would raise it, which would enlarge the
// window and cause yet more queuing. An estimate that is too low corrects itself: it shrinks the windows of all members
// until the load is light.
func (w *Window) endRound() {
	r := w.current
	w.rounds, w.last, w.current = w.rounds+1, r, round{}
	// Skip the round unless the load was light enough to measure idle latency. The load is light if this member's
	// window stayed at its minimum, and the other members had little more in flight than this one.
	if r.load == 0 || r.grown || r.allLoad > time.Duration(max(w.members, 1))*(r.load+spareCost) {
		w.nextBase, w.lightRounds = 0, 0
		return
	}
	w.nextBase = min(cmp.Or(w.nextBase, r.base), r.base)
	if w.lightRounds++; w.lightRounds == baseRounds {
		w.base, w.nextBase, w.lightRounds = w.nextBase, 0, 0
	}
}
