package fair

import (
	"cmp"
	"time"
)

// The cost of a command is the time that a fast cluster needs for it. Only the ratios must be about right, because a
// Window measures the real speed.
const (
	commandCost = 20 * time.Microsecond
	byteCost    = 10 * time.Nanosecond
	// FreeOps is the number of operations that the cost of a command covers.
	FreeOps = 8
	// OpCost is the cost of each further operation.
	OpCost = 4 * time.Microsecond
)

// CostOf returns the cost of commands that have the given size in total.
func CostOf(commands, bytes int) time.Duration {
	return time.Duration(commands)*commandCost + time.Duration(bytes)*byteCost
}

// Target is the time that commands should spend in the log, from their proposal until they are applied. It is Delay
// plus Bases times the base time, which is the time of one command in an idle cluster. So a cluster with slow syncs or
// a distant quorum keeps its large batches.
type Target struct {
	Delay time.Duration
	Bases int
	// Growth is the largest factor by which the window may exceed the load that was measured. A few cheap commands
	// must not let a large burst of expensive ones into the log.
	Growth int
	// Least and Most are the minimum and the maximum size of the window, in the unit of [CostOf]. They override the
	// measured speed. If Most is 0, there is no maximum.
	Least, Most time.Duration
}

const (
	// spareCost is the size of the room outside the window; see [Window.TakeSpare].
	spareCost = time.Millisecond
	// baseRounds is the number of consecutive rounds with a light load from which the base time is measured.
	baseRounds = 4
	// maxSlowdown is how many times longer than its cost a load is assumed to take at most; see [Window.IsSmall].
	maxSlowdown = 10
)

// Window limits the cost of a member's commands that are proposed but not applied. It is the only estimator of
// the cluster's speed.
//
// The load of a command is its own cost plus that of the member's earlier commands in the log. When the command is
// applied, so is its whole load, which shows a speed. The window is that speed times a [Target], as in TCP's BBR. The
// commands of other members lower the speed, so the members share the log without exchanging messages.
//
// The zero value is ready to use. A Window is not safe for concurrent use.
type Window struct {
	// Distance is a known lower bound of the base time. Without it, a window that is in use must shrink to one command
	// to find out that the quorum has moved far away.
	Distance time.Duration

	used   time.Duration // by commands that were admitted in turn
	spare  [Levels]time.Duration
	total  time.Duration // used and spare
	oldest time.Time     // about when the oldest command in the log was proposed

	committed tally // the commands of all members, since the start
	members   int

	// A round ends when a command that was proposed during that round is applied.
	rounds        uint64
	current, last round

	base        time.Duration // see Target; 0 until it is measured
	nextBase    time.Duration // the lowest round.base of the latest light rounds
	lightRounds int
	syncs       [2]time.Duration // the two latest estimates of the time for a sync
}

// tally counts commands and their bytes.
type tally struct{ commands, bytes int }

// round is what a [Window] has measured for the commands that were applied in one round.
type round struct {
	load, took time.Duration // of the command with the highest load
	allLoad    time.Duration // the highest load if the commands of all members are counted
	base       time.Duration // the lowest estimate of the base time
	grown      bool          // the window was above its smallest size
}

// Share is the part of a [Window] that one command uses.
type Share struct {
	Taken time.Time

	of         *time.Duration
	cost, load time.Duration
	loadAge    time.Duration // the age of the oldest command in the load, at the time Taken
	applied    tally         // the commands that were applied at the time Taken
	round      uint64
	grown      bool // see round
}

// WasCrowded reports whether the command of s is large, and other commands of more than about half its size were
// committed while it was in the log.
func (w *Window) WasCrowded(s Share) bool {
	return s.cost > spareCost && CostOf(0, w.committed.bytes-s.applied.bytes) > s.cost*3/2
}

// Used returns the cost of the commands in the log.
func (w *Window) Used() time.Duration { return w.total }

// Time returns the duration of t at the current base time.
func (w *Window) Time(t Target) time.Duration { return t.Delay + time.Duration(t.Bases)*w.BaseTime() }

// SyncTime returns the estimated duration of a sync on this member. A single slow sync doesn't raise it.
func (w *Window) SyncTime() time.Duration { return min(w.syncs[0], w.syncs[1]) }

// BaseTime returns the base time; see [Target].
func (w *Window) BaseTime() time.Duration { return max(w.base, w.SyncTime(), w.Distance) }

// HasRoom reports whether another command may be proposed. The command may be larger than the room.
func (w *Window) HasRoom(t Target) bool {
	if w.current.load == 0 || w.used < t.Least {
		return w.used < max(CostOf(t.Growth, 0), t.Least)
	}
	// Only the time beyond the base time depends on the load.
	size := func(r round) float64 {
		return float64(r.load) * min(float64(w.Time(t)-w.BaseTime())/float64(max(r.took-w.BaseTime(), 1)), float64(t.Growth))
	}
	return w.hasMinimalRoom() || float64(w.used) < max(size(w.current), size(w.last)) && (t.Most == 0 || w.used < t.Most)
}

// IsSmall reports whether commands take over maxSlowdown times longer than the cost of the log suggests. Then the delay
// has another cause, such as a disk that has become slow, and a smaller window would only cost throughput.
func (w *Window) IsSmall() bool {
	r := w.last
	return float64(w.used)*float64(r.allLoad)*maxSlowdown < float64(r.load)*float64(r.took)
}

// hasMinimalRoom reports whether the smallest window has room. It holds one command, or as much as is in the spare room.
// Otherwise the commands in the spare room could starve the waiting ones.
func (w *Window) hasMinimalRoom() bool { return w.used <= w.total-w.used }

// Take reserves room for a command that is proposed at the time now, and stores the reservation in s. unapplied is the
// number of committed commands that are not applied yet.
func (w *Window) Take(s *Share, cost time.Duration, unapplied int, now time.Time) {
	w.take(s, &w.used, cost, unapplied, now, !w.hasMinimalRoom() && w.used > cost)
}

// TakeSpare is like Take, but uses room outside the window. It is for a flow that has no waiting requests, and reports
// whether there was enough room. level is the result of [Queue.NewAt]. Each level has its own room, so a client with
// many prefixes can't use up that for other clients.
func (w *Window) TakeSpare(s *Share, level int, cost time.Duration, unapplied int, now time.Time) (ok bool) {
	if ok = w.spare[level]+cost <= spareCost; ok {
		w.take(s, &w.spare[level], cost, unapplied, now, false)
	}
	return ok
}

func (w *Window) take(s *Share, of *time.Duration, cost time.Duration, unapplied int, now time.Time, grown bool) {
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

// Release returns a share.
func (w *Window) Release(s Share) {
	*s.of -= s.cost
	w.total -= s.cost
}

// Synced records that this member has written and synced the given number of bytes in the time took.
func (w *Window) Synced(bytes int, took time.Duration) {
	// Writing the bytes takes between one and four times their cost, and the sync takes the rest. The previous estimate
	// stays if it is in that range.
	cost := CostOf(0, bytes)
	w.syncs = [2]time.Duration{max(min(w.syncs[0], took-cost), took-4*cost, 0), w.syncs[0]}
}

// Measure records that the command of s has taken the given time. ofClient says whether a client has sent it.
func (w *Window) Measure(s Share, took time.Duration, ofClient bool) {
	if s.round == w.rounds {
		w.endRound()
	}
	took, w.oldest = max(took, 1), s.Taken
	r := &w.current
	if s.load >= r.load {
		// Results are delivered in batches, so most of the load may have been applied before this command was proposed.
		// Then took alone would show far too high a speed.
		r.load, r.took = s.load, max(took, s.loadAge)
	}
	commands := w.committed.commands - s.applied.commands
	allLoad := max(CostOf(commands, w.committed.bytes-s.applied.bytes), s.load)
	// The commands of other members may cost as much as this one, although they are small. A command is sent, written
	// and applied in turn, so the load takes about twice its cost.
	alike := time.Duration(commands) * s.cost
	base := max(took-2*max(allLoad, alike), 1)
	allLoad = max(allLoad, min(alike, time.Duration(w.members)*s.load))
	r.allLoad, r.base, r.grown = max(r.allLoad, allLoad), min(cmp.Or(r.base, base), base), r.grown || s.grown
	if w.base == 0 && commands <= 1 && !ofClient { // a client's first command may be delayed by the arrival of its flood
		w.base = base
	}
	w.base = min(w.base, took)
}

// endRound begins a new round, and raises the base time if the cluster has become slower.
//
// A command behind many others must not raise the base time, or a longer log would justify a larger window. If the base
// time is too low, the windows of all members shrink until the load is light.
func (w *Window) endRound() {
	r := w.current
	w.rounds, w.last, w.current = w.rounds+1, r, round{}
	// A round is light if this member had its smallest window, and the others had not much more in the log.
	if r.load == 0 || r.grown || r.allLoad > time.Duration(max(w.members, 1))*(r.load+spareCost) {
		w.nextBase, w.lightRounds = 0, 0
		return
	}
	w.nextBase = min(cmp.Or(w.nextBase, r.base), r.base)
	if w.lightRounds++; w.lightRounds == baseRounds {
		w.base, w.nextBase, w.lightRounds = w.nextBase, 0, 0
	}
}
