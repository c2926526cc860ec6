package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

type allOutcomes = []muster.Outcome[statemachine.Result]

// numbered returns n different commands of about the given size, which begin with label.
func numbered(label string, n, size int) [][]byte {
	commands := make([][]byte, n)
	for i := range commands {
		commands[i] = fmt.Appendf(nil, "%s-%d-%s", label, i, strings.Repeat("x", size))
	}
	return commands
}

// checkOutcomes checks what ProposeAll has returned against the commands that the cluster has applied. It returns how
// many outcomes say that the command was applied, and how many are unknown.
func checkOutcomes(t *testing.T, c *mustertest.Cluster, commands [][]byte, got allOutcomes, err error) (applied, unknown int) {
	t.Helper()
	if len(got) != len(commands) {
		t.Fatalf("got %d outcomes for %d commands", len(got), len(commands))
	}
	c.Agree(t.Context())
	label, _, _ := strings.Cut(string(commands[0]), "-")
	var positions []int // in the journal, from 1
	for i, x := range c.Leader(t.Context()).Journal().Commands() {
		if !strings.HasPrefix(x.Command, label+"-") {
			continue
		}
		if n := len(positions); n == len(commands) || x.Command != string(commands[n]) {
			t.Fatalf("%.20q was applied after %d commands of the call", x.Command, n)
		}
		positions = append(positions, i+1)
	}
	for i, o := range got {
		switch {
		case o.Err == nil && i == applied:
			if applied++; i >= len(positions) || fmt.Sprint(o.Result) != fmt.Sprint(positions[i]) {
				t.Fatalf("command %d has the result %v, and %d commands were applied", i, o.Result, len(positions))
			}
		case errors.Is(o.Err, muster.ErrUnknownOutcome) && i == applied+unknown:
			unknown++
		case i < len(positions):
			t.Fatalf("command %d was applied, but has the error %v", i, o.Err)
		case errors.Is(o.Err, muster.ErrSkipped) != (i > applied):
			t.Fatalf("command %d has the error %v after %d results", i, o.Err, applied)
		}
	}
	if (err == nil) != (applied == len(got)) || err != nil && err != got[applied].Err {
		t.Fatalf("got the error %v with %d results for %d commands", err, applied, len(got))
	}
	return applied, unknown
}

func TestProposeAllAppliesInOrder(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		leader := c.Leader(t.Context())
		follower := c.Member(c.Others(leader.Name)[0])
		for _, m := range []*mustertest.Member{leader, follower} {
			if got, err := m.ProposeAll(t.Context(), nil); len(got) != 0 || err != nil {
				t.Errorf("without commands: %v, %v", got, err)
			}
			before := m.Glance().Applied
			small := numbered(m.Name+"small", 5000, 10)
			got, err := m.ProposeAll(within(t, time.Minute), small)
			if applied, _ := checkOutcomes(t, c, small, got, err); applied != len(small) {
				t.Errorf("%s: %v", m.Name, err)
			}
			if entries := m.Glance().Applied - before; entries > 10 {
				t.Errorf("%s: the commands took %d entries", m.Name, entries)
			}
			large := numbered(m.Name+"large", 12, 500<<10) // a batch takes several entries
			got, err = m.ProposeAll(within(t, time.Minute), large)
			if applied, _ := checkOutcomes(t, c, large, got, err); applied != len(large) {
				t.Errorf("%s: %v", m.Name, err)
			}
		}
	})
}

// The commands together may exceed Config.MaxPendingBytes, but each must fit Config.MaxCommandBytes.
func TestProposeAllStopsAtALargeCommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Config: func(_ string, c *muster.Config) {
			c.MaxCommandBytes, c.MaxPendingBytes = 1<<10, 10<<10
		}})
		commands := numbered("a", 500, 100)
		commands[400] = make([]byte, 2<<10)
		got, err := c.Member("n2").ProposeAll(within(t, time.Minute), commands)
		if applied, _ := checkOutcomes(t, c, commands, got, err); applied != 400 || !errors.Is(err, muster.ErrTooLarge) {
			t.Errorf("got %d results and %v, want 400 and %v", applied, err, muster.ErrTooLarge)
		}
	})
}

// slowJournals returns options for a cluster whose state machines take the given time for each command.
func slowJournals(perCommand time.Duration) mustertest.Options {
	return mustertest.Options{Machine: func(string) statemachine.Machine {
		return &mustertest.Journal{Before: func(_ uint64, entries []statemachine.Entry) error {
			time.Sleep(time.Duration(len(entries)) * perCommand)
			return nil
		}}
	}}
}

// Commands in the log can't be overtaken, so a long call of ProposeAll must keep only a few of them there at a time.
func TestProposeAllLeavesRoomForOtherCallers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, slowJournals(time.Millisecond))
		m, commands := c.Leader(t.Context()), numbered("a", 10_000, 0)
		var got allOutcomes
		var err error
		var calling sync.WaitGroup
		began := time.Now()
		calling.Go(func() { got, err = m.ProposeAll(within(t, time.Minute), commands) })
		for range 8 {
			time.Sleep(time.Second)
			if _, err := m.Propose(within(t, time.Second), []byte("other")); err != nil {
				t.Errorf("another caller: %v", err)
			}
		}
		calling.Wait()
		took := time.Since(began)
		if applied, _ := checkOutcomes(t, c, commands, got, err); applied != len(commands) || took > 12*time.Second {
			t.Errorf("got %d results and %v after %v", applied, err, took)
		}
	})
}

// The speed of one call's commands says nothing about those of the next call.
func TestSlowCommandsAfterFastOnesLeaveRoomForOtherCallers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Machine: func(string) statemachine.Machine {
			return &mustertest.Journal{Before: func(_ uint64, entries []statemachine.Entry) error {
				for _, e := range entries {
					if strings.HasPrefix(string(e.Command), "slow") {
						time.Sleep(time.Millisecond)
					}
				}
				return nil
			}}
		}})
		m := c.Leader(t.Context())
		if _, err := m.ProposeAll(within(t, time.Minute), numbered("fast", 20_000, 0)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		var calling sync.WaitGroup
		calling.Go(func() {
			if _, err := m.ProposeAll(within(t, time.Minute), numbered("slow", 4000, 0)); err != nil {
				t.Error(err)
			}
		})
		for range 8 {
			time.Sleep(100 * time.Millisecond)
			if _, err := m.Propose(within(t, time.Second), []byte("other")); err != nil {
				t.Errorf("another caller: %v", err)
			}
		}
		calling.Wait()
	})
}

func TestProposeAllOutcomesAfterFaults(t *testing.T) {
	type scene struct {
		*mustertest.Cluster
		leader, caller string
		cancel         func()
	}
	faults := map[string]struct {
		inject   func(context.Context, scene)
		finishes bool // the call applies all commands
	}{
		"cancel":  {inject: func(_ context.Context, s scene) { s.cancel() }},
		"isolate": {inject: func(_ context.Context, s scene) { s.Isolate(s.caller) }},
		"close":   {inject: func(_ context.Context, s scene) { s.Member(s.caller).Close() }},
		"transfer": {finishes: true, inject: func(ctx context.Context, s scene) {
			s.Member(s.leader).Transfer(ctx, id(s.Member(s.Others(s.leader)[1])))
		}},
		"new leader": {finishes: true, inject: func(_ context.Context, s scene) {
			s.Isolate(s.leader)
			time.Sleep(3 * time.Second)
			s.Heal()
		}},
		"lost message": {inject: func(_ context.Context, s scene) {
			s.Block(s.caller, s.leader)
			time.Sleep(400 * time.Millisecond)
			s.Heal()
		}},
	}
	for name, fault := range faults {
		for _, onLeader := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/leader=%v", name, onLeader), func(t *testing.T) {
				inVirtualTime(t, func(t *testing.T) {
					c := startCluster(t, slowJournals(time.Millisecond))
					ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
					defer cancel()
					s := scene{Cluster: c, leader: c.Leader(ctx).Name, cancel: cancel}
					if s.caller = s.leader; !onLeader {
						s.caller = c.Others(s.leader)[0]
					}
					m, commands := c.Member(s.caller), numbered("a", 3000, 0)
					var got allOutcomes
					var err error
					var calling sync.WaitGroup
					calling.Go(func() { got, err = m.ProposeAll(ctx, commands) })
					time.Sleep(time.Second)
					fault.inject(ctx, s)
					calling.Wait()
					c.Heal()
					if name == "close" {
						c.Crash(s.caller)
						c.Start(s.caller)
					}
					applied, unknown := checkOutcomes(t, c, commands, got, err)
					t.Logf("%d applied, %d unknown: %v", applied, unknown, err)
					if applied < 500 || unknown > 500 || fault.finishes && err != nil {
						t.Error("want at least 500 applied commands, and few unknown outcomes")
					}
				})
			})
		}
	}
}

// Commands that have not left the member are known not to be applied.
func TestProposeAllWithoutLeaderAppliesNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		c.Isolate("n1")
		time.Sleep(time.Second)
		commands := numbered("a", 10, 0)
		got, err := c.Member("n1").ProposeAll(within(t, 100*time.Millisecond), commands)
		c.Heal()
		if applied, unknown := checkOutcomes(t, c, commands, got, err); applied+unknown > 0 || !errors.Is(err, muster.ErrNotLeader) {
			t.Errorf("got %d results, %d unknown outcomes and %v", applied, unknown, err)
		}
	})
}

func TestProposeAllEndsWithTheTermOfItsContext(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, slowJournals(time.Millisecond))
		m, commands := c.Leader(t.Context()), numbered("a", 3000, 0)
		var got allOutcomes
		var err error
		var calling sync.WaitGroup
		leading, stop := context.WithCancel(t.Context())
		calling.Go(func() {
			m.Lead(leading, func(ctx context.Context, _ uint64) {
				got, err = m.ProposeAll(context.WithoutCancel(ctx), commands)
				stop()
			})
		})
		time.Sleep(time.Second)
		if err := m.Transfer(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		calling.Wait()
		if applied, _ := checkOutcomes(t, c, commands, got, err); applied == 0 || !errors.Is(err, muster.ErrNotLeader) {
			t.Errorf("got %v, want some results and %v", err, muster.ErrNotLeader)
		}
	})
}
