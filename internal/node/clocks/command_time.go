package clocks

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// The state machine takes its time from the commands' timestamps, and that time never goes back. One command from a
// clock that is years ahead would therefore freeze it for years. The state machine can't tell such a command from the
// first one after a long pause, so the proposing node checks its clock against the other members' clocks.
const (
	timeTolerance = time.Minute          // how far one time may be ahead of another, and still agree with it
	pollExpiry    = 5 * time.Second      // how long the clocks of a poll are used
	largeJump     = 360 * 24 * time.Hour // smallest jump that is delayed if no other clock can confirm it
	jumpDelay     = 10 * time.Minute     // how long such a jump is delayed
)

// isAhead reports whether a is ahead of b by more than timeTolerance.
func isAhead(a, b time.Time) bool { return a.After(b.Add(timeTolerance)) }

// neverSet reports whether t is so early that its clock can't have been set.
func neverSet(t time.Time) bool { return t.Year() < 1990 }

// overflows reports whether t is too far in the future to be stored in a command, as int64 nanoseconds.
func overflows(t time.Time) bool { return t.Year() > 2261 }

// wallTime returns the time of this node's clock, without the monotonic reading that would hide a jump.
func (c *Monitor) wallTime() time.Time { return c.Clock.Now().Round(0) }

// clockPoll is one round of asking all other members for their time. Concurrent callers share it.
type clockPoll struct {
	members int
	began   time.Time
	done    chan struct{} // closed when the other fields are set

	clocks []clock.Reading
	enough bool // a quorum or the leader has responded
	ended  time.Time
}

func (p *clockPoll) isDone() bool { return wait.IsClosed(p.done) }

// replicatedTime returns the time of the state machine, or the zero time if it has none.
func (c *Monitor) replicatedTime() time.Time {
	if c.Machine != nil {
		return c.Machine.ReplicatedTime().Round(0)
	}
	return time.Time{}
}

// CommandTime returns the timestamp to put in a new command; see muster.Node.CommandTime.
func (c *Monitor) CommandTime(ctx context.Context) time.Time {
	t, checked := c.tryCommandTime(ctx)
	if !checked {
		// Wait for a quorum and try again. Otherwise the command itself would wait for the quorum, and then be applied
		// with a time from before the outage.
		if _, err := c.Cluster.ReadIndex(ctx); err == nil {
			t, _ = c.tryCommandTime(ctx)
		}
	}
	return t
}

// tryCommandTime is like CommandTime, but polls the members' clocks at most once. checked is false if too few members
// have responded.
func (c *Monitor) tryCommandTime(ctx context.Context) (t time.Time, checked bool) {
	t, checked = c.wallTime(), true
	var unused *event.Reason
	// Check this node's clock against the other members' only if it is more than timeTolerance ahead of the state
	// machine's time. A smaller step forward is tolerated even if the clock is wrong.
	if isAhead(t, c.replicatedTime()) {
		p, err := c.awaitPoll(ctx)
		if err != nil {
			return c.replicatedTime(), false
		}
		t, unused = c.chooseTime(p)
		checked = p.enough
	}
	if c.unused.Load() != unused && c.unused.Swap(unused) == nil && unused != nil {
		c.Live.Logger.Warn(unused.Text, "reason", unused.Code, "way_out", unused.WayOut)
	}
	return t, checked
}

// chooseTime picks the timestamp for a command. If it doesn't use the local clock, it also returns the reason.
func (c *Monitor) chooseTime(p *clockPoll) (time.Time, *event.Reason) {
	own, replicated := c.watchClock(), c.replicatedTime()
	if !p.enough {
		// Fall back to the state machine's time, which is always safe: a later command can advance it, whereas a jump
		// ahead can't be undone.
		return replicated, new(diagnose.ClockUnchecked())
	}
	clocks := []time.Time{own}
	for _, r := range p.clocks {
		clocks = append(clocks, r.Now())
	}
	slices.SortFunc(clocks, time.Time.Compare)
	if len(clocks)%2 == 0 && isAhead(replicated, clocks[0]) && !overflows(own) {
		clocks = clocks[1:] // a clock that is known to be behind must not win a tie
	}
	if len(clocks) == 1 {
		return c.delayJump(own, replicated)
	}
	// Compare with the lower median, the latest time that a majority of the clocks has reached.
	if majority := clocks[(len(clocks)-1)/2]; isAhead(own, majority) {
		return majority, new(diagnose.ClockOutvoted(formatTime(own), formatTime(majority)))
	}
	return own, nil
}

// delayJump returns a command's timestamp when there is no other member's clock to compare with. It normally returns
// the local time. After a large forward jump, it distrusts the local clock for jumpDelay: it returns the time as if
// there had been no jump, along with a diagnostic reason.
func (c *Monitor) delayJump(own, replicated time.Time) (time.Time, *event.Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.fallback.Now()
	if overflows(t) || !replicated.IsZero() && (t.Before(replicated) || t.Sub(replicated) >= largeJump) {
		t, c.fallback = replicated, clock.Reading{Wall: replicated, At: time.Now()}
	}
	if !overflows(own) && (neverSet(t) || own.Sub(t) < largeJump || time.Since(c.jumped) >= jumpDelay) {
		return own, nil
	}
	return t, new(diagnose.ClockJumped(formatTime(own), formatTime(t)))
}

// watchClock returns the local time. If the clock has jumped since the last call, it records the jump.
func (c *Monitor) watchClock() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.watchClockLocked()
}

func (c *Monitor) watchClockLocked() time.Time {
	own := c.wallTime()
	if own.Sub(c.last.Now()).Abs() > timeTolerance {
		c.jumped, c.fallback = time.Now(), c.last
	}
	if !agree(own, c.last.Now()) {
		c.poll = nil // the other clocks may have been set too
	}
	c.last = clock.Reading{Wall: own, At: time.Now()}
	return own
}

// awaitPoll returns the result of a recent poll of the members' clocks, waiting for one to finish if necessary.
func (c *Monitor) awaitPoll(ctx context.Context) (*clockPoll, error) {
	// Catch up before concluding that this node is the only member. Just after a start, the membership comes from the
	// snapshot and may be outdated.
	if !c.caughtUp.Load() && len(c.Live.View().Membership.Members) <= 1 {
		if _, err := c.Cluster.ReadIndex(ctx); err != nil {
			return nil, err
		}
		c.caughtUp.Store(true)
	}
	c.watchClock()
	p := c.currentPoll(func(p *clockPoll) bool {
		expired := p.isDone() && (!p.enough || time.Since(p.ended) > pollExpiry)
		return expired || p.members != len(c.Live.View().Membership.Members)
	})
	_, err := live.Receive(ctx, c.Live, p.done)
	return p, err
}

// currentPoll returns the latest poll of the members' clocks. It starts a new poll if there is none, or if the latest
// is outdated.
func (c *Monitor) currentPoll(outdated func(*clockPoll) bool) *clockPoll {
	c.mu.Lock()
	if p := c.poll; p != nil && !outdated(p) {
		c.mu.Unlock()
		return p
	}
	v := c.Live.View()
	p := &clockPoll{members: len(v.Membership.Members), began: time.Now(), done: make(chan struct{})}
	c.poll = p
	c.mu.Unlock() // Go waits for the event loop
	c.Go(func() { c.pollClocks(v, p) })
	return p
}

// pollClocks reads the other members' clocks into p. It leaves out a clock that was never set, or whose time is too
// late to be stored in a command.
func (c *Monitor) pollClocks(v *member.View, p *clockPoll) {
	defer func() {
		p.ended = time.Now()
		close(p.done)
	}()
	// The poll uses the node's context, so that one caller who gives up doesn't end it for the others.
	ctx, cancel := context.WithTimeout(c.Live.Context(), member.CallTimeout)
	defer cancel()
	self, voters := c.Live.Self, v.Membership.Voters()
	responses := make(chan clockResponse, p.members)
	asked := slices.DeleteFunc(slices.Clone(v.Membership.Members), func(m cluster.Member) bool { return c.ignores(m.ID) })
	for _, m := range asked {
		c.Live.Go(func() { responses <- clockResponse{m.ID, c.read(ctx, v.Addr(m), m.ID)} })
	}
	var grace <-chan time.Time
	votes, agreeing := 0, 0
	for range asked {
		var r clockResponse
		select {
		case r = <-responses:
		case <-grace:
			return
		}
		if r.Wall.IsZero() {
			continue
		}
		if r.from != self && !neverSet(r.Wall) && !overflows(r.Wall) {
			p.clocks = append(p.clocks, r.Reading)
		}
		if slices.Contains(voters, r.from) {
			votes++
		}
		if !p.enough && (2*votes > len(voters) || r.from != self && r.from == v.Status.Leader) {
			p.enough, grace = true, time.After(c.Live.ElectionTimeout/2) // the others may be down
		}
		if agree(c.wallTime(), r.Wall) && !overflows(r.Wall) {
			agreeing++
		}
		// Stop early if a majority agrees with this node's clock, because the remaining responses can't change that.
		if p.enough && 2*agreeing > len(asked) {
			return
		}
	}
}

// clockResponse is one member's clock reading. The reading is zero if the member did not respond.
type clockResponse struct {
	from cluster.NodeID
	clock.Reading
}

// Why returns diagnostics about this node's clock and the state machine's time.
func (c *Monitor) Why() (out []event.Reason) {
	if r := c.unused.Load(); r != nil {
		out = append(out, diagnose.About(c.Live.Self, "", *r))
	}
	if replicated, own := c.replicatedTime(), c.wallTime(); isAhead(replicated, own) {
		out = append(out, diagnose.TimeAhead(formatTime(replicated), formatTime(own)))
	}
	return out
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
