package typed_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

// firstViews returns the number of items that Wait and Changes show first on a member.
func (c *listCluster) firstViews(ctx context.Context, member string) (views [2]int, err error) {
	var errs [2]error
	var running sync.WaitGroup
	running.Go(func() {
		errs[0] = c.on[member].Wait(ctx, func(l *list) bool { views[0] = len(l.Items); return true })
	})
	running.Go(func() {
		for _, errs[1] = range c.on[member].Changes(ctx, func(l *list) { views[1] = len(l.Items) }) {
			break
		}
	})
	running.Wait()
	return views, errors.Join(errs[:]...)
}

// After a restart, a program must not see the intermediate states while the log is replayed. A program that starts and
// stops tasks to match the state would otherwise stop every task that was created later.
func TestNothingOlderThanTheStartIsShown(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		items := 0
		for name, stop := range map[string]func(){
			"restart":  func() { c.Crash("n3") },
			"wipe":     func() { c.Crash("n3"); c.Wipe("n3") },
			"snapshot": func() { c.Crash("n3"); c.fill(ctx, "n1"); items += 40 },
		} {
			c.submit(ctx, "n3", "", "before")
			stop()
			c.submit(ctx, "n1", "", "missed")
			items += 2
			c.Start("n3")
			if views, err := c.firstViews(ctx, "n3"); err != nil || views != [2]int{items, items} {
				t.Errorf("after a %s: saw %v items (%v), want %d", name, views, err, items)
			}
			time.Sleep(10 * time.Second)
		}

		c.Crash()
		c.Start("n1")
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if views, err := c.firstViews(short, "n1"); !errors.Is(err, context.DeadlineExceeded) || views != [2]int{} {
			t.Errorf("started without a quorum: saw %v items (%v), want no state", views, err)
		}
		c.Start()
		c.Ready(ctx)
		c.Restart("n1")
		c.submit(ctx, "n2", "", "last")
		time.Sleep(time.Second)
		c.Crash("n2", "n3")
		if views, err := c.firstViews(ctx, "n1"); err != nil || views != [2]int{items + 1, items + 1} {
			t.Errorf("quorum lost after the start: saw %v items (%v), want %d", views, err, items+1)
		}
	})
}

func TestChangesYieldsEachCommandOnce(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		before := c.submit(ctx, "n2", "", "before")
		next, stop := iter.Pull2(c.on["n2"].Changes(ctx, nil))
		defer stop()
		if got, err, _ := next(); !got.Reloaded || got.Info != before.Info || err != nil {
			t.Fatalf("first: got %+v, %v; want a reload at %+v", got, err, before.Info)
		}
		want := c.submit(ctx, "n1", "key", "a")
		c.submit(ctx, "n3", "key", "a") // not applied again
		c.on["n3"].Submit(ctx, "bad")
		got, err, _ := next()
		if got.Reloaded || got.Command != "a" || got.Info != want.Info || got.Result.Last[0] != "a" || errors.Join(got.Err, err) != nil {
			t.Fatalf("got %+v, %v; want the command a", got, err)
		}
		got.Result.Last[0] = "changed" // Agree would notice a change of the state
		if got, _, _ = next(); got.Command != "bad" || !errors.Is(got.Err, errBad) || !errors.Is(got.Err, typed.ErrRejected) {
			t.Fatalf("got %+v, want the rejected command", got)
		}
		c.Agree(ctx)
		c.Crash("n2")
		if _, err, _ := next(); !errors.Is(err, muster.ErrStopped) {
			t.Errorf("after the stop: got %v, want ErrStopped", err)
		}
		if _, _, ok := next(); ok {
			t.Error("the iterator continues after an error")
		}
	})
}

// A copy that follows the changes must equal the state, whenever and however often it is reloaded.
func TestChangesReloadsWhatItLacks(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		follower := c.Others(leader)[0]
		var copied []string
		next, stop := iter.Pull2(c.on[follower].Changes(ctx, func(l *list) { copied = slices.Clone(l.Items) }))
		defer stop()
		follow := func(what string, wantReloads int) {
			t.Helper()
			last, reloads := c.submit(ctx, follower, "", "end").Info.Seq, 0
			for seq := uint64(0); seq < last; {
				change, err, _ := next()
				if seq = change.Seq; err != nil {
					t.Fatal(err)
				} else if change.Reloaded {
					reloads++
				} else if change.Err == nil {
					copied = append(copied, string(change.Command))
				}
			}
			c.on[follower].ReadStale(func(l *list) {
				if !slices.Equal(copied, l.Items) || reloads != wantReloads {
					t.Errorf("%s: %d of %d items after %d reloads, want %d", what, len(copied), len(l.Items), reloads, wantReloads)
				}
			})
		}
		follow("at first", 1)
		for i := range 100 {
			c.submit(ctx, leader, "", item(fmt.Sprint(i)))
		}
		follow("a little behind", 0)

		c.Isolate(follower)
		c.fill(ctx, leader)
		c.Heal()
		follow("after a snapshot", 1)

		for range 10 { // the member applies these although nobody reads
			if _, err := c.on[follower].Submit(ctx, item("bad"+strings.Repeat("x", 3900<<10))); !errors.Is(err, errBad) {
				t.Fatal(err)
			}
		}
		follow("far behind", 1)
		follow("afterwards", 0)
	})
}
