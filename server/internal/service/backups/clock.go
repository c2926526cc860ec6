package backups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/server/internal/archive"
)

const (
	// compareInterval is the time between two requests for the other members' clocks.
	compareInterval = 2 * time.Second
	// compareTimeout limits such a request. A reading is therefore wrong by at most half of it.
	compareTimeout = 500 * time.Millisecond
	// readingExpiry is how long the clock of a member that doesn't respond still counts.
	readingExpiry = time.Minute
	// jumpDoubt is how long an only member records that its clock may have been right before a jump.
	jumpDoubt = 10 * time.Minute
)

// clusterClock provides the time on which most members' clocks agree. Proposed commands and backup files get their
// timestamps from it, so that one wrong clock doesn't shift the restore points. Unlike [muster.Node.CommandTime], it
// also corrects a clock that is behind, or wrong by seconds.
//
// For each member's clock it stores an origin: the clock's reading minus the time elapsed since the field started. An
// origin changes only when its clock jumps or drifts. So if the local clock jumps, the stored origins of the others
// reveal that, without a request to those members.
type clusterClock struct {
	wall     clock.Clock
	started  time.Time
	wanted   chan struct{} // asks for a comparison ahead of the interval
	compared chan struct{} // closed after the first comparison

	mu       sync.Mutex
	own      time.Time // the origin of wall
	others   map[cluster.NodeID]clockReading
	steady   time.Time // the last origin that no jump or other clock contradicted
	steadyAt time.Time // when that was
	majority bool      // a majority has confirmed steady
	chosen   time.Time // the origin that is in use
	evidence archive.Clocks
}

// clockReading is the clock of another member.
type clockReading struct{ origin, readAt time.Time }

func newClusterClock(wall clock.Clock) *clusterClock {
	return &clusterClock{
		wall: wall, started: time.Now(), others: map[cluster.NodeID]clockReading{},
		wanted: make(chan struct{}, 1), compared: make(chan struct{}),
	}
}

// originOf returns what a clock that shows t now would have shown at c.started. That value stays the same unless the
// clock jumps. Round removes the monotonic reading, which would hide jumps.
func (c *clusterClock) originOf(t time.Time) time.Time { return t.Round(0).Add(-time.Since(c.started)) }

func agree(a, b time.Time) bool { return a.Sub(b).Abs() <= archive.ClockTolerance+compareTimeout/2 }

// read returns the time on which the members' clocks agree, and what is known about clocks that disagree.
func (c *clusterClock) read() (time.Time, archive.Clocks) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.wall.Now().Round(0)
	if own := c.originOf(now); own.Sub(c.own).Abs() > 10*time.Millisecond {
		c.own = own
		c.choose()
		c.wantComparison() // the other clocks may have been set too
	}
	return now.Add(c.chosen.Sub(c.own)), c.evidence
}

func (c *clusterClock) now() time.Time {
	now, _ := c.read()
	return now
}

func (c *clusterClock) wantComparison() {
	select {
	case c.wanted <- struct{}{}:
	default:
	}
}

// awaitComparison waits briefly if the members' clocks have never been compared.
func (c *clusterClock) awaitComparison(ctx context.Context) {
	select {
	case <-c.compared:
		return
	default:
		c.wantComparison()
	}
	select {
	case <-c.compared:
	case <-ctx.Done():
	case <-time.After(compareTimeout / 2):
	}
}

// stamp returns the timestamp for a proposed command.
func (c *clusterClock) stamp(ctx context.Context) time.Time {
	c.awaitComparison(ctx)
	return c.now()
}

// choose decides which member's clock to trust, and sets c.chosen and c.evidence. The caller holds c.mu.
func (c *clusterClock) choose() {
	c.chosen, c.evidence = c.own, archive.Clocks{Compared: c.evidence.Compared}
	if len(c.others) == 0 { // a jump may be a fault or its correction
		if agree(c.own, c.steady) || time.Since(c.steadyAt) > jumpDoubt {
			c.steady, c.steadyAt, c.majority = c.own, time.Now(), false
		} else {
			c.evidence.Other = c.steady.Sub(c.own)
		}
		return
	}
	all := []time.Time{c.own}
	for _, r := range c.others {
		all = append(all, r.origin)
	}
	slices.SortFunc(all, time.Time.Compare)
	agreeing := func(with time.Time) []time.Time {
		return slices.DeleteFunc(slices.Clone(all), func(t time.Time) bool { return !agree(t, with) })
	}
	if median := all[len(all)/2]; 2*len(agreeing(median)) > len(all) {
		if len(all) > 2 && median.Sub(c.own).Abs() > compareTimeout {
			c.chosen = median
		}
		c.steady, c.steadyAt, c.majority, c.evidence.Confirmed = c.chosen, time.Now(), true, true
		return
	}
	// Without a majority, a clock that hasn't jumped is right. If the clocks have drifted apart, none has jumped.
	first, last := all[0], all[len(all)-1]
	c.majority = c.majority && last.Sub(first) > 2*archive.ClockTolerance
	if steady := agreeing(c.steady); c.majority && len(steady) > 0 {
		c.chosen, c.evidence.Confirmed = steady[0], true
	}
	if c.evidence.Other = last.Sub(c.chosen); c.chosen.Sub(first) > c.evidence.Other {
		c.evidence.Other = first.Sub(c.chosen)
	}
}

// record stores the times that the other members' clocks have just reported, forgets old readings, and decides again
// which clock to trust.
func (c *clusterClock) record(members *cluster.Status, readings []clock.Reading) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range readings {
		if !r.At.IsZero() && r.Took <= compareTimeout {
			c.others[members.Members[i].ID] = clockReading{c.originOf(r.Now().Add(r.Took / 2)), r.At}
		}
	}
	maps.DeleteFunc(c.others, func(id cluster.NodeID, r clockReading) bool {
		_, exists := members.Member(id)
		return !exists || time.Since(r.readAt) > readingExpiry
	})
	// Before a member knows a leader, it may lack the members and their connections.
	if _, hasLeader := members.Member(members.Leader); hasLeader && !c.evidence.Compared {
		c.evidence.Compared = true
		close(c.compared)
	}
	c.own = c.originOf(c.wall.Now())
	c.choose()
}

// lead returns how far the clock of a member is ahead of the cluster's time. It returns 0 if the two agree, or if that
// clock is unknown.
func (c *clusterClock) lead(id, self cluster.NodeID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	origin := c.others[id].origin
	if id == self {
		origin = c.own
	}
	if origin.IsZero() || agree(origin, c.chosen) {
		return 0
	}
	return origin.Sub(c.chosen)
}

// compareClocks reads the other members' clocks while backups are on.
func (s *backups) compareClocks(ctx context.Context) {
	for {
		interval := compareInterval
		if s.journal.State().On {
			members := s.Node.Status()
			s.clocks.record(members, s.askForClocks(ctx, members, compareTimeout))
			if _, evidence := s.clocks.read(); !evidence.Compared {
				interval = compareTimeout / 4
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-s.clocks.wanted:
		case <-time.After(interval):
		}
	}
}

// askForClocks returns a reading for each member. It is zero for this member, and for those that don't respond.
func (s *backups) askForClocks(ctx context.Context, members *cluster.Status, timeout time.Duration) []clock.Reading {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	readings := make([]clock.Reading, len(members.Members))
	var group sync.WaitGroup
	for i, m := range members.Members {
		if m.ID == members.Self.ID {
			continue
		}
		group.Go(func() {
			readings[i] = clock.Read(func() (time.Time, error) { return ask[time.Time](ctx, s, m.ID, request{Clock: true}) })
		})
	}
	group.Wait()
	return readings
}

// uploaderTime returns the time by which deadlines are checked. If the members can't tell which clock is right, that is
// the uploader's clock, because the times in the replicated backup record come from it.
func (s *backups) uploaderTime(st *state) time.Time {
	now, evidence := s.clocks.read()
	if evidence.Other == 0 {
		return now
	}
	// The uploader may have used its own clock or a corrected one. Take the one closer to the time it last recorded.
	other, last := now.Add(s.clocks.lead(st.Uploader, s.Node.Glance().Self)), st.Since
	if st.Shipped != nil {
		last = st.Shipped.Time
	} else if st.Verified != nil {
		last = st.Verified.Time
	}
	if other.Sub(last).Abs() < now.Sub(last).Abs() {
		return other
	}
	return now
}

// notesOnClocks returns notes for the backup status about the members' clocks that disagree.
func (s *backups) notesOnClocks() (notes []string) {
	const refused = "--at may refuse the times around changes, but --at-revision works"
	members := s.Node.Status()
	_, evidence := s.clocks.read()
	for _, m := range members.Members {
		switch lead := s.clocks.lead(m.ID, members.Self.ID); {
		case lead == 0:
		case evidence.Other == 0:
			notes = append(notes, fmt.Sprintf("the clock of %s is %s those of most members; backups use the majority's time",
				m.Name, DescribeLead(lead)))
		default:
			notes = append(notes, fmt.Sprintf("the clock of %s is %s another member's, and no majority agrees: %s",
				m.Name, DescribeLead(lead), refused))
		}
	}
	if notes == nil && evidence.Other != 0 {
		return []string{fmt.Sprintf("the clock of %s has jumped by %v: %s",
			members.Self.Name, -evidence.Other.Round(time.Second), refused)}
	}
	return notes
}

// DescribeLead returns a text such as "5s ahead of" or "1h0m0s behind".
func DescribeLead(lead time.Duration) string {
	if lead = lead.Round(time.Second); lead < 0 {
		return fmt.Sprint(-lead, " behind")
	}
	return fmt.Sprint(lead, " ahead of")
}
