package fair

import (
	"testing"
	"testing/synctest"
	"time"
)

// floodWindow keeps w full of small commands, which are applied in batches that take the time batchTime. It returns
// the size of the largest batch after the window has adapted.
func floodWindow(w *Window, batchTime func(commands int) time.Duration) (largest int) {
	w.Release(w.Take(commandCost, time.Time{}), true) // the cluster was fast before
	for round := range 100 {
		w.NoteWaiting(time.Second, time.Now())
		var batch []Share
		for w.HasRoom() {
			batch = append(batch, w.Take(commandCost, time.Time{}))
		}
		time.Sleep(batchTime(len(batch)))
		w.Committed(Commands{All: len(batch), Own: len(batch)}, 3)
		for _, s := range batch {
			w.Release(s, true)
		}
		if round >= 20 {
			largest = max(largest, len(batch))
		}
	}
	return largest
}

func TestWindowShrinksOnlyIfThatShortensTheDelay(t *testing.T) {
	for name, c := range map[string]struct {
		perBatch, perCommand time.Duration
		least, most          int
	}{
		"a fast cluster":    {time.Millisecond, 10 * time.Microsecond, 800, 1500},
		"a distant quorum":  {100 * time.Millisecond, 10 * time.Microsecond, 5000, 20_000},
		"a very slow store": {time.Millisecond, 15 * time.Millisecond, 1, 50},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := floodWindow(&Window{}, func(n int) time.Duration { return c.perBatch + time.Duration(n)*c.perCommand })
			if got < c.least || got > c.most {
				t.Errorf("%s: the window allows %d commands, want %d to %d", name, got, c.least, c.most)
			}
		})
	}
}

// A member that overestimates the idle time keeps a large window, and its commands delay the clients of all members.
func TestFirstCommandDuringAFloodIsNotTakenForTheIdleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Window
		first := w.Take(commandCost, time.Time{})
		time.Sleep(100 * time.Millisecond)
		w.Committed(Commands{All: 2000, Own: 1}, 3)
		if w.Release(first, true); w.idle != 0 {
			t.Errorf("the idle time is %v", w.idle)
		}
	})
}

func TestOverloadCountsTheClientsOfAllMembers(t *testing.T) {
	for name, c := range map[string]struct {
		outstanding int
		committed   Commands
		want        bool
	}{
		"1000 on this member only": {1000, Commands{All: 900, Own: 900}, false},
		"1000 on all members":      {333, Commands{All: 900, Own: 300}, false},
		"1000 on each member":      {1000, Commands{All: 900, Own: 300}, true},
		"a few beside a flood":     {10, Commands{All: 9000, Own: 1}, false},
	} {
		var w Window
		w.Committed(c.committed, 3)
		if w.NoteWaiting(CostOf(c.outstanding, 0), time.Now()); w.overloaded != c.want {
			t.Errorf("%s: overloaded is %t", name, w.overloaded)
		}
	}
}
