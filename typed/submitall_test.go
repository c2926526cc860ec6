package typed_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func items(n int) []item {
	all := make([]item, n)
	for i := range all {
		all[i] = item(fmt.Sprint("item ", i))
	}
	return all
}

// wantItems checks that all members have applied exactly the commands in want, in order. It ignores commands that don't
// come from the function items.
func (c *listCluster) wantItems(ctx context.Context, want []item) {
	c.t.Helper()
	for _, name := range c.Running() {
		var got []item
		err := c.on[name].Read(ctx, func(l *list) {
			for _, s := range l.Items {
				if strings.HasPrefix(s, "item ") {
					got = append(got, item(s))
				}
			}
		})
		if err != nil || !slices.Equal(got, want) {
			c.t.Errorf("%s has %d items, %v; want the %d that were submitted, in order", name, len(got), err, len(want))
		}
	}
}

// wantReceipts checks that each command has its own result.
func wantReceipts(t *testing.T, commands []item, got []muster.Outcome[receipt]) {
	t.Helper()
	for i, command := range commands {
		if o := got[i]; o.Err != nil || !slices.Equal(o.Result.Last, []string{string(command)}) {
			t.Fatalf("%s has the outcome %+v", command, o)
		}
	}
}

func TestSubmitAllUsesNoIdempotencyKeys(t *testing.T) {
	withCluster(t, typed.Options{MaxKeys: 1}, func(ctx context.Context, c *listCluster) {
		if got, err := c.on["n2"].SubmitAll(ctx, nil); len(got) != 0 || err != nil {
			t.Errorf("without commands: %v, %v", got, err)
		}
		commands := items(9000) // several batches
		got, err := c.on["n2"].SubmitAll(ctx, commands)
		if err != nil {
			t.Fatal(err)
		}
		wantReceipts(c.t, commands, got)
		c.wantItems(ctx, commands)
		c.submit(ctx, "n2", "key", "with a key")
	})
}

func TestSubmitAllContinuesAfterARejection(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		got, err := c.on["n1"].SubmitAll(ctx, []item{"item 0", "bad", "item 1"})
		if !errors.Is(err, typed.ErrRejected) || got[0].Err != nil || !errors.Is(got[1].Err, errBad) || got[2].Err != nil {
			c.t.Errorf("got %+v, %v", got, err)
		}
		c.wantItems(ctx, items(2))
	})
}

func TestSubmitAllStopsAtACommandThatIsNotApplied(t *testing.T) {
	for name, command := range map[string]item{"encoding": "\xff", "version": "v2", "size": item(strings.Repeat("x", 5<<20))} {
		withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
			got, err := c.on["n1"].SubmitAll(ctx, []item{"item 0", "bad", command, "item 1"})
			if err == nil || err != got[2].Err || errors.Is(err, muster.ErrUnknownOutcome) ||
				got[0].Err != nil || !errors.Is(got[1].Err, errBad) || got[3].Err != muster.ErrSkipped {
				c.t.Errorf("%s: got %+v, %v", name, got, err)
			}
			c.wantItems(ctx, items(1))
		})
	}
}

// The first batch is committed, but its member learns of that only from a snapshot.
func TestSubmitAllRetriesWithoutDuplicates(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		follower := c.Others(leader)[0]
		c.submit(ctx, follower, "", "first")
		c.Block(leader, follower)
		commands := items(500)
		var got []muster.Outcome[receipt]
		var submitting sync.WaitGroup
		submitting.Go(func() { got, _ = c.on[follower].SubmitAll(ctx, commands) })
		time.Sleep(100 * time.Millisecond)
		c.Isolate(follower)
		c.on[leader].ReadStale(func(l *list) {
			if len(l.Items) < 3 || len(l.Items) > len(commands) {
				c.t.Errorf("the leader has %d items, want a part of the commands", len(l.Items))
			}
		})
		c.fill(ctx, leader)
		c.Heal()
		submitting.Wait()
		wantReceipts(c.t, commands, got)
		c.wantItems(ctx, commands)
	})
}

func TestSubmitAllOutlivesLostMessagesAndLeaders(t *testing.T) {
	for _, fault := range []string{"lost message", "crash"} {
		withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
			leader := c.Leader(ctx).Name
			follower := c.Others(leader)[0]
			c.submit(ctx, follower, "", "first")
			c.Block(follower, leader)
			commands := items(500)
			var got []muster.Outcome[receipt]
			var submitting sync.WaitGroup
			submitting.Go(func() { got, _ = c.on[follower].SubmitAll(ctx, commands) })
			time.Sleep(3 * time.Second)
			if fault == "crash" {
				c.Crash(leader)
			}
			c.Heal()
			submitting.Wait()
			wantReceipts(c.t, commands, got)
			c.wantItems(ctx, commands)
		})
	}
}

func TestSubmitAllSaysWhichOutcomesAreUnknown(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		leader := c.Leader(ctx).Name
		follower := c.Others(leader)[0]
		c.submit(ctx, follower, "", "first")
		c.Block(leader, follower)
		short, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		commands := items(500)
		got, err := c.on[follower].SubmitAll(short, commands)
		unknown := slices.IndexFunc(got, func(o muster.Outcome[receipt]) bool { return !errors.Is(o.Err, muster.ErrUnknownOutcome) })
		if !errors.Is(err, muster.ErrUnknownOutcome) || unknown < 2 {
			c.t.Fatalf("got %v with %d unknown outcomes", err, unknown)
		}
		if slices.ContainsFunc(got[unknown:], func(o muster.Outcome[receipt]) bool { return o.Err != muster.ErrSkipped }) {
			c.t.Errorf("not all commands after the first %d are skipped", unknown)
		}
		c.Heal()
		c.wantItems(ctx, commands[:unknown])
	})
}

// While members run an older version, each result waits for a report in the log. One report covers a whole batch.
func TestSubmitAllAmongOlderMembers(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		c.versions["n1"] = 1
		c.Restart("n1")
		c.Ready(ctx)
		before := c.Member("n1").Glance().Applied
		commands := items(500)
		got, _ := c.on["n1"].SubmitAll(ctx, commands)
		wantReceipts(c.t, commands, got)
		c.wantItems(ctx, commands)
		if entries := c.Member("n1").Glance().Applied - before; entries > 50 {
			c.t.Errorf("the commands took %d entries", entries)
		}
	})
}

// A raised version can't be lowered again.
func TestSkippedCommandDoesNotRaiseTheVersion(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		for _, name := range []string{"n1", "n2", "n3"} {
			c.versions[name] = 2
			c.Restart(name)
			c.Ready(ctx)
		}
		got, _ := c.on["n1"].SubmitAll(ctx, []item{item(strings.Repeat("x", 4<<20-16)), "v2 a"})
		if v := c.Member("n1").RequiredVersion(); !errors.Is(got[1].Err, muster.ErrSkipped) || v != 0 {
			c.t.Errorf("the second command has ended with %v, and the cluster requires version %d", got[1].Err, v)
		}
	})
}

// All members keep the results of the last batch for retries.
func TestLargeResultsOfSubmitAllDoNotFillSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		result := strings.Repeat("r", 4<<10)
		r, err := typed.New(func(*struct{ N int }, int, typed.Info) (string, error) { return result, nil }, nil)
		if err != nil {
			t.Fatal(err)
		}
		machine := r.Machine()
		c := mustertest.New(t, mustertest.Options{
			Founders: 1,
			Machine:  func(string) statemachine.Machine { return machine },
			Start:    func(m *mustertest.Member) func() { r.Attach(m.Node); return nil },
		})
		c.Start()
		c.Ready(t.Context())
		if _, err := r.SubmitAll(t.Context(), make([]int, 4096)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		dir := t.TempDir()
		if err := machine.Checkpoint(dir); err != nil {
			t.Fatal(err)
		}
		files, _ := filepath.Glob(filepath.Join(dir, "*"))
		for _, file := range files {
			if data, err := os.ReadFile(file); err != nil || len(data) > 2<<20 {
				t.Errorf("%s has %d bytes: %v", file, len(data), err)
			}
		}
		if len(files) == 0 {
			t.Error("the snapshot has no files")
		}
	})
}
