package scenario_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

const slowApply = 20 * time.Millisecond

func slowCluster(t *testing.T, all counters) *mustertest.Cluster {
	t.Helper()
	return startCluster(t, all.options(0, func(_ string, c *counter) statemachine.Memory {
		c.applyTime = slowApply
		return c
	}))
}

// tally counts the results of proposals.
type tally struct{ applied, refused, other atomic.Int64 }

func (o *tally) propose(ctx context.Context, m *mustertest.Member, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch _, err := m.Propose(ctx, []byte("x")); {
	case err == nil:
		o.applied.Add(1)
	case errors.Is(err, muster.ErrOverloaded):
		o.refused.Add(1)
	default:
		o.other.Add(1)
	}
}

func TestSlowMachineRefusesEarly(t *testing.T) {
	depth.Slow(t)
	const length = 10 * time.Second
	for name, load := range map[string]struct {
		members, burst int
		pause, timeout time.Duration
	}{
		"four times the capacity":   {1, 1, 5 * time.Millisecond, 2 * time.Second},
		"on all members":            {3, 1, 5 * time.Millisecond, 2 * time.Second},
		"twenty times the capacity": {3, 10, 10 * time.Millisecond, 2 * time.Second},
		"short deadlines":           {3, 1, 5 * time.Millisecond, 300 * time.Millisecond},
		"bursts":                    {3, 600, time.Second, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx, all := t.Context(), counters{}
				c := slowCluster(t, all)
				var o tally
				var callers sync.WaitGroup
				for i, began := 0, time.Now(); time.Since(began) < length; time.Sleep(load.pause) {
					for range load.burst {
						m := c.Member(c.Founders()[i%load.members])
						callers.Go(func() { o.propose(ctx, m, load.timeout) })
						i++
					}
				}
				if !why(c.Member("n1"), "apply_slow", "state machine", "20ms") {
					t.Errorf("n1 does not name its state machine\n%s", c.Describe())
				}
				if _, err := c.Member("n1").ReadIndex(within(t, 2*time.Second)); err != nil {
					t.Errorf("read: %v", err)
				}
				callers.Wait()
				capacity := int64(length / slowApply)
				t.Logf("capacity %d: %d applied, %d refused, %d other", capacity, o.applied.Load(), o.refused.Load(), o.other.Load())
				if o.applied.Load() < capacity*8/10 || o.other.Load() > capacity/10 {
					t.Error("too few commands have succeeded, or too many have an unknown outcome")
				}
				c.Agree(ctx)
				if got := all["n1"].n.Load(); got > o.applied.Load()+o.other.Load() {
					t.Errorf("%d commands were applied, so some of the refused ones", got)
				}
				c.Until(ctx, "the reason ends with the load", func() bool { return noneSays(c, "apply_slow") })
			})
		})
	}
}

// busyLeader starts a cluster whose state machines take applyTime for a command, and proposes more commands than the
// leader admits without an estimate. The first command is a batch of its own. wait waits for all results.
func busyLeader(t *testing.T, applyTime time.Duration) (leader *mustertest.Member, wait func()) {
	t.Helper()
	leader = startCluster(t, counters{}.options(0, func(_ string, c *counter) statemachine.Memory {
		c.applyTime = applyTime
		return c
	})).Leader(t.Context())
	var callers sync.WaitGroup
	for range 33 {
		callers.Go(func() {
			if _, err := leader.Propose(t.Context(), []byte("x")); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
	}
	return leader, callers.Wait
}

// A node knows the speed of its state machine only after the first batch. If that batch ends shortly before the
// deadline of a waiting caller, the caller must still be refused, so that it doesn't hold up the queue.
func TestCallerIsRefusedAfterALateEstimate(t *testing.T) {
	depth.Slow(t)
	const timeout = 2 * time.Second
	for _, left := range []time.Duration{500 * time.Millisecond, 80 * time.Millisecond, 10 * time.Millisecond} {
		t.Run(left.String(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				m, wait := busyLeader(t, timeout-left)
				defer wait()
				began := time.Now()
				_, err := m.Propose(within(t, timeout), []byte("x"))
				if took := time.Since(began); !errors.Is(err, muster.ErrOverloaded) || took >= timeout {
					t.Errorf("got %v after %v, want ErrOverloaded before the deadline", err, took)
				}
			})
		})
	}
}

// Just before a deadline, every backlog is too long for the caller. That doesn't make the state machine slow.
func TestShortBacklogIsNoOverload(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		m, wait := busyLeader(t, 100*time.Microsecond)
		defer wait()
		_, err := m.Propose(within(t, 2*time.Millisecond), []byte("x"))
		if errors.Is(err, muster.ErrOverloaded) || why(m, "apply_slow") {
			t.Errorf("Propose: %v; why: %v", err, mustertest.Reasons(m.Why()))
		}
	})
}

func TestCallersWithTimeWaitForASlowMachine(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := slowCluster(t, counters{})
		var callers sync.WaitGroup
		for i := range 400 {
			ctx := t.Context()
			if i%2 == 0 {
				ctx = within(t, time.Minute)
			}
			callers.Go(func() {
				if _, err := c.Member("n1").Propose(ctx, []byte("x")); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(2 * time.Second)
		if _, err := c.Member("n2").ReadIndex(within(t, 1500*time.Millisecond)); err != nil {
			t.Errorf("a read waits for commands that are not in the log: %v", err)
		}
		callers.Wait()
	})
}

// A machine that syncs each batch is slow for single commands, but not overloaded by a burst. Nor is
// a machine after one slow command.
func TestFastBatchesAreNotRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Machine: func(string) statemachine.Machine {
			return &mustertest.Journal{Before: func(_ uint64, entries []statemachine.Entry) error {
				if time.Sleep(slowApply); len(entries) > 0 && string(entries[0].Command) == "slow" {
					time.Sleep(3 * time.Second)
				}
				return nil
			}}
		}})
		var o tally
		for _, before := range []string{"quick", "slow"} {
			propose(t, c.Member("n1"), "quick")
			propose(t, c.Member("n1"), before)
			var callers sync.WaitGroup
			for range 1000 {
				callers.Go(func() { o.propose(t.Context(), c.Member("n1"), 2*time.Second) })
			}
			callers.Wait()
		}
		if got := o.applied.Load(); got != 2000 {
			t.Errorf("%d of 2000 commands have succeeded, and %d were refused", got, o.refused.Load())
		}
	})
}

func TestLostCommandsDoNotBlockTheQueue(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := slowCluster(t, counters{})
		leader, m := c.Leader(t.Context()), follower(t.Context(), c)
		propose(t, m, "x")
		c.Block(m.Name, leader.Name)
		var callers sync.WaitGroup
		for range 30 {
			callers.Go(func() {
				if _, err := m.Propose(t.Context(), []byte("x")); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
		c.Cut(m.Name, leader.Name)
		c.Heal()
		time.Sleep(time.Second)
		propose(t, m, "later")
		callers.Wait()
	})
}

// mixed takes slowApply for the command "x", and almost no time for others.
type mixed struct{ *counter }

func (m mixed) Apply(command []byte) statemachine.Result {
	if string(command) == "x" {
		time.Sleep(slowApply)
	}
	return m.n.Add(1)
}

func TestCheapCommandsDoNotAdmitABurstOfSlowOnes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, counters{}.options(0, func(_ string, c *counter) statemachine.Memory { return mixed{c} }))
		m := c.Leader(t.Context())
		var o tally
		var callers sync.WaitGroup
		for range 5 {
			propose(t, m, "cheap")
			propose(t, m, "cheap")
			for range 200 {
				callers.Go(func() { o.propose(t.Context(), m, 2*time.Second) })
			}
			callers.Wait()
		}
		if o.applied.Load() < 200 || o.other.Load() > 50 {
			t.Errorf("%d applied, %d refused, %d other", o.applied.Load(), o.refused.Load(), o.other.Load())
		}
	})
}

func TestSlowSyncsCauseNoRefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var stall atomic.Bool
		c := startCluster(t, mustertest.Options{Machine: func(string) statemachine.Machine {
			return &mustertest.Journal{Before: func(uint64, []statemachine.Entry) error {
				if stall.Load() {
					time.Sleep(200 * time.Millisecond) // for each batch, whatever its size
				}
				return nil
			}}
		}})
		m := c.Leader(t.Context())
		propose(t, m, "a")
		stall.Store(true)
		propose(t, m, "b")
		propose(t, m, "c")
		var o tally
		var callers sync.WaitGroup
		for range 500 {
			callers.Go(func() { o.propose(t.Context(), m, 7*time.Second) })
		}
		callers.Wait()
		if o.refused.Load() > 0 {
			t.Errorf("%d applied, %d refused, %d other; why: %v", o.applied.Load(), o.refused.Load(), o.other.Load(), mustertest.Reasons(m.Why()))
		}
	})
}

type slowLoad struct {
	*counter
	slow, loading *atomic.Bool
}

func (s slowLoad) Load(r io.Reader) error {
	if s.slow.Load() {
		s.loading.Store(true)
		time.Sleep(400 * time.Millisecond)
	}
	return s.counter.Load(r)
}

func TestEntriesInASnapshotAreNoBacklog(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var slow, loading atomic.Bool
		c := startCluster(t, counters{}.options(16<<10, func(_ string, c *counter) statemachine.Memory {
			c.applyTime = 10 * time.Millisecond
			return slowLoad{c, &slow, &loading}
		}))
		l, f := c.Leader(t.Context()), follower(t.Context(), c)
		proposeMany(t, f, "x", 3, 10)
		c.Isolate(f.Name)
		proposeMany(t, l, "x", 300, 200)
		slow.Store(true)
		c.Heal()
		c.Until(t.Context(), "loading", loading.Load)
		if why(f, "apply_slow") {
			t.Errorf("why: %v", f.Why())
		}
		if _, err := f.Propose(within(t, 2*time.Second), []byte("y")); err != nil {
			t.Errorf("Propose: %v", err)
		}
	})
}

// uneven takes ten times slowApply for one command in ten, at irregular distances.
type uneven struct{ *counter }

func (m uneven) Apply([]byte) statemachine.Result {
	n := m.n.Add(1)
	if rand.New(rand.NewPCG(uint64(n), 0)).IntN(10) == 0 {
		time.Sleep(10 * slowApply)
	}
	return n
}

func TestOverloadWithUnevenCommands(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, counters{}.options(0, func(_ string, c *counter) statemachine.Memory { return uneven{c} }))
		var o tally
		var callers sync.WaitGroup
		for i := range 4000 {
			callers.Go(func() { o.propose(t.Context(), c.Member(c.Founders()[i%3]), 2*time.Second) })
			time.Sleep(5 * time.Millisecond)
		}
		callers.Wait()
		t.Logf("%d applied, %d refused, %d other", o.applied.Load(), o.refused.Load(), o.other.Load())
		if o.applied.Load() < 4*o.other.Load() {
			t.Error("too many commands have an unknown outcome")
		}
	})
}
