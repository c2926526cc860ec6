package fair

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// The cost of a command is the time that a cluster is assumed to need for it. Only the ratios must be about right,
// because a Window adapts to the real speed.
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

const (
	// A command's delay is the time that it takes beyond twice the time in an idle cluster.
	targetDelay   = 12 * time.Millisecond  // in the log, during an overload
	overloadDelay = 130 * time.Millisecond // in the queue and the log together, above which there is an overload

	overloadTime = 200 * time.Millisecond // how long an overload lasts after its last sign
	growthTime   = 500 * time.Millisecond // in this time without delays, a window grows by its own size

	recentCommands = 10_000 // about so many commands show which part of the log a member has

	slowSamples = 5                    // so many slow commands under a light load show that the cluster itself is slow
	fastCluster = 6 * time.Millisecond // up to this time for a command, the smallest window allows enough throughput
)

// The pause after a large command is about pauseRatio times as long as the command was delayed.
const (
	pauseRatio = 6
	maxPause   = 120 * time.Millisecond
)

// The sizes of a window, as costs.
const (
	minWindow    = 750 * time.Microsecond
	normalWindow = 36 * time.Millisecond  // 1,000 small transactions, or 3.6 MB
	maxWindow    = 640 * time.Millisecond // 64 MB
	spareWindow  = time.Millisecond       // see Window.TakeSpare
)

// Window limits the cost of a member's commands that are proposed but not applied. Like a congestion window of TCP,
// it times one command at a time, and shrinks when commands take longer than in an idle cluster. That includes
// delays by the commands of other members, so the members share the log without exchanging messages.
//
// A small window makes batches small, which costs throughput. So the window is below its normal size only during an
// overload: while the clients of all members have more requests outstanding than that size, or while their requests
// take long.
//
// The zero value is ready to use. A Window is not safe for concurrent use.
type Window struct {
	size  time.Duration // minus normalWindow
	used  time.Duration
	peak  time.Duration // the most that was used while the current command was timed
	spare [Levels]time.Duration

	idle      time.Duration   // how long a command takes in an idle cluster
	slower    []time.Duration // the times of the latest commands under a light load, if all were above idle
	committed time.Duration   // the cost of all members' commands since the timed command was proposed
	probing   bool            // the next command is timed alone; see estimateIdle
	members   int
	own, all  int64 // recently committed commands: of this member, and of all members

	overloaded  bool
	overloadEnd time.Time
	delay       time.Duration // the recent average of the time that a command waits and is in the log

	timedWait time.Duration // before the command was proposed
	timedAt   time.Time     // zero if no command is being timed
	appliedAt time.Time     // of the last command that was timed
}

// Share is the part of a [Window] that one command uses.
type Share struct {
	Timed bool // the window times this command
	cost  time.Duration
	of    *time.Duration
}

// HasRoom reports whether another command may be proposed. The command may be larger than the room.
func (w *Window) HasRoom() bool { return w.used == 0 || w.used < w.Size() && !w.probing }

// Overloaded reports whether the window may be below its normal size.
func (w *Window) Overloaded() bool { return w.overloaded }

// Size returns the cost at which the window is full.
func (w *Window) Size() time.Duration {
	if w.overloaded {
		return normalWindow + w.size
	}
	return normalWindow + max(w.size, 0)
}

// NoteWaiting records that commands of the given total cost, which may be 0, wait at the time now.
func (w *Window) NoteWaiting(cost time.Duration, now time.Time) {
	// A client may spread its flood over the members. Their parts of the log show how much they have outstanding.
	outstanding := w.used + cost
	if w.own > 0 {
		outstanding = min(outstanding*time.Duration(w.all)/time.Duration(w.own), outstanding*time.Duration(w.members))
	}
	if outstanding > normalWindow {
		w.overloaded, w.overloadEnd = true, now.Add(overloadTime)
	}
}

// Take returns a share for a command that is proposed now. since is the start of its wait, or zero.
func (w *Window) Take(cost time.Duration, since time.Time) Share {
	s := Share{Timed: w.timedAt.IsZero(), cost: cost, of: &w.used}
	if s.Timed {
		w.timedAt, w.committed, w.peak = time.Now(), 0, 0
		w.timedWait = w.timedAt.Sub(cmp.Or(since, w.timedAt))
		w.overloaded = w.timedAt.Before(w.overloadEnd)
	}
	w.used += cost
	w.peak = max(w.peak, w.used)
	return s
}

// TakeSpare tries to take a share outside a full window, for a flow that has no waiting requests. level is the result
// of [Queue.NewAt]. Each level has its own room, so a client with many prefixes can't use up that for other clients.
func (w *Window) TakeSpare(level int, cost time.Duration) (Share, bool) {
	if w.spare[level]+cost > spareWindow || w.probing && w.spare[level] > 2*commandCost {
		return Share{}, false
	}
	w.spare[level] += cost
	return Share{cost: cost, of: &w.spare[level]}, true
}

// Commands describes commands that were committed together.
type Commands struct {
	All, Own int // Own counts those that this member has proposed
	Bytes    int // of all
}

// Committed records that commands were committed in a cluster with the given number of members.
func (w *Window) Committed(c Commands, members int) {
	w.committed, w.members = w.committed+CostOf(c.All, c.Bytes), max(members, 1)
	if w.own, w.all = w.own+int64(c.Own), w.all+int64(c.All); w.all > recentCommands {
		w.own, w.all = w.own/2, w.all/2
	}
}

// estimateIdle updates w.idle after a command of the given cost took the given time.
//
// A command behind many others must not raise the estimate, or a longer queue would justify a larger window. If the
// estimate is too low, all windows shrink until the load is light.
func (w *Window) estimateIdle(cost, took time.Duration) {
	// If others is negative, commands cost more than their size shows, so the load is unknown.
	others := w.committed - cost
	light := others > -minWindow && others <= 2*time.Duration(w.members)*minWindow+spareWindow && w.used <= 2*minWindow
	switch took = max(0, took-ownTime(cost)); {
	case w.appliedAt.IsZero() && light:
		w.idle = min(took, overloadDelay)
	case w.probing:
		w.idle, w.slower, w.probing = min(took, slices.Min(w.slower)), w.slower[:0], false
	case took <= w.idle:
		w.idle, w.slower = (w.idle+took)/2, w.slower[:0]
	case light:
		if w.slower = append(w.slower, took); len(w.slower) < slowSamples {
			return
		}
		// For a very slow store, even the smallest window is no light load. So a single command confirms a large rise.
		least := slices.Min(w.slower)
		if w.probing = w.overloaded && least > w.idle+targetDelay; !w.probing {
			w.idle, w.slower = least, w.slower[:0]
		}
	}
}

// Release returns the share of a command that was applied, or that has failed.
//
// If pause is positive, the window stays full for that time. The caller must then release the share held.
func (w *Window) Release(s Share, applied bool) (pause time.Duration, held Share) {
	if *s.of -= s.cost; !s.Timed {
		return 0, held
	}
	now, began := time.Now(), w.timedAt
	if w.timedAt = (time.Time{}); !applied {
		w.slower, w.probing = w.slower[:0], false
		return 0, held
	}
	took := now.Sub(began)
	w.estimateIdle(s.cost, took)
	w.appliedAt = now
	delay := took - 2*w.idle - ownTime(s.cost) // under load, a command also waits for the sync before its own
	w.resize(took, delay)
	// A single long delay, as for an election, must not count as an overload.
	if w.delay += (min(w.timedWait+delay, 3*overloadDelay) - w.delay) / 5; w.delay > overloadDelay {
		// The next sign may come only when the commands in the log have been applied.
		w.overloaded, w.overloadEnd = true, now.Add(overloadTime+2*took)
	}
	// A window can't be smaller than one command, but one large command of each member may be too much.
	if s.cost < w.Size() || delay <= 0 || !w.overloaded || w.committed < s.cost*3/2 {
		return 0, held
	}
	w.used += s.cost
	pause = min(pauseRatio*min(delay, ownTime(s.cost)), maxPause)
	// With equal pauses, all members would propose at the same moments.
	return pause/2 + rand.N(pause), Share{cost: s.cost, of: &w.used}
}

// ownTime returns how long a command of the given cost takes by itself: it is sent, written and applied in turn.
func ownTime(cost time.Duration) time.Duration { return 2 * cost }

// resize adapts the window after a command that took the given time, of which delay was caused by the load.
//
// The window shrinks fast and grows slowly, so it stays small where long delays are frequent. A small window grows
// by a larger part of its size, so the windows of all members converge.
func (w *Window) resize(took, delay time.Duration) {
	size := normalWindow + w.size
	if delay > overloadDelay {
		size = min(size, w.peak)
	}
	if delay > targetDelay {
		size /= min(1+delay/targetDelay, 4)
	} else {
		size += (size + minWindow) * min(took, growthTime) / growthTime
	}
	// In a slow cluster, times also vary more, and a small window costs the most throughput.
	if delay < 2*w.idle {
		size = max(size, min((w.idle-fastCluster)/2, 3*w.peak))
	}
	// Members without an overload keep their normal windows, and would take almost the whole log.
	size = max(size, (w.committed-3*w.peak)/time.Duration(w.members+1))
	// A window that was not filled has not shown that the cluster can take more.
	w.size = min(max(size, minWindow), max(normalWindow, 2*w.peak), maxWindow) - normalWindow
}

// AppliedSince reports whether a timed command was applied after t, which shows that the cluster works.
func (w *Window) AppliedSince(t time.Time) bool { return w.appliedAt.After(t) }
