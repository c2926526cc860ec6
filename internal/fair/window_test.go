package fair

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

var testTarget = Target{Delay: 12 * time.Millisecond, Bases: 3, Growth: 2}

// cluster applies all commands in a window as one batch.
type cluster struct {
	Window
	now                  time.Time
	perBatch, perCommand time.Duration
	others               int // commands of other members in each batch
}

// batch proposes at most n small commands, applies them, and returns their number.
func (c *cluster) batch(n int) int {
	var shares []Share
	for len(shares) < n && c.HasRoom(testTarget) {
		shares = append(shares, Share{})
		c.Take(&shares[len(shares)-1], commandCost, 0, c.now)
	}
	took := c.perBatch + time.Duration(len(shares)+c.others)*c.perCommand
	c.now = c.now.Add(took)
	c.Committed(len(shares)+c.others, 0, 3)
	for _, s := range shares {
		c.Release(s)
		c.Measure(s, took, true)
	}
	return len(shares)
}

// flood keeps the window full for a number of batches, and returns the size of the last.
func (c *cluster) flood(batches int) (size int) {
	for range batches {
		size = c.batch(100_000)
	}
	return size
}

func TestWindowShrinksOnlyIfThatShortensTheDelay(t *testing.T) {
	depth.Slow(t)
	for name, c := range map[string]struct {
		perBatch, perCommand time.Duration
		least, most          int
	}{
		"a fast cluster":    {time.Millisecond, 10 * time.Microsecond, 1000, 1600},
		"a distant quorum":  {100 * time.Millisecond, 10 * time.Microsecond, 18_000, 24_000},
		"a very slow store": {time.Millisecond, 15 * time.Millisecond, 1, 10},
	} {
		// The cluster was fast before, so the window must find the new base time during the flood. That takes up to
		// twice basePeriod, and the window then doubles in each batch.
		cl := &cluster{perBatch: time.Millisecond}
		cl.batch(1)
		cl.perBatch, cl.perCommand = c.perBatch, c.perCommand
		for _, batches := range []int{45, 100} {
			if got := cl.flood(batches); got < c.least || got > c.most {
				t.Errorf("%s, after %d batches: the window allows %d commands, want %d to %d", name, batches, got, c.least, c.most)
			}
		}
	}
}

func TestFirstBurstOnASlowDiskDoesNotShrinkTheWindow(t *testing.T) {
	c := &cluster{perBatch: 100 * time.Millisecond}
	c.Synced(100, c.perBatch)
	c.Synced(100, c.perBatch)
	if got := c.flood(10); got < 1024 {
		t.Errorf("the tenth batch has %d commands, want the window to double with each", got)
	}
}

func TestLargeWritesSayLittleAboutTheSyncTime(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct{ sync, took, least time.Duration }{
		"a high bandwidth":    {100 * ms, 100 * ms, 80 * ms},
		"a low bandwidth":     {ms, 2 * time.Second, ms},
		"a disk that is fast": {100 * ms, 10 * ms, 0},
	} {
		var w Window
		for range 2 {
			w.Synced(0, tt.sync)
		}
		for range 10 {
			w.Synced(16<<20, tt.took)
		}
		if got, most := w.SyncTime(), min(tt.sync, tt.took); got < tt.least || got > most {
			t.Errorf("%s: the sync time is %v, want %v to %v", name, got, tt.least, most)
		}
	}
}

func TestLeastYieldsToTheSpeedUnderLoad(t *testing.T) {
	target := Target{Delay: 30 * time.Millisecond, Growth: 32, Least: CostOf(1000, 0)}
	for measured, want := range map[int]bool{1: true, 100: false} {
		var w Window
		var s Share
		w.Take(&s, CostOf(measured, 0), 0, time.Time{})
		w.Release(s)
		w.Measure(s, time.Second, true)
		if w.Take(&s, target.Least/2, 0, time.Time{}); w.HasRoom(target) != want {
			t.Errorf("after %d slow commands, the window has room: %t, want %t", measured, !want, want)
		}
	}
}

// A member that overestimates the base time keeps a large window, and its commands delay the clients of all members.
func TestDelaysAreNotTakenForTheBaseTime(t *testing.T) {
	t.Run("behind the flood of another member", func(t *testing.T) {
		c := &cluster{perCommand: 50 * time.Microsecond, others: 2000}
		if c.flood(50); c.base != 0 {
			t.Errorf("the base time is %v", c.base)
		}
	})
	t.Run("of a few slow syncs", func(t *testing.T) {
		c := &cluster{}
		for n := range 50 {
			if c.perBatch = time.Millisecond; n%10 >= 7 {
				c.perBatch = time.Second
			}
			if c.batch(1); c.base > time.Millisecond {
				t.Fatalf("after %d commands, the base time is %v", n+1, c.base)
			}
		}
	})
}

func TestEachLevelHasItsOwnSpareRoom(t *testing.T) {
	var w Window
	taken := 0
	for ok := true; ok; taken++ {
		ok = w.TakeSpare(new(Share), 1, commandCost, 0, time.Time{})
	}
	if ok := w.TakeSpare(new(Share), 0, commandCost, 0, time.Time{}); !ok || taken != 51 {
		t.Errorf("attempt %d has failed, and another level has room: %t", taken, ok)
	}
}

// A flood delays syncs. If the base time rose immediately, the window would grow, and the syncs would be delayed more.
func TestBaseTimeRisesOnlyAfterASecondOfSlowSyncs(t *testing.T) {
	var w Window
	now := time.Unix(1, 0)
	// run alternates syncs and proposals for the total time, and returns the resulting base time.
	run := func(sync, total time.Duration) time.Duration {
		for end := now.Add(total); now.Before(end); now = now.Add(sync) {
			var s Share
			w.Synced(0, sync)
			w.Take(&s, commandCost, 0, now)
			w.Release(s)
		}
		return w.BaseTime()
	}
	const fast, slow = time.Millisecond, 50 * time.Millisecond
	for _, c := range []struct{ sync, total, want time.Duration }{
		{fast, basePeriod / 2, fast},
		{slow, basePeriod - slow, fast},
		{fast, 2 * fast, fast},
		{slow, 2*basePeriod + 2*slow, slow},
		{fast, 2 * fast, fast},
	} {
		if got := run(c.sync, c.total); got != c.want {
			t.Fatalf("after %v of syncs of %v, the base time is %v, want %v", c.total, c.sync, got, c.want)
		}
	}
}
