package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// waitingCalls has a call of each method that takes a context and waits for the cluster.
var waitingCalls = map[string]func(context.Context, *muster.Node) error{
	"Propose":   func(ctx context.Context, n *muster.Node) error { _, err := n.Propose(ctx, []byte("late")); return err },
	"ReadIndex": func(ctx context.Context, n *muster.Node) error { _, err := n.ReadIndex(ctx); return err },
	"Ready":     func(ctx context.Context, n *muster.Node) error { return n.Ready(ctx) },
	"Lead":      func(ctx context.Context, n *muster.Node) error { return n.Lead(ctx, func(context.Context, uint64) {}) },
	"Leave":     func(ctx context.Context, n *muster.Node) error { return n.Leave(ctx) },
	"Transfer":  func(ctx context.Context, n *muster.Node) error { return n.Transfer(ctx, 0) },
	"Promote":   func(ctx context.Context, n *muster.Node) error { return n.Promote(ctx, 7) },
	"Readdress": func(ctx context.Context, n *muster.Node) error {
		return private.NodeOf(n).Readdress(ctx, 7, []string{"http://n9:2380"})
	},
	"Require":          func(ctx context.Context, n *muster.Node) error { return n.Require(ctx, "f") },
	"RequireVersion":   func(ctx context.Context, n *muster.Node) error { return n.RequireVersion(ctx, 2) },
	"SupportedVersion": func(ctx context.Context, n *muster.Node) error { _, err := n.SupportedVersion(ctx); return err },
	"Backup":           func(ctx context.Context, n *muster.Node) error { _, err := n.Backup(ctx, io.Discard); return err },
	"Announce": func(ctx context.Context, n *muster.Node) error {
		_, err := private.NodeOf(n).Announce(ctx, []string{"http://n9:2380"}, false)
		return err
	},
	"SetPolicy": func(ctx context.Context, n *muster.Node) error {
		return n.SetPolicy(ctx, map[string]string{"voters": "5"}, "")
	},
}

func withFeature(_ string, cfg *muster.Config) {
	cfg.Features, cfg.AppVersion = cluster.Features{"f"}, 2
}

func TestEndedContextChangesNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Config: withFeature})
		leader := c.Leader(t.Context())
		c.Agree(t.Context())
		before := leader.Status().Last
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		check := func(name string, err error) {
			if !errors.Is(err, context.Canceled) || errors.Is(err, muster.ErrNotLeader) || errors.Is(err, muster.ErrUnknownOutcome) {
				t.Errorf("%s: %v", name, err)
			}
		}
		for range 20 {
			for name, call := range waitingCalls {
				check(name, call(ctx, leader.Node))
			}
			_, err := leader.Ask(ctx, id(leader), []byte("x"))
			check("Ask", err)
			_, err = leader.Plan(ctx, "")
			check("Plan", err)
			check("Alive", leader.Alive(ctx))
			check("AbandonGenesis", leader.AbandonGenesis(ctx, nil))
		}
		time.Sleep(time.Second)
		if after := leader.Status().Last; after != before {
			t.Errorf("the log has grown from %d to %d", before, after)
		}
	})
}

func TestTimeoutMatchesTheContextsError(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Config: withFeature})
		leader := c.Leader(t.Context())
		c.Isolate(leader.Name)
		for _, state := range []string{"still leads", "has stepped down"} {
			for name, call := range waitingCalls {
				if name == "Transfer" && state == "still leads" {
					continue // it would end the leadership
				}
				if err := call(within(t, 10*time.Millisecond), leader.Node); !errors.Is(err, context.DeadlineExceeded) &&
					!errors.Is(err, muster.ErrRefused) {
					t.Errorf("%s on a member that %s: %v", name, state, err)
				}
			}
			time.Sleep(2 * time.Second)
		}
	})
}

func TestStateMachineMustNotWaitForItself(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		other := startCluster(t, mustertest.Options{Founders: 1}).Member("n1")
		var node atomic.Pointer[muster.Node]
		c := startCluster(t, mustertest.Options{Founders: 1, Config: withFeature, Machine: func(string) statemachine.Machine {
			return &mustertest.Journal{Before: func(uint64, []statemachine.Entry) error {
				n := node.Swap(nil)
				if n == nil {
					return nil
				}
				if _, err := n.ReadIndex(t.Context()); !errors.Is(err, muster.ErrInCallback) {
					t.Errorf("the first call in Apply: %v", err)
				}
				for name, call := range waitingCalls {
					if err := call(t.Context(), n); !errors.Is(err, muster.ErrInCallback) {
						t.Errorf("%s in Apply: %v", name, err)
					}
				}
				_, err := other.Propose(t.Context(), []byte("for another cluster"))
				return err
			}}
		}})
		n1 := c.Member("n1")
		node.Store(n1.Node)
		propose(t, n1, "first")
		propose(t, n1, "second")
		if got := n1.Journal().Commands(); len(got) != 2 {
			t.Errorf("applied %v", got)
		}
	})
}

// A node checks its callers more strictly after the first misuse, so each call gets a new node. In Save the node
// has applied everything, so a read doesn't block there.
func TestFirstCallOfTheStateMachineReturns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		for name, call := range waitingCalls {
			var node atomic.Pointer[muster.Node]
			opt := counters{}.options(0, func(_ string, c *counter) statemachine.Memory {
				c.onSave = func(int64) {
					err := call(within(t, time.Second), node.Load())
					if !errors.Is(err, muster.ErrInCallback) && name != "ReadIndex" && name != "SupportedVersion" {
						t.Errorf("%s in Save: %v", name, err)
					}
				}
				return c
			})
			opt.Founders, opt.Config = 1, withFeature
			n1 := startCluster(t, opt).Member("n1")
			node.Store(n1.Node)
			if _, err := n1.Backup(t.Context(), io.Discard); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestProposalsOfApplyDoNotMultiply(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var started atomic.Pointer[mustertest.Cluster]
		var unknown atomic.Int64
		c := startCluster(t, mustertest.Options{Machine: func(name string) statemachine.Machine {
			return &mustertest.Journal{Before: func(_ uint64, entries []statemachine.Entry) error {
				for range entries {
					_, err := started.Load().Member(name).Propose(t.Context(), []byte("again"))
					if !errors.Is(err, muster.ErrInCallback) {
						return fmt.Errorf("got %w, want ErrInCallback", err)
					}
					if errors.Is(err, muster.ErrUnknownOutcome) {
						unknown.Add(1)
					}
				}
				return nil
			}}
		}})
		started.Store(c)
		propose(t, c.Member("n1"), "x")
		time.Sleep(time.Second)
		if got := int64(countApplied(c.Member("n1"))["again"]); got > 3 || got > unknown.Load() {
			t.Errorf("%d commands of Apply were applied, and %d had an unknown outcome", got, unknown.Load())
		}
	})
}

func TestBlockedApplyIsNamed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		opt := counters{}.options(0, func(_ string, c *counter) statemachine.Memory {
			c.applyTime = 20 * time.Second
			return c
		})
		opt.Founders = 1
		c := startCluster(t, opt)
		result := make(chan error, 1)
		go func() { result <- waitingCalls["Propose"](t.Context(), c.Member("n1").Node) }()
		c.Until(t.Context(), "Apply is named", func() bool { return allSay(c, reasoncode.ApplyStalled, "Apply") })
		if err := <-result; err != nil {
			t.Errorf("the caller that waited meanwhile: %v", err)
		}
	})
}

func TestCloseInCallback(t *testing.T) {
	for _, callback := range []string{"Apply", "OnEvent", "Answer", "OnLogSync", "OnRoundTrip", "DiskSpace", "Lead"} {
		t.Run(callback, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				var node atomic.Pointer[muster.Node]
				called := func(member, in string) {
					if n := node.Load(); n != nil && member == "n1" && in == callback {
						if err := n.Close(); err != nil {
							t.Errorf("Close: %v", err)
						}
					}
				}
				c := startCluster(t, mustertest.Options{
					Machine: func(name string) statemachine.Machine {
						return &mustertest.Journal{Before: func(uint64, []statemachine.Entry) error { called(name, "Apply"); return nil }}
					},
					Config: func(name string, cfg *muster.Config) {
						cfg.OnEvent = func(event.Event) { called(name, "OnEvent") }
						cfg.OnLogSync = func(time.Duration) { called(name, "OnLogSync") }
						cfg.OnRoundTrip = func(cluster.NodeID, time.Duration) { called(name, "OnRoundTrip") }
						cfg.DiskSpace = func() (int64, int64, error) { called(name, "DiskSpace"); return 1 << 40, 1 << 40, nil }
						cfg.Answer = func(context.Context, cluster.NodeID, []byte) ([]byte, error) { called(name, "Answer"); return nil, nil }
					},
				})
				n1, n2 := c.Member("n1"), c.Member("n2")
				if err := n2.Transfer(ctx, id(n2)); err != nil {
					t.Fatal(err)
				}
				node.Store(n1.Node)
				go n1.Lead(ctx, func(context.Context, uint64) { called("n1", "Lead") })
				propose(t, n2, "x")
				_, _ = n2.Ask(within(t, time.Second), id(n1), []byte("x")) // n1 may be closed
				time.Sleep(200 * time.Millisecond)                         // the new leader has heard from n1
				_ = n2.Transfer(within(t, time.Second), id(n1))
				select {
				case <-n1.Done():
				case <-time.After(12 * time.Second):
					t.Fatal("the node has not stopped")
				}
				if err := n1.Err(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestCloseEndsRequestsOfCallbacks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var node atomic.Pointer[muster.Node]
		result := make(chan error, 1)
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			cfg.OnEvent = func(event.Event) {
				if name != "n1" {
					return
				}
				if n := node.Swap(nil); n != nil {
					_, err := n.Propose(context.Background(), []byte("x"))
					result <- err
				}
			}
		}})
		n1 := c.Member("n1")
		synctest.Wait()
		node.Store(n1.Node)
		c.Isolate("n1")
		c.Until(t.Context(), "OnEvent proposes", func() bool { return n1.Status().Pending == 1 })
		began := time.Now()
		if err := n1.Close(); err != nil || time.Since(began) > time.Second {
			t.Errorf("Close took %v: %v", time.Since(began), err)
		}
		if err := <-result; !errors.Is(err, muster.ErrStopped) {
			t.Errorf("Propose: %v", err)
		}
	})
}

func TestBlockedCallbackIsNamed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		release := make(chan struct{})
		defer synctest.Wait() // the node closes its files after the release
		defer close(release)
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		cfg := c.Config("n1")
		cfg.OnEvent = func(event.Event) { <-release }
		node, err := muster.Start(t.Context(), cfg, new(mustertest.Journal))
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Ready(t.Context()); err != nil {
			t.Error(err)
		}
		if err := node.Close(); err == nil || errors.Is(err, muster.ErrDisk) || !strings.Contains(err.Error(), "OnEvent") {
			t.Errorf("Close: %v", err)
		}
	})
}

// The logger gets an event on the goroutine that emits it, so this test doesn't depend on a race.
func TestStateIsPublishedBeforeItsEvent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var node atomic.Pointer[muster.Node]
		var changes atomic.Int64
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			if name != "n1" {
				return
			}
			cfg.Logger = slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
				n := node.Load()
				if n == nil || !strings.Contains(string(line), "event=leader_changed") {
					return
				}
				changes.Add(1)
				if s := n.Status(); !strings.Contains(string(line), fmt.Sprintf("term %d", s.Term)) {
					t.Errorf("the status has term %d during the event %s", s.Term, line)
				}
			}), nil))
		}})
		node.Store(c.Member("n1").Node)
		for range 5 {
			time.Sleep(200 * time.Millisecond) // a new leader has heard from the others
			if err := c.Member("n1").Transfer(t.Context(), 0); err != nil {
				t.Fatal(err)
			}
		}
		if synctest.Wait(); changes.Load() < 5 {
			t.Errorf("got %d events", changes.Load())
		}
	})
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

type closing struct {
	statemachine.Machine
	closed *atomic.Bool
}

func (c closing) Close() error { c.closed.Store(true); return c.Machine.Close() }

func TestMachineIsClosedAfterOnEvent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var closed atomic.Bool
		cfg := mustertest.New(t, mustertest.Options{Founders: 1}).Config("n1")
		cfg.OnEvent = func(e event.Event) {
			if _, last := e.(event.Stopped); !last {
				if time.Sleep(100 * time.Millisecond); closed.Load() {
					t.Errorf("the machine was closed during OnEvent(%s)", e.Kind())
				}
			}
		}
		n, err := muster.Start(t.Context(), cfg, closing{new(mustertest.Journal), &closed})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(n.Ready(context.Background()), n.Close()); err != nil {
			t.Error(err)
		}
	})
}
