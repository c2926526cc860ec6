package mustertest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// This test checks that an acknowledged command survives a crash of the leader.
func Example() {
	_ = func(t *testing.T) { // func TestLeaderCrash
		synctest.Test(t, func(t *testing.T) {
			c := mustertest.New(t, mustertest.Options{})
			c.Start()
			c.Ready(t.Context())
			leader := c.Leader(t.Context())
			if _, err := leader.Propose(t.Context(), []byte("a")); err != nil {
				t.Fatal(err)
			}
			c.Crash(leader.Name)
			next := c.Leader(t.Context())
			if next.Journal().Count("a") != 1 {
				t.Errorf("%s has lost it", strings.Join(c.Others(leader.Name), " or "))
			}
		})
	}
}

// This test runs a loop on whichever member leads, also after restarts.
func ExampleOptions_start() {
	_ = func(t *testing.T) { // func TestLeaderLoop
		c := mustertest.New(t, mustertest.Options{Start: func(m *mustertest.Member) (stop func()) {
			var service sync.WaitGroup
			service.Go(func() {
				_ = m.Lead(t.Context(), func(ctx context.Context, _ uint64) { _, _ = m.Propose(ctx, []byte("elected")) })
			})
			return service.Wait // Lead returns when the node stops
		}})
		c.Start()
		c.Restart(c.Leader(t.Context()).Name)
		c.Until(t.Context(), "a leader has proposed", func() bool { return c.Member("n1").Journal().Count("elected") > 0 })
		c.Agree(t.Context())
	}
}

// This test checks a state machine with commands that overwrite each other.
func ExampleTestMachine() {
	_ = func(t *testing.T) { // func TestContract
		mustertest.TestMachine(t, mustertest.MachineTest{
			New:     func() statemachine.Machine { return new(mustertest.Journal) },
			Command: func(i int) []byte { return fmt.Appendf(nil, "set key%d %d", i%7, i) },
		})
	}
}
