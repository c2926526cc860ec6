package scenario_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
)

// A node without approval stays out through restarts, lost disks and changes of the leader,
// also if it has a member's name. Members that lose their disks still rejoin.
func TestUnapprovedNodesStayOut(t *testing.T) {
	depth.Slow(t)
	for seed := range uint64(depth.Share(3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx, random := t.Context(), rand.New(rand.NewPCG(seed, 0))
				c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
					private.Options(cfg).Confidential = func() bool { return true }
					if name == "x2" {
						cfg.Name = "n2"
					}
				}})
				members := c.Founders()
				c.Start("x1", "x2")
				for range depth.Pick(3, 6) {
					switch name := members[random.IntN(3)]; random.IntN(3) {
					case 0:
						c.Restart(members...)
					case 1:
						c.Wipe(name)
						c.Start(name)
					case 2:
						c.Crash(name)
						time.Sleep(40 * time.Second) // longer than dead-after
						c.Start(name)
					}
					c.Ready(ctx, members...)
					c.Until(ctx, "there are three members", func() bool { return len(c.Leader(ctx).Status().Members) == 3 })
					c.Until(ctx, "the leader reports x1", func() bool { return why(c.Leader(ctx), "not_approved", "x1") })
					for _, name := range []string{"x1", "x2"} {
						if c.Member(name).Status().Stage == "member" {
							t.Fatalf("%s has joined", name)
						}
					}
				}
			})
		})
	}
}

// By default, a join token replaces the approval.
func TestTokenNeedsNoApproval(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) {
			private.Options(cfg).Confidential, cfg.JoinToken = func() bool { return true }, "the token of this cluster"
		}})
		c.Join(t.Context(), "n4")
	})
}

// If the data becomes confidential after an upgrade, every leader requires approval, even
// a member that was down until then.
func TestApprovalAfterUpgrade(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, upgraded := t.Context(), false
		var confidential atomic.Bool
		c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) {
			if upgraded {
				private.Options(cfg).Confidential = confidential.Load
			}
		}})
		c.Crash()
		upgraded = true
		c.Start("n1", "n2")
		c.Ready(ctx)
		propose(t, c.Leader(ctx), "x")
		confidential.Store(true)
		n3 := c.Join(ctx, "n3")
		c.Until(ctx, "n3 leads", func() bool { return n3.Transfer(within(t, time.Minute), id(n3)) == nil })
		c.Start("n4")
		c.Until(ctx, "n3 refuses n4", func() bool { return why(n3, "not_approved", "n4") })
	})
}

func TestApprovedHoldsWithTokens(t *testing.T) {
	token := muster.NewToken(0)
	for name, protect := range map[string]func(*muster.Config){
		"token":      func(cfg *muster.Config) { cfg.Token = token },
		"join token": func(cfg *muster.Config) { cfg.JoinToken = "the token of this cluster" },
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				c := startCluster(t, mustertest.Options{Config: func(_ string, cfg *muster.Config) { protect(cfg) }})
				if err := c.Leader(ctx).SetPolicy(ctx, map[string]string{"join": string(cluster.JoinApproved)}, ""); err != nil {
					t.Fatal(err)
				}
				c.Start("n4")
				c.Until(ctx, "the leader reports n4", func() bool { return why(c.Leader(ctx), "not_approved", "n4") })
				if _, err := private.NodeOf(c.Leader(ctx).Node).Announce(ctx, []string{"https://" + c.Member("n4").PeerAddr()}, false); err != nil {
					t.Fatal(err)
				}
				c.Wipe("n1")
				c.Start("n1")
				c.Ready(ctx)
			})
		})
	}
}

// A removed member stays out if it sets ListedOnly, or the members do. Only join=open lets it in.
func TestListedOnlyKeepsRemovedMemberOut(t *testing.T) {
	for _, onMembers := range []bool{true, false} {
		t.Run(fmt.Sprint("on the members: ", onMembers), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				ctx := t.Context()
				c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
					cfg.Policy.ListedOnly, cfg.JoinToken = onMembers == (name != "n3"), "the token of this cluster"
				}})
				c.Wipe("n3") // it is still listed
				c.Start("n3")
				c.Ready(ctx)
				n1, removed := c.Member("n1"), id(c.Member("n3"))
				c.Until(ctx, "n3 has replaced itself", func() bool { return len(n1.Status().Members) == 3 })
				c.Until(ctx, "n3 is removed", func() bool { return n1.RemoveBelowFloor(ctx, removed) == nil })
				c.Wipe("n3")
				c.Start("n3")
				for _, name := range []string{"n1", "n2"} {
					c.Restart("n1", "n2")
					n := c.Member(name)
					c.Until(ctx, name+" leads", func() bool { return n.Transfer(within(t, time.Minute), id(n)) == nil })
					c.Until(ctx, name+" reports n3", func() bool { return why(n, "not_approved", "n3") })
				}
				if err := c.Leader(ctx).SetPolicy(ctx, map[string]string{"join": string(cluster.JoinOpen)}, ""); err != nil {
					t.Fatal(err)
				}
				c.Ready(ctx)
			})
		})
	}
}

// A wiped member asks to join while its removal is in flight. The member list still shows it then.
func TestMemberThatIsBeingRemovedStaysOut(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		// The removal waits for a probe of n2. It must not need n2's vote, because Heal resets n2's connections.
		c := startCluster(t, mustertest.Options{Founders: 5, Config: func(_ string, cfg *muster.Config) {
			cfg.Policy.ListedOnly, cfg.Policy.TargetVoters = true, 5
		}})
		n1, old := c.Member("n1"), id(c.Member("n3"))
		c.Until(ctx, "n1 leads", func() bool { return n1.Transfer(within(t, time.Minute), id(n1)) == nil })
		c.Wipe("n3")
		time.Sleep(3 * time.Second)
		c.Block("n2", "n1")
		removed := make(chan error)
		go func() { removed <- n1.RemoveBelowFloor(ctx, old) }()
		time.Sleep(20 * time.Millisecond)
		c.Start("n3")
		time.Sleep(300 * time.Millisecond)
		c.Heal()
		if err := <-removed; err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if !why(c.Leader(ctx), "not_approved", "n3") {
			t.Fatal(c.Describe())
		}
	})
}

// The empty seeds of a restored cluster join also if the leader has itself joined that cluster.
func TestSeedsOfRestoredClusterJoinAnyLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx := t.Context()
		old := startCluster(t, mustertest.Options{Founders: 1})
		var backup bytes.Buffer
		if _, err := old.Member("n1").Backup(ctx, &backup); err != nil {
			t.Fatal(err)
		}
		c := mustertest.New(t, mustertest.Options{Founders: 4, Config: func(_ string, cfg *muster.Config) {
			cfg.Policy.ListedOnly = true
		}})
		if _, err := muster.RestoreFrom(c.Dir("n1"), muster.RestoreOptions{Name: "n1"}, &backup); err != nil {
			t.Fatal(err)
		}
		c.Start()
		c.Until(ctx, "n1 has founded", func() bool { return !c.Member("n1").Status().ClusterID.IsZero() })
		c.Crash("n4")
		n2 := c.Member("n2")
		c.Until(ctx, "n2 leads", func() bool { return n2.Transfer(within(t, time.Minute), id(n2)) == nil })
		c.Start("n4")
		c.Ready(ctx)
	})
}
