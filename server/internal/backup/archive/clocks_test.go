package archive

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
)

const aYear = 365 * 24 * time.Hour

// withClock calls do while the clock of c is wrong. The history of c keeps the true times.
func (c *cluster) withClock(offset time.Duration, do func()) {
	known := len(c.history)
	c.now = c.now.Add(offset)
	do()
	c.now = c.now.Add(-offset)
	for i := known; i < len(c.history); i++ {
		c.history[i].Time = c.history[i].Time.Add(-offset)
	}
}

// runWithClocks writes files as release 0.3.0 does. The uploader and another member take turns to receive writes.
func (c *cluster) runWithClocks(files int, uploader, other time.Duration) {
	for i := range files {
		if i == 0 {
			c.withClock(uploader, func() { c.ship(); c.full() })
		}
		c.withClock([]time.Duration{other, uploader}[i%2], func() { c.put("a", "1"); c.put("a", "2") })
		c.withClock(uploader, func() { c.ship() })
	}
}

var candidateRevisions = regexp.MustCompile(`clock .* one of the revisions (\d+) to (\d+)`)

// checkTimes fails the test if a time in a period gives a wrong state or wrong candidates. It returns the last refusal.
func (c *cluster) checkTimes(from, to time.Time) (refusal error) {
	c.t.Helper()
	s, step := c.series(), max(to.Sub(from)/time.Duration(depth.Pick(7, 100)), 1700*time.Millisecond)
	for at := (Moment{Time: from}); at.Time.Before(to); at.Time = at.Time.Add(step) {
		want := c.stateAt(at)
		x, err := prepare(c.t.Context(), c, s, at, ReadOptions{})
		switch {
		case err == nil && x.plan.at.Seq == want.Position.Seq:
			continue
		case err == nil:
			c.t.Errorf("%v gives position %d, want %d", at.Time, x.plan.at.Seq, want.Position.Seq)
		case errors.Is(err, ErrClocks):
			m := candidateRevisions.FindStringSubmatch(err.Error())
			if m == nil || must(strconv.ParseInt(m[1], 10, 64)) > want.Revision || must(strconv.ParseInt(m[2], 10, 64)) < want.Revision {
				c.t.Errorf("revision %d is no candidate: %v", want.Revision, err)
			}
		case !errors.Is(err, ErrNoRestorePoint):
			c.t.Errorf("the error names no revisions: %v", err)
		}
		refusal = err
	}
	return refusal
}

// readAt calls read in a bubble whose clock shows the time of c.
func (c *cluster) readAt(t *testing.T, read func()) {
	synctest.Test(t, func(inner *testing.T) {
		time.Sleep(time.Until(c.now))
		outer := c.folder
		c.t, c.folder = inner, openFolder(inner, c.dir)
		defer func() { c.t, c.folder = t, outer }()
		read()
	})
}

func TestAWrongClockNeverGivesAWrongState(t *testing.T) {
	depth.Slow(t)
	for _, offset := range []time.Duration{-aYear, -time.Hour, -15 * time.Second, 15 * time.Second, time.Hour, aYear} {
		for who, clocks := range map[string][2]time.Duration{
			"uploader": {offset, 0}, "proposer": {0, offset}, "only member": {offset, offset},
		} {
			for when, files := range map[string][2]int{"always": {0, 0}, "at first": {0, 12}, "at last": {4, 0}, "once": {4, 12}} {
				if who == "only member" && when != "once" && offset < time.Hour {
					continue // the files have no evidence
				}
				t.Run(fmt.Sprint(who, " ", when, " ", offset), func(t *testing.T) {
					c := newCluster(t, newFolder(t), 1)
					c.runWithClocks(files[0], 0, 0)
					c.runWithClocks(4, clocks[0], clocks[1])
					c.runWithClocks(files[1], 0, 0)
					end := c.last().Time
					c.readAt(t, func() {
						_ = c.checkTimes(c.history[1].Time, end)
						// No catalog records the clock's jump. So if any file is out of order, all times are refused.
						inOrder := who == "proposer" || offset == aYear || when == "at first" && offset < 0
						if err := c.checkTimes(end.Add(-time.Second), end); files[1] > 0 && inOrder && err != nil {
							t.Errorf("long after the clock was corrected: %v", err)
						}
					})
				})
			}
		}
	}
}

func TestTimesAroundARunAYearAheadAreRestored(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.runWithClocks(20, 0, 0)
	jumped := c.last().Time.Add(-time.Second)
	c.runWithClocks(20, aYear, aYear)
	c.remove(c.ship()) // the next file replaces an empty one
	var returned time.Time
	for i := range 20 {
		if written := c.put("a", "3"); i == nearbyFiles+1 {
			returned = written.Time
		}
		c.ship()
	}
	last := c.full()
	for range 2 { // before and after a merge
		c.readAt(t, func() {
			if err := errors.Join(c.checkTimes(c.history[1].Time, jumped), c.checkTimes(returned, last.Time)); err != nil {
				t.Error(err)
			}
			wantError(t, c.checkTimes(jumped, returned), "not confirmed")
			if w := c.series().Windows(); len(w) != 1 || w[0].Last != last.Point() {
				t.Errorf("the windows are %+v", w)
			}
		})
		at := Moment{Time: returned.Add(time.Millisecond)}
		if got := c.restores(at, c.stateAt(at)); got.Time.After(at.Time) {
			t.Errorf("the state at %v is said to be of %v", at.Time, got.Time)
		}
		for _, group := range c.series().Mergeable(func(File) bool { return true }) {
			must(Merge(t.Context(), c, c.opt.Series, group))
			for _, f := range group {
				c.remove(f)
			}
		}
	}
}

func TestSmallSkewAndSlowCommitsAreNotRefused(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.runWithClocks(4, 400*time.Millisecond, -400*time.Millisecond)
	c.withClock(-20*time.Second, func() { c.put("a", "waited for a leader") })
	c.runWithClocks(4, -400*time.Millisecond, 400*time.Millisecond)
	c.now = c.now.Add(time.Minute)
	c.full()
	c.put("a", "shipped without a quorum")
	c.view(func(v journal.View) {
		must(WriteChanges(t.Context(), c, v, ChangesOptions{WriteOptions: c.opt, Since: c.since, Until: c.since, Now: c.tick()}))
	})
	c.runWithClocks(2, 0, 0)
	for s, at := c.series(), c.history[1].Time; at.Before(c.since); at = at.Add(time.Second) {
		if _, err := prepare(t.Context(), c, s, Moment{Time: at}, ReadOptions{}); err != nil {
			t.Error(err)
		}
	}
}

func TestTheReadersClockCountsUnlessMembersHaveAgreed(t *testing.T) {
	for _, confirmed := range []bool{false, true} {
		c := newCluster(t, newFolder(t), 1)
		c.clocks = Clocks{Compared: true, Confirmed: confirmed}
		c.runWithClocks(2, 0, 0)
		c.readAt(t, func() {
			_, err := prepare(c.t.Context(), c, c.series(), Moment{Time: c.since}, ReadOptions{ReaderAhead: time.Hour})
			if errors.Is(err, ErrClocks) == confirmed {
				c.t.Errorf("confirmed: %t, error: %v", confirmed, err)
			}
		})
	}
}

// Members without a quorum date their files like the last recorded one, and their files overlap.
func TestFilesShippedWithoutAQuorumKeepTheirTimes(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.clocks = Clocks{Compared: true}
	c.runWithClocks(2, 0, 0)
	since := c.since
	for range nearbyFiles + 4 {
		var f File
		for range 2 {
			c.put("a", "shipped without a quorum")
			opt := ChangesOptions{WriteOptions: c.opt, Since: since, Until: since, Now: c.tick(), Clocks: c.clocks}
			c.view(func(v journal.View) { f = must(WriteChanges(t.Context(), c, v, opt)) })
		}
		c.trim(f)
	}
	if err := c.checkTimes(c.history[1].Time, c.last().Time); err != nil {
		t.Error(err)
	}
}

func TestAnUnconfirmedClockLeavesConfirmedTimesAlone(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.clocks = Clocks{Compared: true, Confirmed: true}
	c.runWithClocks(4, 0, 0)
	end := c.last().Time
	c.clocks = Clocks{Compared: true, Other: aYear}
	c.runWithClocks(2, -aYear, 0)
	if err := c.checkTimes(c.history[1].Time, end); err != nil {
		t.Error(err)
	}
}

func TestAClockThatStaysWrongForLongGivesNoWrongState(t *testing.T) {
	depth.Slow(t)
	for _, offset := range []time.Duration{-30 * time.Second, 30 * time.Second} {
		c := newCluster(t, newFolder(t), 1)
		c.runWithClocks(20, 0, 0)
		c.runWithClocks(60, offset, offset)
		c.runWithClocks(20, 0, 0)
		c.full()
		for range 2 { // before and after a merge
			c.readAt(t, func() { wantError(t, c.checkTimes(c.history[1].Time, c.last().Time), "not confirmed") })
			for _, group := range c.series().Mergeable(func(File) bool { return true }) {
				must(Merge(t.Context(), c, c.opt.Series, group))
			}
		}
	}
}

// A pause looks like a jump forward, so it says nothing about when a clock went wrong or was corrected.
func TestAPauseDoesNotConfirmAWrongClock(t *testing.T) {
	depth.Slow(t)
	for _, offset := range []time.Duration{-30 * time.Second, 30 * time.Second} {
		c := newCluster(t, newFolder(t), 1)
		c.clocks = Clocks{Compared: true}
		c.runWithClocks(20, 0, 0)
		for range 3 {
			c.runWithClocks(20, offset, offset)
			c.now = c.now.Add(40 * time.Second)
		}
		c.runWithClocks(20, offset, offset)
		c.runWithClocks(20, 0, 0)
		c.readAt(t, func() { wantError(t, c.checkTimes(c.history[1].Time, c.last().Time), "not confirmed") })
	}
}

func TestJumpsAddUpEvenIfTheOldestAreDropped(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.runWithClocks(4, 0, 0)
	s := c.series()
	for range 20 {
		s.Catalog.Jumps.All = AppendJump(s.Catalog.Jumps.All, Jump{Seq: c.last().Position.Seq, From: c.now, To: c.now.Add(time.Minute)})
	}
	_, err := prepare(t.Context(), c, s, Moment{Time: c.history[2].Time}, ReadOptions{})
	wantError(t, err, "wrong by 20m0s")
}

// A stopping member uploads its last changes, but doesn't record the upload in the replicated state. After a restart,
// the cluster therefore uploads the same changes again, with a later time.
func TestChangesThatAreShippedTwiceShowNoJump(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.clocks = Clocks{Compared: true, Confirmed: true}
	c.runWithClocks(2, 0, 0)
	var last File
	for range 3 {
		c.put("a", "shipped at a stop")
		now := c.tick()
		opt := ChangesOptions{WriteOptions: c.opt, Since: c.since, Until: now, Now: now, Clocks: c.clocks}
		opt.From, opt.FromRevision = last.To, last.Revision
		c.view(func(v journal.View) { last = must(WriteChanges(t.Context(), c, v, opt)) })
	}
	c.now = c.now.Add(time.Minute)
	c.runWithClocks(2, 0, 0)
	if err := c.checkTimes(c.history[1].Time, c.last().Time); err != nil {
		t.Error(err)
	}
}
