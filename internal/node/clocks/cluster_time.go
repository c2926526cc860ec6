package clocks

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/replicated"
)

// pollWait is how long ClusterTime waits for a poll of the members' clocks, counted from the start of the poll. It is
// also the minimum time between two polls.
const pollWait = 500 * time.Millisecond

// agree reports whether two clock readings are within a second of each other.
func agree(a, b time.Time) bool { return a.Sub(b).Abs() <= time.Second }

// ClusterTime returns the time on which most clocks agree; see private.Node.ClusterTime.
func (c *Monitor) ClusterTime(ctx context.Context) clock.ClusterTime {
	t := c.vote()
	incomplete := !t.Confirmed && slices.ContainsFunc(c.Transport.Peers(), c.isUnread)
	p := c.currentPoll(func(p *clockPoll) bool { return incomplete && p.isDone() && time.Since(p.began) > pollWait })
	if !p.isDone() {
		select {
		case <-p.done:
		case <-ctx.Done():
		case <-time.After(pollWait - time.Since(p.began)):
		}
	}
	return c.vote()
}

// isUnread reports whether a peer is connected, but its clock is unknown.
func (c *Monitor) isUnread(p transport.PeerStatus) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return p.Connected && c.skews[p.ID].At.IsZero() && !c.ignores(p.ID)
}

// ignores reports whether id is a learner outside the voter zones. Such a distant member's clock is not used, because
// reading it would delay commands.
func (c *Monitor) ignores(id cluster.NodeID) bool {
	all := &c.Live.View().Membership
	m, _ := all.Member(id)
	return id != c.Live.Self && replicated.IsRemote(all.Policy, m)
}

// vote derives the cluster's time from the latest readings of the members' clocks. It extrapolates the readings with
// the monotonic clock, so a jump in this node's wall clock doesn't affect them.
func (c *Monitor) vote() clock.ClusterTime {
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.watchClockLocked()
	clocks := append(make([]time.Time, 0, 8), own)
	for id, s := range c.skews {
		if c.ignores(id) {
			continue
		}
		if t := s.Wall.Add(c.last.At.Sub(s.At)); own.Before(t) || own.After(t.Add(s.Took)) {
			clocks = append(clocks, t.Add(s.Took/2))
		} else { // a slow response is no sign of a wrong clock
			clocks = append(clocks, own)
		}
	}
	slices.SortFunc(clocks, time.Time.Compare)
	median, agreeing := clocks[len(clocks)/2], 0
	for _, t := range clocks {
		if agree(t, median) {
			agreeing++
		}
	}
	t := clock.ClusterTime{Now: own, Confirmed: agreeing > max(len(clocks)/2, 1)}
	if t.Confirmed && len(clocks) > 2 && median.Sub(own).Abs() > clockSkew {
		t.Now = median
	}
	switch before := c.steady.Wall.Add(c.last.At.Sub(c.steady.At)); {
	case t.Confirmed || agree(own, before) || time.Since(c.steady.At) > jumpDelay:
		c.steady = clock.Reading{Wall: t.Now, At: c.last.At}
	case len(clocks) == 1: // the jump may be a fault or its correction
		clocks = append(clocks, before)
	default: // the other members have not noticed the jump yet, and would trust this node's timestamps
		t.Now = before
	}
	for _, other := range clocks {
		if d := other.Sub(t.Now); !t.Confirmed && d.Abs() > t.Dissent.Abs() {
			t.Dissent = d
		}
	}
	return t
}
