package engine

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBackgroundWorkPausesOnlyWhileItKeepsUpWithWrites(t *testing.T) {
	const flushBytes, full = 1000, pauseRatio * workSlice
	for name, c := range map[string]struct {
		prepare      func(*Database)
		flush, merge time.Duration
	}{
		"steady writes":          {func(*Database) {}, full, full},
		"no writes":              {func(*Database) { time.Sleep(restTime) }, 0, 0},
		"a burst":                {func(d *Database) { d.NoteWrite(flushBytes) }, 0, 0},
		"a caller waits":         {func(d *Database) { d.Hurry() }, 0, 0},
		"a caller has waited":    {func(d *Database) { d.Hurry()() }, full, full},
		"a caller needs a flush": {func(d *Database) { d.load.flushing.Add(1) }, 0, full},
		"flushes are behind":     {func(d *Database) { d.Unflushed.Store(2 * flushBytes) }, 0, full},
		"merges take long":       {func(d *Database) { d.load.flushes.Add(pauseRatio / 2) }, full, full / 2},
		"merges are behind":      {func(d *Database) { d.load.flushes.Add(2 * pauseRatio) }, full, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &Database{load: load{opened: time.Now(), flushBytes: flushBytes}}
			d.scheduler = newScheduler(d)
			time.Sleep(burstTime)
			d.NoteWrite(flushBytes)
			c.prepare(d)
			pause := func(pace func() bool) time.Duration {
				began := time.Now()
				pace()
				time.Sleep(workSlice)
				pace()
				return time.Since(began) - workSlice
			}
			if flush, merge := pause(d.paceFlush), pause(d.paceMerge); flush != c.flush || merge != c.merge {
				t.Errorf("%s: a flush pauses %v and a merge %v, want %v and %v", name, flush, merge, c.flush, c.merge)
			}
		})
	}
}

func TestScanPausesOnlyAsLongAsAllowed(t *testing.T) {
	const pause = workSlice * pauseRatio / 2
	for _, allowed := range []time.Duration{0, 3 * pause} {
		synctest.Test(t, func(t *testing.T) {
			d := &Database{load: load{opened: time.Now(), flushBytes: 1000}}
			d.NoteWrite(1)
			began, pace := time.Now(), d.PaceScan(allowed)
			for range 10 {
				time.Sleep(workSlice)
				pace(smallJob)
			}
			if paused := time.Since(began) - 10*workSlice; paused != allowed {
				t.Errorf("the scan paused for %v, want %v", paused, allowed)
			}
		})
	}
}
