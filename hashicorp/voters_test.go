package hashicorp_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// configuredCluster is like newCluster, but lets the test change the members' configurations.
func configuredCluster(t *testing.T, founders int, config func(name string, cfg *muster.Config)) *mustertest.Cluster {
	return mustertest.New(t, mustertest.Options{
		Founders: founders,
		Machine:  func(string) statemachine.Machine { return hashicorp.NewMachine(new(kv), nil) },
		State:    describe,
		Config:   config,
	})
}

func tryApply(t *testing.T, m *mustertest.Member) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	return errOf(hashicorp.Apply(ctx, m.Node, []byte("try=1")))
}

// wantVoters waits for n voters, and checks that their number stays at n.
func wantVoters(t *testing.T, c *mustertest.Cluster, n int) {
	t.Helper()
	check(t, awaitVoters(t.Context(), c.Leader(t.Context()).Node, n))
	time.Sleep(5 * time.Second)
	got := 0
	for _, m := range c.Leader(t.Context()).Status().Members {
		if m.Role == cluster.Voter {
			got++
		}
	}
	if got != n {
		t.Fatalf("%d members vote, want %d", got, n)
	}
}

// wantMajority checks that n members vote, and that a write needs a majority of them, whether the others were stopped
// or have crashed. All members must be voters.
func wantMajority(t *testing.T, c *mustertest.Cluster, n int) {
	t.Helper()
	ctx := t.Context()
	for _, end := range []func(...string){c.Crash, func(names ...string) { c.Stop(ctx, names...) }} {
		wantVoters(t, c, n)
		leader := c.Leader(ctx)
		check(t, tryApply(t, leader))
		down := c.Others(leader.Name)[:(n+1)/2]
		end(down...)
		time.Sleep(time.Minute)
		if tryApply(t, leader) == nil {
			t.Fatalf("a write succeeded without %v of %d voters", down, n)
		}
		c.Start(down...)
		c.Ready(ctx)
	}
}

// In hashicorp/raft, each member that a program adds as a voter votes. The policy's own default is 1, 3 or 5 voters.
func TestEachMemberVotes(t *testing.T) {
	for _, size := range [][2]int{{2, 0}, {1, 1}, {4, 0}, {3, 1}, {1, 5}, {7, 0}} {
		founders, joiners := size[0], size[1]
		t.Run(fmt.Sprint(founders, " founders and ", joiners, " more"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := configuredCluster(t, founders, nil)
				c.Start()
				for i := range joiners {
					c.Join(t.Context(), fmt.Sprint("joiner", i))
				}
				wantMajority(t, c, founders+joiners)
			})
		})
	}
}

// This test calls muster.Start itself, because package mustertest applies the machine's policy on its own.
func TestStartGivesTheSecondMemberAVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := configuredCluster(t, 1, nil)
		for i, name := range []string{"n1", "n2"} {
			node, err := muster.Start(t.Context(), c.Config(name), hashicorp.NewMachine(new(kv), nil))
			check(t, err)
			defer node.Close()
			check(t, awaitVoters(t.Context(), node, i+1))
		}
	})
}

func TestRemovalLeavesTheOtherVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := configuredCluster(t, 5, nil)
		c.Start()
		for n := 4; n >= 2; n-- {
			wantVoters(t, c, n+1)
			leader := c.Leader(t.Context())
			gone := c.Member(c.Others(leader.Name)[0])
			c.Crash(gone.Name)
			check(t, leader.RemoveBelowFloor(t.Context(), gone.Glance().Self))
		}
		wantMajority(t, c, 2)
	})
}

func TestNonvoterAndTargetVotersLimitTheVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := configuredCluster(t, 1, func(name string, cfg *muster.Config) {
			if cfg.Policy.TargetVoters = 3; name == "nonvoter" {
				cfg.Role = cluster.ReadReplica
			}
		})
		c.Start()
		for i, name := range []string{"nonvoter", "n2", "n3", "n4"} {
			c.Join(t.Context(), name)
			wantVoters(t, c, min(i+1, 3))
		}
	})
}

// importCluster imports a cluster with n voters into the directory of n1.
func importCluster(t *testing.T, c *mustertest.Cluster, n int) {
	logs := make([]string, n)
	for i := range logs {
		logs[i] = "111"
	}
	sources := writeSources(t, openBolt, voters(n), logs...)
	check(t, errOf(hashicorp.Import(t.Context(), c.Dir("n1"), hashicorp.ImportOptions{Name: "n1", Sources: sources})))
}

func TestImportKeepsTheNumberOfVoters(t *testing.T) {
	for _, n := range []int{2, 4} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := configuredCluster(t, n, nil)
				importCluster(t, c, n)
				c.Start()
				wantMajority(t, c, n)
			})
		})
	}
}

// The node that has the imported data founds the cluster alone, but the old cluster had each write on two disks.
func TestImportedNodeWaitsForASecondVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := configuredCluster(t, 2, func(name string, cfg *muster.Config) {
			if name == "n2" {
				cfg.Role = cluster.ReadReplica
			}
		})
		importCluster(t, c, 2)
		c.Start()
		c.Leader(t.Context())
		if tryApply(t, c.Member("n1")) == nil {
			t.Error("the only voter has acknowledged a write")
		}
	})
}

func TestNodesThatGossipFindsFormACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addrs := []string{mustertest.Addr("n1"), mustertest.Addr("n2")}
		c := configuredCluster(t, 2, func(_ string, cfg *muster.Config) {
			cfg.Seeds, cfg.JoinOnly = nil, false
			discover(cfg, func() []string { return addrs }, 2)
		})
		c.Start()
		wantVoters(t, c, 2)
		c.Start("n3")
		wantVoters(t, c, 3)
	})
}

// lines is a log destination that any goroutine may write to.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

func TestWaitForASeedIsExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := make(lines, 1)
		defer slog.SetDefault(slog.Default())
		slog.SetDefault(slog.New(slog.NewTextHandler(logged, nil)))
		c := configuredCluster(t, 2, func(_ string, cfg *muster.Config) { cfg.Logger = nil })
		c.Start("n1")
		m, seed := c.Member("n1"), mustertest.Addr("n2")
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for _, err := range []error{tryApply(t, m), hashicorp.BackupFile(ctx, m.Node, t.TempDir()+"/a"), awaitVoters(t.Context(), m.Node, 2)} {
			if _, explained := errors.AsType[*muster.WaitError](err); !explained || !strings.Contains(err.Error(), seed) {
				t.Errorf("the error doesn't name the missing seed: %v", err)
			}
		}
		wantErr(t, errOf(hashicorp.NewRaft(m.Node).Apply(t.Context(), nil)), raft.ErrNotLeader)
		if len(logged) == 0 || !strings.Contains(<-logged, seed) {
			t.Error("the default logger got no warning that names the missing seed")
		}
	})
}
