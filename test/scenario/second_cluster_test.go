package scenario_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/mustertest"
)

// credentials has a function for each way to protect the peer port. Each call returns a function
// that configures the nodes of one cluster, with other secrets than those of earlier calls.
var credentials = map[string]func(t *testing.T) func(*muster.Config){
	"join token": func(*testing.T) func(*muster.Config) {
		token := rand.Text()
		return func(cfg *muster.Config) { cfg.JoinToken = token }
	},
	"cluster token": func(*testing.T) func(*muster.Config) {
		token := muster.NewToken(0)
		return func(cfg *muster.Config) { cfg.Token = token }
	},
	"authority": func(t *testing.T) func(*muster.Config) {
		ca := testcert.New(t, "peers")
		return func(cfg *muster.Config) {
			pair := ca.Issue(cfg.Name, -time.Hour, 24*time.Hour)
			cfg.PeerTLS = muster.PeerTLS{CertFile: pair.Cert, KeyFile: pair.Key, CAFile: ca.File}
		}
	},
	"plain": func(*testing.T) func(*muster.Config) { return func(*muster.Config) {} },
}

// grownCluster returns a cluster that n1 has founded alone, and in which n2 and n3 vote too.
func grownCluster(t *testing.T, config func(name string, cfg *muster.Config)) (*mustertest.Cluster, cluster.ClusterID) {
	c := mustertest.New(t, mustertest.Options{Founders: 1, Config: config})
	c.Start("n1", "n2", "n3")
	awaitVoters(t, c, "n1", "n2", "n3")
	return c, c.Member("n1").Status().ClusterID
}

// awaitVoters waits until the named nodes are the voters of one cluster.
func awaitVoters(t *testing.T, c *mustertest.Cluster, names ...string) {
	t.Helper()
	c.Until(t.Context(), fmt.Sprint(names, " vote"), func() bool {
		return !slices.ContainsFunc(names, func(name string) bool {
			s := c.Member(name).Status()
			self, _ := s.Member(s.Self.ID)
			return self.Role != cluster.Voter || s.Joint || len(s.Members) != len(names)
		})
	})
}

func expectNoCluster(t *testing.T, c *mustertest.Cluster, names ...string) {
	t.Helper()
	time.Sleep(4 * time.Second)
	for _, name := range names {
		if m := c.Member(name); !m.Status().ClusterID.IsZero() || !why(m, reasoncode.ClusterExists) {
			t.Fatalf("%s is in cluster %s, and waits for %v", name, m.Status().ClusterID, m.Why())
		}
	}
}

// In the middle of a move to TLS or to the token, the other members can't connect to a wiped founder.
// It must not take that for a first start.
func TestFounderWipedDuringAMoveFoundsNothing(t *testing.T) {
	for _, name := range []string{"cluster token", "authority"} {
		subtestInVirtualTime(t, name, func(t *testing.T) {
			secure, moved := credentials[name](t), false
			c, id := grownCluster(t, func(name string, cfg *muster.Config) {
				if moved && name == "n1" {
					secure(cfg)
				}
				cfg.PeerTLS.Rolling = true
			})
			c.Stop(t.Context(), "n1")
			moved = true
			c.Start("n1")
			c.Ready(t.Context())
			time.Sleep(time.Second)
			c.Stop(t.Context(), "n1")
			c.Wipe("n1")
			c.Start("n1")
			expectNoCluster(t, c, "n1")

			c.Stop(t.Context(), "n1")
			moved = false
			c.Start("n1")
			c.Until(t.Context(), "n1 has joined", func() bool { return c.Member("n1").Status().ClusterID == id })
		})
	}
}

func TestWipedSingleFounderJoins(t *testing.T) {
	for name, protect := range credentials {
		for _, leader := range []string{"n1", "n2"} {
			t.Run(name+"/"+leader+" leads", func(t *testing.T) {
				if name != "plain" {
					depth.Slow(t)
				}
				inVirtualTime(t, func(t *testing.T) {
					secure := protect(t)
					var users atomic.Bool
					c, id := grownCluster(t, func(_ string, cfg *muster.Config) {
						secure(cfg)
						private.Options(cfg).Confidential = users.Load
					})
					users.Store(true) // from now on, new nodes need approval
					if err := c.Member("n1").Transfer(t.Context(), c.Member(leader).Status().Self.ID); err != nil {
						t.Fatal(err)
					}
					for _, down := range []time.Duration{0, 15 * time.Second} {
						c.Wipe("n1")
						time.Sleep(down)
						c.Start("n1")
						awaitVoters(t, c, "n1", "n2", "n3")
						if got := c.Member("n1").Status().ClusterID; got != id {
							t.Fatalf("n1 is in cluster %s, not %s", got, id)
						}
					}
				})
			})
		}
	}
}

// With only two members the cluster has lost its quorum, and no leader dials the wiped founder.
func TestWipedSingleFounderWaitsForClusterWithoutLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		c.Start("n1", "n2")
		c.Ready(t.Context())
		c.Wipe("n1")
		time.Sleep(12 * time.Second)
		c.Start("n1")
		time.Sleep(12 * time.Second)
		if !why(c.Member("n1"), reasoncode.JoinPending) {
			t.Fatal(c.Describe())
		}
	})
}

// All seeds are blank, but the members that joined later still have a quorum.
func TestWipedSeedsJoinTheRemainingMembers(t *testing.T) {
	for _, expect := range []int{0, 2} {
		t.Run(fmt.Sprint("expect ", expect), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				all := []string{"n1", "n2", "n3", "n4", "n5"}
				c := mustertest.New(t, mustertest.Options{Founders: 2, Config: func(_ string, cfg *muster.Config) {
					cfg.Policy.TargetVoters = 5
					if !cfg.JoinOnly {
						cfg.Expect = expect
					}
				}})
				c.Start(all...)
				awaitVoters(t, c, all...)
				c.Wipe("n1")
				c.Wipe("n2")
				time.Sleep(10 * time.Second)
				c.Start("n1", "n2")
				awaitVoters(t, c, all...)
			})
		})
	}
}

func TestFounderThatFoundedAgainReportsIt(t *testing.T) {
	depth.Slow(t)
	for name, protect := range credentials {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				secure := protect(t)
				c, _ := grownCluster(t, func(_ string, cfg *muster.Config) { secure(cfg) })
				c.Wipe("n1")
				c.Isolate("n1")
				c.Start("n1")
				c.Ready(t.Context(), "n1")
				c.Heal()
				rounds := 2 // the reports return after the newcomer was down
				if name != "plain" {
					rounds = depth.Pick(1, 2) // each probe costs a handshake
				}
				for round := range rounds {
					if round > 0 {
						c.Crash("n1")
						time.Sleep(12 * time.Second)
						c.Start("n1")
					}
					time.Sleep(12 * time.Second)
					for _, name := range c.Running() {
						m := c.Member(name)
						if !why(m, reasoncode.ConflictTwoClusters) || !m.Saw("conflict_two_clusters") ||
							why(m, reasoncode.ConflictFoundedAgain) != (name == "n1") {
							t.Fatalf("%s reports %v", name, m.Why())
						}
						if g := m.Glance(); g.Duplicate != (name == "n1") || (g.Leader == 0) != g.Duplicate {
							t.Fatalf("%s: %+v", name, g)
						}
					}
				}
				c.Wipe("n1")
				c.Start("n1")
				awaitVoters(t, c, "n1", "n2", "n3")
				c.Until(t.Context(), "the conflict is over", func() bool { return !why(c.Member("n2"), reasoncode.ConflictTwoClusters) })
			})
		})
	}
}

func TestReusedAddressIsNoConflict(t *testing.T) {
	depth.Slow(t)
	type change = func(*testing.T) func(*muster.Config)
	cases := map[string][2]change{ // for the cluster, and for the node that reuses the address
		"name": {credentials["plain"], func(*testing.T) func(*muster.Config) {
			return func(cfg *muster.Config) { cfg.Name = "other" }
		}},
		"cluster name": {credentials["plain"], func(*testing.T) func(*muster.Config) {
			return func(cfg *muster.Config) { cfg.Cluster = "other" }
		}},
	}
	for name, protect := range credentials {
		if name != "plain" {
			cases["other "+name] = [2]change{protect, protect}
			cases["no "+name] = [2]change{protect, credentials["plain"]}
		}
	}
	for name, configs := range cases {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				config := configs[0](t)
				c, id := grownCluster(t, func(_ string, cfg *muster.Config) { config(cfg) })
				c.Wipe("n1")
				config = configs[1](t)
				c.Start("n1")
				time.Sleep(6 * time.Second)
				c.Ready(t.Context())
				if c.Member("n1").Status().ClusterID == id {
					t.Fatal("the node has joined")
				}
				for _, name := range c.Running() {
					if m := c.Member(name); why(m, reasoncode.ConflictTwoClusters) || why(m, reasoncode.ConflictFoundedAgain) {
						t.Errorf("%s reports %v", name, m.Why())
					}
				}
			})
		})
	}
}

// A member of a cluster that was given up has no leader. It must not fail the health checks of the
// cluster that now has its peers' names and addresses.
func TestLeftoverMemberDoesNotDisturbNewCluster(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c, _ := grownCluster(t, nil)
		c.Crash()
		c.Wipe("n1")
		c.Wipe("n2")
		c.Start("n1", "n2", "n4")
		awaitVoters(t, c, "n1", "n2", "n4")
		c.Start("n3")
		time.Sleep(12 * time.Second)
		if m := c.Member("n1"); !why(m, reasoncode.ConflictTwoClusters) || why(m, reasoncode.ConflictFoundedAgain) {
			t.Fatal(m.Why())
		}
	})
}

// All members start without their volumes and found a cluster. The first member that gets its volume
// back has the data, and must not be told to empty its directory.
func TestOlderMemberIsNotTheNewcomer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{})
		c.Crash()
		volumes := map[string]string{"n1": c.CopyDir("n1"), "n2": c.CopyDir("n2")}
		for _, name := range c.Founders() {
			c.Wipe(name)
		}
		time.Sleep(3 * time.Second)
		c.Start()
		c.Ready(t.Context())
		for _, name := range []string{"n1", "n2"} {
			c.ReplaceDir(name, volumes[name])
			c.Start(name)
			time.Sleep(5 * time.Second)
			if m := c.Member(name); !why(m, reasoncode.ConflictTwoClusters) || why(m, reasoncode.ConflictFoundedAgain) {
				t.Fatalf("%s reports %v", name, m.Why())
			}
		}
		if m := c.Member("n3"); !why(m, reasoncode.ConflictFoundedAgain) {
			t.Fatalf("n3 reports %v", m.Why())
		}
	})
}

// A member of a healthy cluster moves to the address of another cluster's member with the same name, as
// pods do. It has founded nothing there.
func TestMovedMemberIsNotTheNewcomer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
			if _, err := os.Stat(cfg.DataDir); name == "x" || name == "n1" && err == nil {
				cfg.Name, cfg.Single, cfg.JoinOnly, cfg.Seeds = "n1", true, false, nil
			}
		}})
		c.Join(t.Context(), "x")
		c.Crash("x")
		c.ReplaceDir("n1", c.CopyDir("x"))
		c.Start("n1")
		time.Sleep(5 * time.Second)
		if m := c.Member("n1"); !why(m, reasoncode.ConflictTwoClusters) || why(m, reasoncode.ConflictFoundedAgain) {
			t.Fatal(m.Why())
		}
	})
}

// Programs propose without calling Ready first.
func TestSingleFounderServesAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		began := time.Now()
		c.Start()
		if _, err := c.Member("n1").Propose(t.Context(), []byte("a")); err != nil || time.Since(began) > 1100*time.Millisecond {
			t.Fatalf("after %s: %v", time.Since(began), err)
		}
	})
}

// expectThree makes n4, n5 and n6 founders that know the addresses of all six nodes.
func expectThree(name string, cfg *muster.Config) {
	cfg.Expect, cfg.JoinOnly = 3, false
	if name > "n3" {
		cfg.Seeds = append(cfg.Seeds, mustertest.Addr("n4"), mustertest.Addr("n5"), mustertest.Addr("n6"))
	}
}

func TestNodesWithRevokedTokenFoundNothing(t *testing.T) {
	depth.Slow(t)
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		c.more = expectThree
		c.Start()
		c.sync()
		next := c.addToken(0)
		c.revoke(c.token)
		c.sync()
		late := []string{"n4", "n5", "n6"}
		c.Start(late...)
		expectNoCluster(t, c.Cluster, late...)
		c.Crash("n1", "n2", "n3")
		expectNoCluster(t, c.Cluster, late...)
		c.Restart(late...)
		expectNoCluster(t, c.Cluster, late...)
		c.token = next
		c.Restart(late...)
		expectNoCluster(t, c.Cluster, late...)
		c.Start("n1", "n2", "n3")
		c.sync()
		if s := c.Member("n6").Status(); s.ClusterID != c.Member("n1").Status().ClusterID {
			t.Fatal(c.Describe())
		}
	})
}

func TestNodesWithOtherCredentialsFoundNothing(t *testing.T) {
	depth.Slow(t)
	for name, protect := range credentials {
		for other, protectOther := range credentials {
			if name == "plain" && other == "plain" {
				continue
			}
			t.Run(name+"/"+other, func(t *testing.T) {
				inVirtualTime(t, func(t *testing.T) {
					secure := protect(t)
					c := mustertest.New(t, mustertest.Options{Config: func(name string, cfg *muster.Config) {
						expectThree(name, cfg)
						secure(cfg)
					}})
					c.Start()
					c.Ready(t.Context())
					secure = protectOther(t)
					c.Start("n4", "n5", "n6")
					expectNoCluster(t, c, "n4", "n5", "n6")
					c.Crash("n1", "n2", "n3")
					expectNoCluster(t, c, "n4", "n5", "n6")
				})
			})
		}
	}
}

func TestWipedSingleFounderWithRevokedTokenFoundsNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTokenCluster(t)
		c.more = func(name string, cfg *muster.Config) {
			cfg.Single, cfg.JoinOnly, cfg.Seeds = name == "n1", name != "n1", nil
			if cfg.JoinOnly {
				cfg.Seeds = []string{mustertest.Addr("n1")}
			}
		}
		c.Start("n1")
		c.sync()
		next := c.addToken(0)
		c.tokens["n2"], c.tokens["n3"] = next, next
		c.Start("n2", "n3")
		awaitVoters(t, c.Cluster, "n1", "n2", "n3")
		c.revoke(c.token)
		for range 20 { // more than a handshake lists
			c.revoke(c.addToken(0))
		}
		c.sync()
		c.Wipe("n1")
		c.Start("n1")
		expectNoCluster(t, c.Cluster, "n1")
		c.token = next
		c.Restart("n1")
		awaitVoters(t, c.Cluster, "n1", "n2", "n3")
	})
}
