package scenario_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// saveFaults makes the snapshots of a cluster fail.
type saveFaults struct {
	left     atomic.Int64  // number of attempts that will fail
	duration time.Duration // of an attempt that fails
	failed   atomic.Int64
	warnings atomic.Int64
}

// Write counts the warnings in a member's log.
func (f *saveFaults) Write(line []byte) (int, error) {
	f.warnings.Add(int64(strings.Count(string(line), "no snapshot could be taken")))
	return len(line), nil
}

func (f *saveFaults) options(t *testing.T, founders int) mustertest.Options {
	return mustertest.Options{
		Founders: founders,
		Machine:  func(string) statemachine.Machine { return unsavableJournal{new(mustertest.Journal), f} },
		Config: func(_ string, cfg *muster.Config) {
			cfg.SnapshotLogBytes = 16 << 10
			cfg.Logger = slog.New(slog.NewTextHandler(io.MultiWriter(f, t.Output()), nil))
		},
	}
}

type unsavableJournal struct {
	*mustertest.Journal
	faults *saveFaults
}

func (j unsavableJournal) Checkpoint(dir string) error {
	if j.faults.left.Add(-1) < 0 {
		return j.Journal.Checkpoint(dir)
	}
	time.Sleep(j.faults.duration)
	j.faults.failed.Add(1)
	return statemachine.ErrUnsavable
}

func TestUnsavableStateIsReportedAfterTwoAttempts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var faults saveFaults
		m := startCluster(t, faults.options(t, 1)).Member("n1")
		for name, call := range map[string]func() error{
			"TakeSnapshot": func() error { return m.TakeSnapshot(within(t, 2*time.Second)) },
			"Backup":       func() error { _, err := m.Backup(within(t, 2*time.Second), io.Discard); return err },
		} {
			for failures, want := range []error{nil, nil, statemachine.ErrUnsavable} {
				propose(t, m, "x")
				faults.left.Store(int64(failures))
				if err := call(); !errors.Is(err, want) {
					t.Errorf("%s with %d failures: got %v, want %v", name, failures, err, want)
				}
			}
			if time.Sleep(2 * time.Second); why(m, reasoncode.SnapshotFailed) {
				t.Errorf("after %s, Why still reports a failure that has ended", name)
			}
		}
	})
}

func TestUnsavableStateTakesLittleTime(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		faults := saveFaults{duration: 2 * time.Second}
		faults.left.Store(1000)
		m := startCluster(t, faults.options(t, 1)).Member("n1")
		proposeMany(t, m, "x", 20, 1<<10)
		time.Sleep(100 * time.Second)
		if failed, warnings := faults.failed.Load(), faults.warnings.Load(); failed != 4 || warnings != 1 {
			t.Errorf("got %d attempts and %d warnings, want 4 and 1", failed, warnings)
		}
		if err := m.TakeSnapshot(within(t, 6*time.Second)); !errors.Is(err, statemachine.ErrUnsavable) {
			t.Errorf("TakeSnapshot during the pause: got %v, want ErrUnsavable", err)
		}
		if first := m.Status().First; first != 2 {
			t.Errorf("the log begins at index %d, want 2", first)
		}
	})
}

func TestTakeSnapshotContainsTheLastCommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		saved := map[string]*atomic.Int64{}
		c := startCluster(t, counters{}.options(1<<20, func(name string, c *counter) statemachine.Memory {
			saved[name] = new(atomic.Int64)
			c.onSave = saved[name].Store
			return c
		}))
		for i := range int64(90) {
			m := c.Member(c.Founders()[i/30])
			propose(t, m, "x")
			if err := m.TakeSnapshot(t.Context()); err != nil || saved[m.Name].Load() != i+1 {
				t.Fatalf("the snapshot of %s has %d commands, want %d (%v)", m.Name, saved[m.Name].Load(), i+1, err)
			}
		}
	})
}

// A cluster must be able to replace its members while no snapshot can be taken.
func TestMembersCatchUpWithAnUnsavableState(t *testing.T) {
	depth.Slow(t)
	for _, history := range []string{"no snapshot", "snapshots", "re-formed"} {
		for _, token := range []string{"", muster.NewToken(0)} {
			subtestInVirtualTime(t, fmt.Sprintf("%s, token %t", history, token != ""), func(t *testing.T) {
				var faults saveFaults
				ctx, opt := t.Context(), faults.options(t, 3)
				configure := opt.Config
				opt.Config = func(name string, cfg *muster.Config) { configure(name, cfg); cfg.Token = token }
				c := startCluster(t, opt)
				c.Stop(ctx, "n3")
				for i := 0; i < 4 && history != "no snapshot"; i++ {
					proposeMany(t, c.Leader(ctx), fmt.Sprint(i), 20, 1<<10)
					time.Sleep(time.Second)
				}
				faults.left.Store(1 << 30)
				proposeMany(t, c.Leader(ctx), "unsaved", 20, 1<<10)
				if history == "re-formed" {
					c.Crash()
					if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); err != nil {
						t.Fatal(err)
					}
					c.Wipe("n2")
					c.Wipe("n3")
					c.Start()
				}
				c.Join(ctx, "n4")
				c.Start() // n3 lags behind the log
				c.Ready(ctx)
				c.Restart()
				c.Ready(ctx)
				commands := func(name string) []mustertest.Command { return c.Member(name).Machine.(unsavableJournal).Commands() }
				for _, name := range c.Running() {
					if got, want := commands(name), commands("n1"); len(got) < 20 || !slices.Equal(got, want) {
						t.Errorf("the %d commands of %s differ from the %d of n1", len(got), name, len(want))
					}
				}
			})
		}
	}
}
