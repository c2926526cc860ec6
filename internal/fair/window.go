package fair

import "time"

// The cost of a command is the time that a cluster is assumed to need for it. Only the ratios must be about right,
// because a Window adapts to the real speed.
const (
	// OpCost is the cost of a small command, or of one more operation in a command.
	OpCost   = 20 * time.Microsecond
	byteCost = 10 * time.Nanosecond
)

// CostOf returns the cost of commands that have the given size in total.
func CostOf(commands, bytes int) time.Duration {
	return time.Duration(commands)*OpCost + time.Duration(bytes)*byteCost
}

const (
	// targetDelay is how long commands may wait behind each other in the log, where they can't take turns.
	targetDelay = 20 * time.Millisecond

	// The sizes of a window, as costs.
	minWindow   = 4 * time.Millisecond
	startWindow = 20 * time.Millisecond
	maxWindow   = 640 * time.Millisecond // 64 MB
	windowStep  = 500 * time.Microsecond // see Window.Release
	spareWindow = 2 * time.Millisecond   // see Window.TakeSpare
)

// Window limits the cost of a member's commands that are proposed but not applied. Like a congestion window of TCP
// Vegas, it times one command at a time, and shrinks when commands take longer than in an idle cluster. That includes
// delays by the commands of other members, so the members share the log without exchanging messages.
//
// The zero value is ready to use. A Window is not safe for concurrent use.
type Window struct {
	size  time.Duration // minus startWindow
	used  time.Duration
	peak  time.Duration // the most that was used while the current command was timed
	spare [Levels]time.Duration

	idleCommit time.Duration // how long a commit takes in an idle cluster
	committed  time.Duration // the cost of all members' commands since the timed command was proposed

	timedAt   time.Time // zero if no command is being timed
	timedCost time.Duration
	appliedAt time.Time // of the last command that was timed
}

// Share is the part of a [Window] that one command uses.
type Share struct {
	Timed bool // the window times this command; see [Window.Committed]
	cost  time.Duration
	of    *time.Duration
}

// HasRoom reports whether another command may be proposed. The command may be larger than the room.
func (w *Window) HasRoom() bool { return w.used < w.Size() }

// Size returns the cost at which the window is full.
func (w *Window) Size() time.Duration { return startWindow + w.size }

// Take returns a share for a command that is proposed now.
func (w *Window) Take(cost time.Duration) Share {
	s := Share{Timed: w.timedAt.IsZero(), cost: cost, of: &w.used}
	if s.Timed {
		w.timedAt, w.timedCost, w.committed, w.peak = time.Now(), cost, 0, 0
	}
	w.used += cost
	w.peak = max(w.peak, w.used)
	return s
}

// TakeSpare tries to take a share outside a full window, for a flow that has no waiting requests. level is the result
// of [Queue.NewAt]. Each level has its own room, so a client with many prefixes can't use up that for other clients.
func (w *Window) TakeSpare(level int, cost time.Duration) (Share, bool) {
	if w.spare[level]+cost > spareWindow {
		return Share{}, false
	}
	w.spare[level] += cost
	return Share{cost: cost, of: &w.spare[level]}, true
}

// Committed records that commands of any of the cluster's members were committed. timed says whether the command
// that the window times is among them.
func (w *Window) Committed(cost time.Duration, timed bool, members int) {
	if w.committed += cost; !timed || w.timedAt.IsZero() {
		return
	}
	switch took := max(0, time.Since(w.timedAt)-w.timedCost); {
	case took < w.idleCommit:
		w.idleCommit -= (w.idleCommit - took) / 2
	case w.committed-w.timedCost <= time.Duration(members)*minWindow+spareWindow:
		// The disks or the network are slow. A commit behind many others must not count, or a longer queue would
		// justify a larger window. If the estimate is too low, all windows shrink until this case applies.
		w.idleCommit += (took - w.idleCommit) / 4
	}
}

// Release returns the share of a command that was applied, or that has failed.
func (w *Window) Release(s Share, applied bool) {
	if *s.of -= s.cost; !s.Timed {
		return
	}
	now, began := time.Now(), w.timedAt
	if w.timedAt = (time.Time{}); !applied {
		return
	}
	w.appliedAt = now
	// Under load, a command also waits for the syncs before its own.
	target, took := targetDelay+2*w.idleCommit, max(now.Sub(began), 1)
	factor := min((1+float64(target)/float64(took))/2, 2)
	// All members multiply by about the same factor. Adding a constant makes their windows converge to the same size.
	size := time.Duration(float64(w.Size())*factor) + windowStep
	// A window that was not filled has not shown that the cluster can take more.
	w.size = min(max(size, minWindow), max(startWindow, 2*w.peak), maxWindow) - startWindow
}

// AppliedSince reports whether a timed command was applied after t, which shows that the cluster works.
func (w *Window) AppliedSince(t time.Time) bool { return w.appliedAt.After(t) }
