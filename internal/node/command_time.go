package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/statemachine"
)

// A replicated time never goes back, so one command from a clock that is years ahead would stop it for years. The
// state machine can't tell such a command from the first one after a long pause, but the other members' clocks can.
const (
	timeTolerance = time.Minute          // how far one time may be ahead of another, and still agree with it
	pollExpiry    = 5 * time.Second      // how long the clocks of a poll are used
	largeJump     = 360 * 24 * time.Hour // smallest jump that is delayed if no other clock can confirm it
	jumpDelay     = 10 * time.Minute     // how long such a jump is delayed
)

// isAhead reports whether a is ahead of b by more than the tolerance.
func isAhead(a, b time.Time) bool { return a.After(b.Add(timeTolerance)) }

// neverSet reports whether t is so early that its clock can't have been set.
func neverSet(t time.Time) bool { return t.Year() < 1990 }

// overflows reports whether t is too late for nanoseconds in an int64, which is how commands store it.
func overflows(t time.Time) bool { return t.Year() > 2261 }

// clockReading is what a wall clock has shown at one moment of the monotonic clock.
type clockReading struct{ wall, at time.Time }

// now returns the reading plus the time that has passed since. A zero reading stays zero.
func (r clockReading) now() time.Time {
	if r.wall.IsZero() {
		return r.wall
	}
	return r.wall.Add(time.Since(r.at))
}

// wallTime returns the time of this node's clock, without the monotonic reading that would hide a jump.
func (n *Node) wallTime() time.Time { return n.cfg.Clock.Now().Round(0) }

// commandClock is the state of CommandTime.
type commandClock struct {
	unused   atomic.Pointer[event.Reason] // why the last call did not use the clock, or nil
	caughtUp atomic.Bool                  // the membership has been up to date since the start

	mu       sync.Mutex
	poll     *clockPoll   // the last one, or nil
	last     clockReading // of this node's clock
	jumped   time.Time    // when the clock has last jumped, or the node has started
	fallback clockReading // replaces the clock while a jump is delayed
}

// clockPoll is a request for the clocks of all other members. Concurrent callers share it.
type clockPoll struct {
	members int
	done    chan struct{} // closed when the other fields are set

	clocks []clockReading
	enough bool // a quorum or the leader has responded
	ended  time.Time
}

// expired reports whether the poll has ended, and new callers need another one.
func (p *clockPoll) expired() bool {
	select {
	case <-p.done:
		return !p.enough || time.Since(p.ended) > pollExpiry
	default:
		return false
	}
}

// replicatedTime returns the time of the state machine, or the zero time if it has none.
func (n *Node) replicatedTime() time.Time {
	if machine, ok := n.cfg.Disk.Machine.(statemachine.Timekeeper); ok && !n.idle {
		return machine.ReplicatedTime().Round(0)
	}
	return time.Time{}
}

// CommandTime returns the time for a command; see muster.Node.CommandTime.
func (n *Node) CommandTime(ctx context.Context) time.Time {
	t, checked := n.tryCommandTime(ctx)
	if !checked {
		// The command would wait for a quorum too. It would then be applied with the time from before the outage.
		if _, err := n.ReadIndex(ctx); err == nil {
			t, _ = n.tryCommandTime(ctx)
		}
	}
	return t
}

// tryCommandTime is like CommandTime, but polls at most once. checked is false if too few members have responded.
func (n *Node) tryCommandTime(ctx context.Context) (t time.Time, checked bool) {
	t, checked = n.wallTime(), true
	var unused *event.Reason
	if isAhead(t, n.replicatedTime()) {
		p, err := n.awaitPoll(ctx)
		if err != nil {
			return n.replicatedTime(), false
		}
		t, unused = n.chooseTime(p)
		checked = p.enough
	}
	if c := &n.commandClock; c.unused.Load() != unused && c.unused.Swap(unused) == nil && unused != nil {
		n.log.Warn(unused.Text, "reason", unused.Code, "way_out", unused.WayOut)
	}
	return t, checked
}

// chooseTime returns the time for a command, with a reason if that is not the time of this node's clock.
func (n *Node) chooseTime(p *clockPoll) (time.Time, *event.Reason) {
	own, replicated := n.watchClock(), n.replicatedTime()
	if !p.enough {
		return replicated, new(diagnose.ClockUnchecked())
	}
	clocks := []time.Time{own}
	for _, c := range p.clocks {
		clocks = append(clocks, c.now())
	}
	slices.SortFunc(clocks, time.Time.Compare)
	if len(clocks)%2 == 0 && isAhead(replicated, clocks[0]) && !overflows(own) {
		clocks = clocks[1:] // a clock that is known to be behind must not win a tie
	}
	if len(clocks) == 1 {
		return n.commandClock.delayJump(own, replicated)
	}
	// A majority of the clocks has reached the lower median.
	if majority := clocks[(len(clocks)-1)/2]; isAhead(own, majority) {
		return majority, new(diagnose.ClockOutvoted(formatTime(own), formatTime(majority)))
	}
	return own, nil
}

// delayJump is chooseTime for a clock that can't be compared with another.
func (c *commandClock) delayJump(own, replicated time.Time) (time.Time, *event.Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.fallback.now()
	if overflows(t) || !replicated.IsZero() && (t.Before(replicated) || t.Sub(replicated) >= largeJump) {
		t, c.fallback = replicated, clockReading{replicated, time.Now()}
	}
	if !overflows(own) && (neverSet(t) || own.Sub(t) < largeJump || time.Since(c.jumped) >= jumpDelay) {
		return own, nil
	}
	return t, new(diagnose.ClockJumped(formatTime(own), formatTime(t)))
}

// watchClock returns the time of this node's clock, and records a jump since the last call.
func (n *Node) watchClock() time.Time {
	c := &n.commandClock
	c.mu.Lock()
	defer c.mu.Unlock()
	own := n.wallTime()
	if own.Sub(c.last.now()).Abs() > timeTolerance {
		c.jumped, c.fallback = time.Now(), c.last
		c.poll = nil // the other clocks may have been set too
	}
	c.last = clockReading{own, time.Now()}
	return own
}

// awaitPoll returns a recent poll that has ended.
func (n *Node) awaitPoll(ctx context.Context) (*clockPoll, error) {
	c := &n.commandClock
	// After a start the membership is that of the snapshot, in which this node may still be alone.
	if !c.caughtUp.Load() && len(n.live.view.Load().Membership.Members) <= 1 {
		if _, err := n.ReadIndex(ctx); err != nil {
			return nil, err
		}
		c.caughtUp.Store(true)
	}
	n.watchClock()
	v := n.live.view.Load()
	c.mu.Lock()
	p := c.poll
	if p == nil || p.expired() || p.members != len(v.Membership.Members) {
		p = &clockPoll{members: len(v.Membership.Members), done: make(chan struct{})}
		c.poll = p
		n.call(func() { n.spawn(func() { n.pollClocks(v, p) }) }) // on the event loop, spawn can't race with Close
	}
	c.mu.Unlock()
	_, err := receive(ctx, n, p.done)
	return p, err
}

// pollClocks carries out a poll. It leaves out the clocks that can't be right.
func (n *Node) pollClocks(v *member.View, p *clockPoll) {
	defer func() {
		p.ended = time.Now()
		close(p.done)
	}()
	ctx, cancel := context.WithTimeout(n.ctx, member.CallTimeout)
	defer cancel()
	self, voters := n.cfg.Self.NodeID, v.Membership.Voters()
	responses := make(chan clockResponse, p.members)
	for _, m := range v.Membership.Members {
		n.spawn(func() { responses <- n.askClock(ctx, v, m) })
	}
	var grace <-chan time.Time
	votes, agreeing := 0, 0
	for range p.members {
		var r clockResponse
		select {
		case r = <-responses:
		case <-grace:
			return
		}
		if r.wall.IsZero() {
			continue
		}
		if r.from != self && !neverSet(r.wall) && !overflows(r.wall) {
			p.clocks = append(p.clocks, r.clockReading)
		}
		if slices.Contains(voters, r.from) {
			votes++
		}
		if !p.enough && (2*votes > len(voters) || r.from != self && r.from == v.Status.Leader) {
			p.enough, grace = true, time.After(n.electionTimeout()/2) // the others may be down
		}
		if !isAhead(n.wallTime(), r.wall) && !overflows(r.wall) {
			agreeing++
		}
		if p.enough && 2*agreeing > p.members {
			return
		}
	}
}

// clockResponse is the clock of a member. The reading is zero if the member has not responded.
type clockResponse struct {
	from cluster.NodeID
	clockReading
}

// askClock reads the clock of a member, which may be this one.
func (n *Node) askClock(ctx context.Context, v *member.View, m cluster.Member) clockResponse {
	if m.ID == n.cfg.Self.NodeID {
		return clockResponse{m.ID, clockReading{n.wallTime(), time.Now()}}
	}
	_, hello, err := n.tr.Call(ctx, v.Addr(m), m.ID, wire.Request{Probe: &wire.Probe{}})
	if err != nil {
		return clockResponse{from: m.ID}
	}
	return clockResponse{m.ID, clockReading{time.UnixMilli(hello.Now), time.Now()}}
}

// whyTime returns the reasons about this node's clock and the replicated time.
func (n *Node) whyTime() (out []event.Reason) {
	if r := n.commandClock.unused.Load(); r != nil {
		out = append(out, diagnose.About(n.cfg.Self.NodeID, "", *r))
	}
	if replicated, own := n.replicatedTime(), n.wallTime(); isAhead(replicated, own) {
		out = append(out, diagnose.TimeAhead(formatTime(replicated), formatTime(own)))
	}
	return out
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
