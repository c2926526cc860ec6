package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// TestRestartForgetsItIsVoter checks that the role of a member comes from the
// log and the snapshot, not from its start flags. This holds for the first
// member, which founded the cluster alone, and for those that joined.
func TestRestartForgetsItIsVoter(t *testing.T) {
	for _, config := range []func(string, *muster.Config){nil, smallLog} {
		t.Run(fmt.Sprintf("compacted=%t", config != nil), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				c := startCluster(t, mustertest.Options{Founders: 1, Config: config})
				c.Join(ctx, "n2")
				c.Join(ctx, "n3")
				c.Until(ctx, "three vote", func() bool { return len(voters(c.Member("n3"))) == 3 })
				proposeMany(t, c.Leader(ctx), "a", 50, 500)
				if config != nil {
					// Remove the membership changes from the log, so that a restart must read the voters from the snapshot.
					waitCompacted(t, c)
				}
				c.Agree(ctx)
				c.Crash()
				c.Start("n1") // it founded the cluster alone, but is one of three members now
				time.Sleep(time.Minute)
				if s := c.Member("n1").Status(); s.Leader != 0 || s.Self.Role != cluster.Voter {
					t.Errorf("one of three leads: %+v", s)
				}
				c.Crash("n1")
				c.Start("n2", "n3")
				c.Ready(within(t, 20*time.Second))
				propose(t, c.Member("n3"), "b")
				c.Start("n1")
				c.Ready(ctx)
				c.Agree(ctx)
				for _, name := range c.Running() {
					m := c.Member(name)
					if v := voters(m); !slices.Equal(v, []string{"n1", "n2", "n3"}) || m.Status().Self.Role != cluster.Voter {
						t.Errorf("%s sees the voters %v", name, v)
					}
				}
				checkAppliedOnce(t, c, "b")
			})
		})
	}
}

// TestRestarts restarts one member, two members, and all at once. Acknowledged
// commands must remain.
func TestRestarts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		c := startCluster(t, mustertest.Options{})
		var acked []string
		for i, names := range [][]string{{"n1"}, {"n2"}, {"n3"}, {"n1", "n2"}, {"n2", "n3"}, {"n1", "n2", "n3"}} {
			command := fmt.Sprint("command ", i)
			propose(t, c.Member(names[0]), command)
			acked = append(acked, command)
			c.Restart(names...)
			c.Ready(within(t, 20*time.Second))
		}
		c.Agree(ctx)
		checkAppliedOnce(t, c, acked...)
		c.Stop(ctx)
		c.Start()
		c.Ready(within(t, 20*time.Second))
		c.Agree(ctx)
		checkAppliedOnce(t, c, acked...)
	})
}

// TestAddressChange checks that members are found when they return at new
// addresses one after the other, until all have moved.
func TestAddressChange(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		moved := map[string]bool{}
		c := startCluster(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			if moved[name] {
				c.PeerListen = name + ":9999"
			}
		}})
		for _, moves := range c.Founders() {
			c.Stop(ctx, moves)
			moved[moves] = true
			c.Start(moves)
			c.Ready(within(t, 20*time.Second))
			propose(t, c.Member(moves), moves)
			for _, name := range c.Running() {
				c.Until(ctx, fmt.Sprintf("%s knows the new address of %s", name, moves), func() bool {
					m, _ := c.Member(name).Status().Member(id(c.Member(moves)))
					return m.PeerAddr == moves+":9999"
				})
			}
		}
		c.Agree(ctx)
		c.Crash()
		c.Start() // all addresses are known already
		c.Ready(within(t, 20*time.Second))
		checkAppliedOnce(t, c, c.Founders()...)
	})
}

// TestTwoMove moves the leader and another member while the latter is down.
// Neither is at the address that the other one knows. The third member knows
// both addresses and passes them on.
func TestTwoMove(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		moved := map[string]bool{}
		c := startCluster(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			if moved[name] {
				c.PeerListen = name + ":9999"
			}
		}})
		c.Crash("n1", "n3")
		moved["n1"], moved["n3"] = true, true
		c.Start("n1")
		c.Ready(within(t, 20*time.Second))
		if err := c.Leader(ctx).Transfer(ctx, id(c.Member("n1"))); err != nil {
			t.Fatal(err)
		}
		c.Start("n3")
		c.Ready(within(t, 20*time.Second))
		propose(t, c.Member("n3"), "a")
		c.Agree(ctx)
		checkAppliedOnce(t, c, "a")
	})
}

// TestAllAddressesChange moves all members to new addresses at once. Each gets
// the address of one other as a seed.
func TestAllAddressesChange(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		moved := false
		c := startCluster(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			if moved {
				c.PeerListen = name + ":9999"
				c.Seeds = []string{map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[name] + ":9999"}
			}
		}})
		propose(t, c.Member("n1"), "a")
		c.Agree(ctx)
		c.Crash()
		moved = true
		c.Start()
		c.Ready(within(t, 20*time.Second))
		c.Agree(ctx)
		for _, m := range c.Leader(ctx).Status().Members {
			c.Until(ctx, m.Name+" is known to be at its new address", func() bool {
				now, _ := c.Leader(ctx).Status().Member(m.ID)
				return now.PeerAddr == m.Name+":9999"
			})
		}
		checkAppliedOnce(t, c, "a")
	})
}

// TestWhySaysHowToFindMovedMembers moves all members to new addresses without
// new seeds. `muster why` must name the solution, which is needed on one member only.
func TestWhySaysHowToFindMovedMembers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		moved := false
		var seeds []string
		c := startCluster(t, mustertest.Options{Config: func(name string, c *muster.Config) {
			if moved {
				c.PeerListen, c.Seeds = name+":9999", seeds
			}
		}})
		c.Agree(ctx)
		c.Crash()
		moved = true
		c.Start()
		c.Until(ctx, "the way out names Config.Seeds", func() bool {
			return slices.ContainsFunc(c.Member("n1").Why(), func(r event.Reason) bool {
				return r.Code == "no_quorum_reachable" && strings.Contains(r.WayOut, "if they run at new addresses, restart this node with those in Config.Seeds")
			})
		})
		c.Crash("n1")
		seeds = []string{"n2:9999", "n3:9999"}
		c.Start("n1")
		c.Ready(within(t, 20*time.Second))
		c.Agree(ctx)
	})
}

// TestMachineFails checks that a member whose state machine fails stops, says
// why, and tells its callers, while the others go on. When the machine is
// repaired, the member returns.
func TestMachineFails(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		full := errors.New("no space left")
		var broken atomic.Bool
		c := startCluster(t, mustertest.Options{Machine: func(name string) statemachine.Machine {
			j := &mustertest.Journal{}
			if name == "n2" {
				j.Before = func(uint64, []statemachine.Entry) error {
					if broken.Load() {
						return full
					}
					return nil
				}
			}
			return j
		}})
		n2 := c.Member("n2")
		propose(t, n2, "a")
		broken.Store(true)
		if _, err := n2.Propose(ctx, []byte("b")); !errors.Is(err, muster.ErrUnknownOutcome) {
			t.Errorf("the member fails while it applies: %v, want %v", err, muster.ErrUnknownOutcome)
		}
		waitStopped(t, n2)
		if err := n2.Err(); !errors.Is(err, full) {
			t.Errorf("it stopped with %v, want %v", err, full)
		}
		if _, err := n2.Propose(ctx, []byte("c")); !errors.Is(err, muster.ErrStopped) || !errors.Is(err, full) {
			t.Errorf("propose at a stopped member: %v", err)
		}
		if s := n2.Status().State; s != "stopped" {
			t.Errorf("its state is %q, want stopped", s)
		}
		c.Crash("n2")
		propose(t, c.Leader(ctx), "d")
		broken.Store(false)
		c.Start("n2")
		c.Ready(ctx)
		c.Agree(ctx)
		checkAppliedOnce(t, c, "a", "b", "d")
	})
}

// TestCloseAnywhere closes and starts members at random moments. Nothing may
// hang, and no data may be lost.
func TestCloseAnywhere(t *testing.T) {
	for seed := range depth.Pick(1, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				c := mustertest.New(t, mustertest.Options{Config: smallLog})
				c.Start()
				for k := range 15 {
					time.Sleep(time.Duration((k*7+seed*3)%23) * 17 * time.Millisecond)
					name := fmt.Sprintf("n%d", (k*k+seed)%3+1)
					begun := time.Now()
					if k%4 == 3 {
						c.Stop(within(t, time.Second), name)
					} else {
						c.Crash(name)
					}
					if took := time.Since(begun); took > 1500*time.Millisecond {
						t.Errorf("closing took %v", took)
					}
					c.Start(name)
				}
				c.Ready(within(t, 30*time.Second))
				checkOneCluster(t, c)
				propose(t, c.Leader(ctx), "a")
				c.Agree(ctx)
				checkAppliedOnce(t, c, "a")
			})
		})
	}
}

// TestCloseAnswersAll checks that closing a node ends all waiting calls with an
// error.
func TestCloseAnswersAll(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		for _, led := range []bool{true, false} {
			m := c.Leader(t.Context())
			if !led {
				m = follower(t.Context(), c)
			}
			c.Isolate(m.Name) // no request gets a response
			ctx := context.Background()
			answers := make(chan error, 4)
			go func() { _, err := m.Propose(ctx, []byte(m.Name)); answers <- err }()
			go func() { _, err := m.ReadIndex(ctx); answers <- err }()
			go func() {
				err := m.LeaveBelowFloor(ctx)
				if !led && !errors.Is(err, muster.ErrUnknownOutcome) {
					t.Errorf("a request without a response from the leader: %v, want %v", err, muster.ErrUnknownOutcome)
				}
				answers <- err
			}()
			go func() { answers <- m.Transfer(ctx, 0) }()
			synctest.Wait()
			if len(answers) > 0 {
				t.Errorf("the disconnected %s returned: %v", m.Name, <-answers)
			}
			// Crash alone would first cut the network, and the leader could then still refuse to leave.
			if err := m.Close(); err != nil {
				t.Error(err)
			}
			c.Crash(m.Name)
			for range cap(answers) {
				select {
				case err := <-answers:
					if !errors.Is(err, muster.ErrStopped) && !errors.Is(err, muster.ErrUnknownOutcome) {
						t.Errorf("the closed %s returned: %v", m.Name, err)
					}
				case <-time.After(time.Minute):
					t.Fatalf("%s is closed, but a call still waits for it", m.Name)
				}
			}
			c.Heal()
			c.Start(m.Name)
			c.Ready(t.Context())
		}
	})
}

// TestCloseUnderFire closes a node in real time while many callers propose and
// read. Each call must return exactly once.
func TestCloseUnderFire(t *testing.T) {
	t.Parallel()
	c := startCluster(t, mustertest.Options{Founders: 1})
	for round := range 8 {
		m := c.Member("n1")
		if err := m.Ready(within(t, mustertest.Patience)); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		enough := make(chan struct{}, 1024)
		for i := range 16 {
			wg.Go(func() {
				for n := 0; ; n++ {
					_, err := m.Propose(context.Background(), fmt.Append(nil, round, i, n))
					if _, rerr := m.ReadIndex(context.Background()); err == nil && rerr == nil {
						select {
						case enough <- struct{}{}:
						default:
						}
						continue
					}
					if !errors.Is(err, muster.ErrStopped) && !errors.Is(err, muster.ErrUnknownOutcome) && err != nil {
						t.Errorf("propose at a node that closes: %v", err)
					}
					return
				}
			})
		}
		for range 40 {
			<-enough
		}
		c.Crash("n1")
		wg.Wait()
		c.Start("n1")
	}
}
